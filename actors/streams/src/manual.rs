//! Compiles and runs the examples of the manual.

#[doc = include_str!("../../../docs/streams/getting-started.md")]
struct GettingStarted;

#[doc = include_str!("../../../docs/streams/operators.md")]
struct Operators;

#[doc = include_str!("../../../docs/streams/running.md")]
struct Running;

#[doc = include_str!("../../../docs/durable-actors.md")]
struct DurableActors;

#[doc = include_str!("../../../docs/durable-calls.md")]
struct DurableCalls;
