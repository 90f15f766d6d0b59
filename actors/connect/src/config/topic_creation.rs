//! `topic.creation.*`: how a source's topics are created (KIP-158).

use odeon_client::NewTopic;
use odeon_connect_data::{ConfigError, JavaRegex, Properties};

use super::{below, list};

/// The rules of a source, in the order they are tried.
#[derive(Debug, Default)]
pub(crate) struct TopicCreation {
    groups: Vec<Group>,
    default: Option<NewTopic>,
}

#[derive(Debug)]
struct Group {
    include: Vec<JavaRegex>,
    exclude: Vec<JavaRegex>,
    template: NewTopic,
}

impl TopicCreation {
    pub(super) fn parse(
        properties: &Properties,
        names: &[String],
        errors: &mut Vec<ConfigError>,
    ) -> Self {
        let names = || names.iter().filter(|name| *name != "default");
        if below(properties, "topic.creation.default.").is_empty() && names().next().is_none() {
            return Self::default();
        }
        let default = template(properties, "default", &NewTopic::named(""), errors);
        let mut groups = Vec::new();
        for name in names() {
            let mut patterns = |which: &str| {
                let key = format!("topic.creation.{name}.{which}");
                let compile = |pattern| JavaRegex::new(&key, pattern);
                let compiled = list(properties, &key).into_iter().map(compile);
                compiled.filter_map(|one| one.map_err(|error| errors.push(error)).ok()).collect()
            };
            groups.push(Group {
                include: patterns("include"),
                exclude: patterns("exclude"),
                template: template(properties, name, &default, errors),
            });
        }
        let default = Some(default);
        Self { groups, default }
    }

    /// How to create `topic`; `None` leaves it to the broker.
    pub(crate) fn topic(&self, topic: &str) -> Option<NewTopic> {
        let matches = |patterns: &[JavaRegex]| patterns.iter().any(|one| one.matches(topic));
        let mut groups = self.groups.iter();
        let group = groups.find(|group| matches(&group.include) && !matches(&group.exclude));
        let template = group.map(|group| &group.template).or(self.default.as_ref())?;
        Some(NewTopic { name: topic.to_owned(), ..template.clone() })
    }
}

/// The settings of a group. The partitions and the replication factor default to those of `inherited`.
fn template(
    properties: &Properties,
    group: &str,
    inherited: &NewTopic,
    errors: &mut Vec<ConfigError>,
) -> NewTopic {
    let prefix = format!("topic.creation.{group}.");
    let mut own = below(properties, &prefix);
    let mut count = |name: &str, max: i32, inherited: Option<i32>| {
        let Some(text) = own.remove(name) else {
            return inherited;
        };
        match text.trim().parse::<i32>() {
            Ok(-1) => None,
            Ok(count) if (1..=max).contains(&count) => Some(count),
            _ => {
                let reason = format!("expected 1 to {max}, or -1 for the broker's default");
                errors.push(ConfigError::invalid(&format!("{prefix}{name}"), &text, reason));
                None
            }
        }
    };
    let partitions = count("partitions", i32::MAX, inherited.partitions);
    let inherited = inherited.replication_factor.map(i32::from);
    let replicas = count("replication.factor", i16::MAX.into(), inherited);
    own.retain(|key, _| key != "include" && key != "exclude");
    NewTopic {
        partitions,
        replication_factor: replicas.and_then(|replicas| replicas.try_into().ok()),
        configs: own.into_iter().collect(),
        ..NewTopic::named("")
    }
}
