//! `KAFKA_CREATE_TOPICS`: the topics that a container creates at each start, as in wurstmeister's image.

use std::time::Duration;

use odeon_client::{Client, NewTopic};
use odeon_kernel::{Clock, SystemClock};
use odeon_model::{ErrorCode, topic_name_problem};

use crate::Node;
use crate::cli::Failure;

pub(super) const VARIABLE: &str = "KAFKA_CREATE_TOPICS";
const MAX_TOPICS: usize = 10_000;
/// How long a topic waits for enough brokers to hold its replicas.
const BROKER_TIMEOUT: Duration = Duration::from_secs(120);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Parses entries of the form `NAME[:PARTITIONS[:REPLICAS[:POLICY]]]`. Each character of `separators` ends one.
/// Further fields are ignored, as in wurstmeister's image.
pub(super) fn parse(text: &str, separators: &str) -> Result<Vec<NewTopic>, String> {
    let mut topics: Vec<NewTopic> = Vec::new();
    // In a list of `NAME="value"` lines, Compose leaves the quotes in the value.
    let entries = text.trim_matches(['"', '\'']).split(|c: char| separators.contains(c));
    for entry in entries.map(str::trim).filter(|entry| !entry.is_empty()) {
        let topic = parse_entry(entry).ok_or_else(|| {
            format!(
                "{VARIABLE}: '{entry}' is not of the form NAME:PARTITIONS:REPLICAS[:compact|delete]"
            )
        })?;
        if let Some(problem) = topic_name_problem(&topic.name) {
            return Err(format!("{VARIABLE}: {problem}"));
        }
        if let Some(rest) = entry.splitn(5, ':').nth(4) {
            tracing::warn!(
                "{VARIABLE}: ignoring {rest:?} after the fourth field of the topic {}",
                topic.name
            );
        }
        match topics.iter().find(|other| other.name == topic.name) {
            Some(other) if *other == topic => {}
            Some(_) => {
                return Err(format!("{VARIABLE} has two different entries for {}", topic.name));
            }
            None if topics.len() == MAX_TOPICS => {
                return Err(format!("{VARIABLE} has more than {MAX_TOPICS} topics"));
            }
            None => topics.push(topic),
        }
    }
    Ok(topics)
}

fn parse_entry(entry: &str) -> Option<NewTopic> {
    let mut fields = entry.split(':').map(str::trim);
    let mut topic = NewTopic::named(fields.next()?);
    if let Some(text) = fields.next() {
        topic.partitions = Some(text.parse::<i32>().ok().filter(|count| *count > 0)?);
    }
    if let Some(text) = fields.next() {
        topic.replication_factor = Some(text.parse::<i16>().ok().filter(|count| *count > 0)?);
    }
    if let Some(policy) = fields.next().filter(|policy| !policy.is_empty()) {
        if !policy.split(',').all(|one| matches!(one, "compact" | "delete")) {
            return None;
        }
        topic.configs.push(("cleanup.policy".to_owned(), policy.to_owned()));
    }
    Some(topic)
}

/// Removes the topics that a single node cannot create, and describes them.
pub(super) fn remove_replicated(topics: &mut Vec<NewTopic>) -> Option<String> {
    let removed = topics.extract_if(.., |topic| topic.replication_factor > Some(1));
    let names = Vec::from_iter(removed.map(|topic| topic.name)).join(", ");
    (!names.is_empty()).then(|| {
        format!("{VARIABLE} asks for several replicas of {names}, but a single node has one. Set REPLICAS to 1")
    })
}

/// Creates the topics that do not exist. A controller leaves that to the brokers.
pub(super) async fn create(node: &Node, topics: &[NewTopic]) -> Result<(), Failure> {
    if topics.is_empty() || !node.handle().config.roles.broker {
        return Ok(());
    }
    let (client, clock) = (node.client().await?, SystemClock::new());
    let deadline = clock.monotonic() + BROKER_TIMEOUT;
    let mut pending = topics.to_vec();
    loop {
        for (name, result) in client.admin().create_topics(&pending, false).await? {
            match result {
                Ok(_) => tracing::info!(topic = %name, "created a topic of {VARIABLE}"),
                Err(error) => match error.code() {
                    Some(ErrorCode::TopicAlreadyExists) => {
                        warn_if_different(&client, topics, &name).await
                    }
                    Some(ErrorCode::InvalidReplicationFactor) if clock.monotonic() < deadline => {
                        continue;
                    }
                    _ => return Err(error.into()),
                },
            }
            pending.retain(|topic| topic.name != name);
        }
        if pending.is_empty() {
            return Ok(());
        }
        clock.sleep(RETRY_INTERVAL).await;
    }
}

async fn warn_if_different(client: &Client, topics: &[NewTopic], name: &str) {
    let listed = topics.iter().find(|topic| topic.name == name);
    if let Some(listed) = listed.and_then(|topic| topic.partitions)
        && let Ok(existing) = client.topic(name, false).await
        && usize::try_from(listed) != Ok(existing.partitions.len())
    {
        let partitions = existing.partitions.len();
        tracing::warn!(
            "the topic {name} exists and keeps its {partitions} partitions; {VARIABLE} asks for {listed}"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_gives_partitions_replicas_and_the_cleanup_policy() {
        let full = NewTopic {
            partitions: Some(3),
            replication_factor: Some(2),
            configs: vec![("cleanup.policy".to_owned(), "compact,delete".to_owned())],
            ..NewTopic::named("a")
        };
        let parsed = parse("a:3:2:compact,delete\r\n b\nb\n", "$'\n'");
        assert_eq!(parsed.unwrap(), [full, NewTopic::named("b")]);
        for text in ["a:0:1", "a:1:x", "a:1:1:keep", "a:1:1 b:1:1", ":1:1", "a:1,a:2"] {
            assert!(parse(text, ",").is_err(), "{text}");
        }
    }

    #[test]
    fn fields_after_the_fourth_are_ignored() {
        assert_eq!(
            parse("a:3:1:delete:1000,b:1:1::x:y", ",").unwrap(),
            parse("a:3:1:delete,b:1:1", ",").unwrap()
        );
    }

    #[test]
    fn mutated_lists_are_rejected_or_valid() {
        let rng = odeon_kernel::Rng::from_seed(1);
        let pick = |count: usize| rng.below(count as u64) as usize;
        let pieces = [":", ",", "-", "0", " ", "\"", "é", "99999999999"];
        for _ in 0..2_000 {
            let mut text = "a:3:1,b:1:1:compact".to_owned();
            text.insert_str(pick(text.len() + 1), pieces[pick(pieces.len())]);
            for topic in parse(&text, ",").unwrap_or_default() {
                assert_eq!(topic_name_problem(&topic.name), None, "{text}");
                assert!(topic.partitions.is_none_or(|count| count > 0), "{text}");
            }
        }
    }
}
