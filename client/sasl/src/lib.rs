//! The parts of SASL that Odeon's client and broker share. Nothing here does I/O.

pub mod jaas;
pub mod scram;
