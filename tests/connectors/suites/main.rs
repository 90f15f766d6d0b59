//! The connectors against real servers. The tests are ignored by default: `cargo xtask connectors` runs them.
