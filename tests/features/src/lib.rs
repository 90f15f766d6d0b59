//! An empty crate that makes the tests of one crate reuse the libraries that the whole workspace was built with.
//!
//! Cargo chooses a library's features from the selected packages alone, and compiles the library again for each set of
//! features. Every crate has this one as a dev-dependency, so its dependencies are always among the selected packages.
//! Users of the crates get none of it. `cargo xtask tidy` reports a feature that is missing here.
