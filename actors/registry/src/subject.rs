//! Names of subjects. A qualified name is `NAME` in the default context and `:.CONTEXT:NAME` in any other.
//!
//! A context is identified by that prefix. It is also the scope of the context's settings.

/// The scope of the settings that apply to every context.
pub(crate) const GLOBAL: &str = ":.__GLOBAL:";

/// Splits a qualified name into its context's prefix and the rest.
pub(crate) fn split(subject: &str) -> (&str, &str) {
    let end = subject.strip_prefix(":.").and_then(|rest| rest.find(':'));
    subject.split_at(end.map_or(0, |end| end + 3))
}

pub(crate) fn context(subject: &str) -> &str {
    split(subject).0
}

/// The prefix of a context that is written `.NAME`, `NAME` or `:.NAME:`.
pub(crate) fn prefix(context: &str) -> String {
    let context = context.trim_matches(':');
    match context.strip_prefix('.').unwrap_or(context) {
        "" => String::new(),
        name => format!(":.{name}:"),
    }
}

/// The qualified name of a subject, which is in `context` unless it names its own.
pub(crate) fn qualify(context: &str, subject: &str) -> String {
    match split(subject.trim_start_matches(":.:")) {
        ("", name) if name.starts_with(":.") => prefix(name),
        ("", name) if name == subject => format!("{context}{name}"),
        (own, name) => format!("{own}{name}"),
    }
}

/// The topic whose ACLs a subject has. A whole context has those of the cluster.
pub(crate) fn topic(subject: &str) -> Option<&str> {
    let topic = subject.strip_suffix("-key").or_else(|| subject.strip_suffix("-value"));
    (!split(subject).1.is_empty()).then_some(topic.unwrap_or(subject))
}
