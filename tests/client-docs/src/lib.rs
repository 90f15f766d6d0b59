//! Runs the examples in the documentation of `odeon-client`, most of which need a broker.
//!
//! Each test is named after the file and the line at which its doc comment starts.

#[cfg(doctest)]
include!(concat!(env!("OUT_DIR"), "/examples.rs"));
