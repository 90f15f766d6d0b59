//! The reference page of the manual, generated from the configuration structs.

use odeon_connect_data::config::definition;

use super::{plugins, section};
use crate::config::keys::{CommonKeys, SinkKeys, SourceKeys, StepKeys};
use crate::config::{ConsumerKeys, ProducerKeys, WorkerKeys};
use crate::plugin::Catalog;

const INTRODUCTION: &str = "\
# Connect reference

This page is generated from the configuration structs; `ODEON_UPDATE_DOCS=1 cargo test --workspace --lib is_current` \
rewrites it. `odeon connector plugins NAME` shows the same for any plugin of a running worker, including your own. \
The connectors for databases and other servers have [their own reference](connector-reference.md).
";

const WORKER: &str = "\
In a node's configuration, write `odeon.connect.` before the keys that do not start with it. The worker also reads \
`key.converter`, `value.converter` and `header.converter` with their keys as the connectors' defaults (JSON with \
schemas, and `SimpleHeaderConverter`), `producer.*` and `consumer.*` as the clients' defaults, \
[`config.providers`](running.md#secrets), and [`odeon.connect.programs.NAME`](singer.md). `odeon connect` also \
reads [`security.protocol`, `ssl.*`, `sasl.*` and `listeners.https.ssl.*`](../security/worker.md).";

fn page() -> Result<String, std::fmt::Error> {
    let mut page = INTRODUCTION.to_owned();
    for (heading, text, keys) in [
        ("## Worker", WORKER, definition::<WorkerKeys>()),
        (
            "## Every connector",
            "Each connector has these keys and those of its class.",
            definition::<CommonKeys>(),
        ),
        ("### Sources", "Each source also has these.", definition::<SourceKeys>()),
        ("### Sinks", "Each sink also has these.", definition::<SinkKeys>()),
        (
            "### Producer",
            "After `producer.override.`, or the worker's `producer.`.",
            definition::<ProducerKeys>(),
        ),
        (
            "### Consumer",
            "After `consumer.override.`, or the worker's `consumer.`.",
            definition::<ConsumerKeys>(),
        ),
        ("### Every transform", "After `transforms.NAME.`.", definition::<StepKeys>()),
    ] {
        section(&mut page, heading, text, &keys)?;
    }
    plugins(&mut page, &Catalog::new(Vec::new()).infos().collect::<Vec<_>>())?;
    Ok(page)
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the page is a file of the repository")]
fn the_reference_page_is_current() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/connect/reference.md");
    if std::env::var_os("ODEON_UPDATE_DOCS").is_some() {
        std::fs::write(path, page().unwrap()).unwrap();
    }
    let stored = std::fs::read_to_string(path).unwrap_or_default();
    assert!(
        stored == page().unwrap(),
        "docs/connect/reference.md is stale: run this test with ODEON_UPDATE_DOCS=1"
    );
}
