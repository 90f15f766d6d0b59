//! The table of Kafka APIs in `docs/compatibility.md`.

use std::ops::RangeInclusive;

use odeon_gateway::dispatch::versions_of;
use odeon_protocol::ApiKey;

use super::page;

fn range(versions: &RangeInclusive<i16>) -> String {
    match (versions.start(), versions.end()) {
        (first, last) if first == last => first.to_string(),
        (first, last) => format!("{first}–{last}"),
    }
}

fn reference() -> String {
    let rows: Vec<_> = ApiKey::all()
        .filter_map(|api| {
            Some(vec![
                api.code().to_string(),
                api.name().to_owned(),
                range(&versions_of(api)?),
                range(&api.stable_versions()),
            ])
        })
        .collect();
    let missing: Vec<_> = ApiKey::all()
        .filter(|api| api.is_broker_api() && !api.stable_versions().is_empty())
        .filter(|api| versions_of(*api).is_none())
        .map(ApiKey::name)
        .collect();
    format!(
        "Odeon serves {} APIs.\n\n{}\nKafka brokers also serve these APIs, and Odeon does not: {}.",
        rows.len(),
        page::table(&["Key", "API", "Versions", "Stable in Kafka"], rows),
        missing.join(", ")
    )
}

#[test]
fn the_api_reference_is_current() {
    page::assert_current("docs/compatibility.md", &[("apis", reference())]);
}
