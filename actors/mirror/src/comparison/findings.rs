//! The problems that a comparison has found, apart from those that the operator accepts. Pure.

use std::sync::Arc;

use odeon_client::Cluster;
use odeon_model::mirror::MirrorProblem;

use crate::{MirrorConfig, MirroredTopic, problem};

/// The kinds of problem that can be accepted.
const KINDS: [&str; 15] = [
    "access",
    "acls",
    "deny",
    "diverged",
    "grant",
    "group",
    "hidden",
    "live",
    "quotas",
    "removed",
    "replicas",
    "schemas",
    "settings",
    "topic",
    "unmatched",
];

/// Validates a value of `--accept`.
///
/// # Errors
/// It does not start with a kind of problem.
pub fn parse_accepted(text: &str) -> Result<String, String> {
    if KINDS.contains(&kind(text)) {
        return Ok(text.to_owned());
    }
    Err(format!("must be KIND or KIND:NAME, where KIND is one of {}", KINDS.join(", ")))
}

fn kind(name: &str) -> &str {
    name.split_once(':').map_or(name, |(kind, _)| kind)
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Findings {
    config: Arc<MirrorConfig>,
    pub(crate) problems: Vec<MirrorProblem>,
    /// Whether one of the problems stays until an operator acts.
    pub(crate) is_blocked: bool,
    /// The names by which problems can be accepted.
    pub(crate) acceptable: Vec<String>,
    /// The causes of the accepted problems.
    pub(crate) accepted: Vec<String>,
    /// Differences that are not problems.
    pub(crate) notes: Vec<String>,
}

impl Findings {
    pub(crate) fn new(config: &Arc<MirrorConfig>) -> Self {
        Self { config: Arc::clone(config), ..Self::default() }
    }

    pub(crate) fn accepts(&self, name: &str) -> bool {
        self.config.accepted.contains(name) || self.config.accepted.contains(kind(name))
    }

    /// Adds a problem that `--accept` knows by `name`, and that may pass by itself.
    pub(crate) fn add(&mut self, name: &str, mut problem: MirrorProblem) {
        if self.accepts(name) {
            return self.accepted.push(problem.cause);
        }
        let is_plain = |one: char| one.is_ascii_alphanumeric() || "_-.:".contains(one);
        let word = match name.chars().all(is_plain) {
            true => name.to_owned(),
            false => format!("'{}'", name.replace('\'', r"'\''")),
        };
        self.acceptable.push(name.to_owned());
        problem.remedy += &format!(" (or --accept {word})");
        self.problems.push(problem);
    }

    /// As [`Findings::add`], for a problem that stays until an operator acts.
    pub(crate) fn block(&mut self, name: &str, problem: MirrorProblem) {
        self.is_blocked |= !self.accepts(name);
        self.add(name, problem);
    }

    /// As [`Findings::add`], with the problem's topic as the name.
    pub(crate) fn add_for_topic(&mut self, kind: &str, problem: MirrorProblem) {
        let topic = problem.topic.as_deref().unwrap_or_default();
        self.add(&format!("{kind}:{topic}"), problem);
    }

    /// Adds a problem that cannot be accepted.
    pub(crate) fn require(&mut self, cause: String, remedy: &str) {
        self.problems.push(problem(None, cause, remedy));
    }

    /// The accepted problems, and then the other notes.
    pub(crate) fn all_notes(&self) -> Vec<String> {
        let accepted = self.accepted.iter().map(|cause| format!("accepted: {cause}"));
        accepted.chain(self.notes.iter().cloned()).collect()
    }

    /// Finds the entries of `topics` that select nothing.
    pub(crate) fn check_topic_names(&mut self, source: &Cluster, copies: &[MirroredTopic]) {
        let (topics, all) = (source.topics(), MirrorConfig::default());
        let mut names = Vec::from_iter(topics.iter().map(|topic| &*topic.name));
        names.extend(copies.iter().map(|copy| &*copy.name));
        names.retain(|name| all.selects_topic(name));
        let config = Arc::clone(&self.config);
        for name in config.position_topics.iter().filter(|_| config.requires_position_topics) {
            if !names.contains(&name.as_str()) || !config.selects_topic(name) {
                let cause = format!("'{name}' in position.topics names no topic that is copied");
                let remedy = "correct or remove the name, or select that topic";
                self.block(&format!("unmatched:{name}"), problem(None, cause, remedy));
            }
        }
        for entry in self.config.topics.unmatched(&names) {
            if all.selects_topic(&entry) {
                self.unmatched("topic", &entry);
            } else {
                let cause = format!(
                    "'{entry}' in the property topics names internal topics, which are never copied"
                );
                let remedy = "remove the entry, and create the topic at the target if an application needs it";
                self.block(&format!("unmatched:{entry}"), problem(None, cause, remedy));
            }
        }
    }

    /// A pattern may be meant for the future, so only a name that matches nothing is a problem.
    pub(super) fn unmatched(&mut self, noun: &str, entry: &str) {
        let cause =
            format!("'{entry}' in the property {noun}s matches no {noun} that the source shows");
        if entry.contains(['*', '+', '?', '[', '{']) {
            return self.notes.push(cause);
        }
        let remedy = "correct or remove the entry, or grant the mirror its rights at the source";
        self.block(&format!("unmatched:{entry}"), problem(None, cause, remedy));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_is_accepted_by_its_name_or_kind_and_its_name_is_quoted() {
        let properties = [("accept".to_owned(), "group:a, removed".to_owned())].into();
        let mut findings =
            Findings::new(&MirrorConfig::from_properties(&properties).unwrap().into());
        for name in ["group:a", "removed:b"] {
            findings.block(name, problem(None, name, ""));
        }
        assert!(!findings.is_blocked && findings.accepted.len() == 2);
        findings.block("group:a'$b", problem(None, "", "wait"));
        assert!(findings.is_blocked);
        assert_eq!(findings.problems[0].remedy, r"wait (or --accept 'group:a'\''$b')");
        assert!(parse_accepted("groups:a").is_err());
    }
}
