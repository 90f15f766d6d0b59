//! The built-in predicates.

use std::cell::RefCell;

use schemars::JsonSchema;
use serde::Deserialize;

use crate::cache::TopicCache;
use crate::{Factory, JavaRegex, Predicate, Record};

/// Returns the built-in predicates.
pub fn predicates() -> Vec<Factory<dyn Predicate>> {
    let class = |name| format!("org.apache.kafka.connect.transforms.predicates.{name}");
    vec![
        Factory::<dyn Predicate>::new(
            class("TopicNameMatches"),
            "Matches a record if its whole topic name matches a regular expression.",
            |settings: TopicSettings| {
                let regex =
                    JavaRegex::new("pattern", &settings.pattern).map_err(|error| vec![error])?;
                Ok(Box::new(TopicNameMatches { regex, results: RefCell::default() }))
            },
        ),
        Factory::<dyn Predicate>::new(
            class("HasHeaderKey"),
            "Matches a record that has at least one header with a given name.",
            |predicate: HasHeaderKey| Ok(Box::new(predicate)),
        ),
        Factory::<dyn Predicate>::new(
            class("RecordIsTombstone"),
            "Matches a record whose value is null.",
            |(): ()| Ok(Box::new(RecordIsTombstone)),
        ),
    ]
}

#[derive(Deserialize, JsonSchema)]
struct TopicSettings {
    /// A regular expression in Java's syntax, which must match the whole topic name.
    #[schemars(length(min = 1))]
    pattern: String,
}

struct TopicNameMatches {
    regex: JavaRegex,
    results: RefCell<TopicCache<bool>>,
}

impl Predicate for TopicNameMatches {
    fn test(&self, record: &Record) -> bool {
        self.results.borrow_mut().get(&record.topic, || self.regex.matches(&record.topic))
    }
}

#[derive(Deserialize, JsonSchema)]
struct HasHeaderKey {
    /// The name of the header.
    #[schemars(length(min = 1))]
    name: String,
}

impl Predicate for HasHeaderKey {
    fn test(&self, record: &Record) -> bool {
        record.headers.iter().any(|header| header.key == self.name)
    }
}

struct RecordIsTombstone;

impl Predicate for RecordIsTombstone {
    fn test(&self, record: &Record) -> bool {
        record.value.value.is_null()
    }
}
