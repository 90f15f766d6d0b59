//! The CSV file of `kafka-consumer-groups --from-file`, as Kafka's `--export` writes it.

use std::collections::BTreeMap;

use odeon_client::TopicPartition;

use crate::cli::Failure;

/// The new offsets of each group.
type Offsets = BTreeMap<String, BTreeMap<TopicPartition, i64>>;

/// Parses lines of `GROUP,TOPIC,PARTITION,OFFSET`. If `groups` has exactly one group, the first field is optional.
pub(super) fn parse(text: &str, groups: &[String]) -> Result<Offsets, Failure> {
    let mut offsets = Offsets::new();
    for (line, number) in text.lines().zip(1..).filter(|(line, _)| !line.trim().is_empty()) {
        let (group, partition, offset) = parse_line(line, groups).ok_or_else(|| {
            Failure::new(format!(
                "line {number} of --from-file is not GROUP,TOPIC,PARTITION,OFFSET"
            ))
            .hint("With exactly one --group, TOPIC,PARTITION,OFFSET is enough.")
        })?;
        offsets.entry(group).or_default().insert(partition, offset);
    }
    match offsets.is_empty() {
        true => Err(Failure::new("the file of --from-file has no offsets")),
        false => Ok(offsets),
    }
}

fn parse_line(line: &str, groups: &[String]) -> Option<(String, TopicPartition, i64)> {
    // Only a group id can contain a comma.
    let mut fields = line.rsplitn(4, ',').map(unquote);
    let offset = fields.next()?.trim().parse::<i64>().ok().filter(|offset| *offset >= 0)?;
    let index = fields.next()?.trim().parse().ok()?;
    let partition = TopicPartition::new(fields.next()?.as_str(), index);
    let group = fields.next().or_else(|| groups.first().filter(|_| groups.len() == 1).cloned())?;
    Some((group, partition, offset))
}

fn unquote(field: &str) -> String {
    let quoted = field.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    quoted.map_or_else(|| field.to_owned(), |text| text.replace("\"\"", "\""))
}
