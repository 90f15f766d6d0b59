//! What the source and the sink of `odeon copy` share.

pub mod digest;
pub mod passes;
pub mod wire;
