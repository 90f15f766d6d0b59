//! Tests that keep the manual true: its Rust examples compile, its references match the code, and its links resolve.
//!
//! `ODEON_UPDATE_DOCS=1 cargo test --workspace --lib is_current` rewrites the generated parts of the pages.

#[cfg(test)]
mod apis;
#[cfg(test)]
mod commands;
#[cfg(all(
    test,
    feature = "http",
    feature = "mqtt",
    feature = "s3",
    feature = "search",
    feature = "sql"
))]
mod connectors;
#[cfg(test)]
mod links;
#[cfg(test)]
mod metrics;
#[cfg(test)]
mod page;
#[cfg(test)]
mod settings;
#[cfg(test)]
mod snippets;

#[cfg(doctest)]
#[doc = include_str!("../../README.md")]
struct Readme;

#[cfg(doctest)]
#[doc = include_str!("../../docs/actors.md")]
struct Actors;

#[cfg(doctest)]
#[doc = include_str!("../../docs/node-actors.md")]
struct NodeActors;

#[cfg(doctest)]
#[doc = include_str!("../../docs/client.md")]
struct Client;

#[cfg(doctest)]
#[doc = include_str!("../../docs/typed-consumers.md")]
struct TypedConsumers;

#[cfg(doctest)]
#[doc = include_str!("../../docs/queues.md")]
struct Queues;

#[cfg(doctest)]
#[doc = include_str!("../../docs/embedding.md")]
struct Embedding;

#[cfg(doctest)]
#[doc = include_str!("../../docs/security/logins.md")]
struct SaslReference;

#[cfg(doctest)]
#[doc = include_str!("../../docs/connect/writing.md")]
struct WritingConnectors;
