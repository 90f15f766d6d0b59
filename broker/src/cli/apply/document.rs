//! Turns a cluster's state into the file that declares it, with a variable in place of each secret.

use std::collections::{BTreeMap, BTreeSet};

use odeon_client::{Acl, AclOperation, AclPatternType, ScramHash};
use odeon_model::acl::WILDCARD;
use odeon_model::config::find_topic;
use serde_json::{Value, json};

use super::state::{
    self, Connector, DEFAULT_ITERATIONS, ENTITY_KEYS, Observed, Section, State, Subject, Topic,
    User,
};
use super::{file, name_of};
use crate::cli::acl::text::NamedResource;
use crate::cli::output::count;

/// Parts of the names of a URL's secret parameters.
const SECRET_PARAMETERS: [&str; 9] =
    ["key", "token", "secret", "sig", "pass", "pwd", "auth", "credential", "code"];
/// This many letters and digits in a URL's path are taken for a token, as a webhook has.
const TOKEN_CHARS: usize = 20;

#[derive(Default)]
struct Writer {
    notes: Vec<String>,
    variables: BTreeSet<String>,
}

/// Returns the document, and notes on what it lacks.
pub(super) fn of(observed: &Observed) -> (Value, Vec<String>) {
    let (state, mut document) = (&observed.state, json!({}));
    let mut writer = Writer { notes: observed.notes.clone(), ..Writer::default() };
    for section in &state.sections {
        document[name_of(section)] = match section {
            Section::Topics => by_name(&state.topics, |name, topic| writer.topic(name, topic)),
            Section::Users => by_name(&state.users, |name, user| writer.user(name, user, observed)),
            Section::Acls => acls(state),
            Section::Quotas => quotas(state),
            Section::Schemas => without_nulls(json!({
                "compatibility": state.subjects.get("").map(|default| &default.compatibility),
                "subjects": by_name(&state.subjects, |name, subject| writer.subject(name, subject)),
            })),
            Section::Connectors => {
                by_name(&state.connectors, |name, connector| writer.connector(name, connector))
            }
        };
    }
    let mirrored = state.topics.values().filter(|topic| topic.is_mirrored()).count();
    if mirrored > 0 {
        writer
            .notes
            .push(format!("the file lacks {} that a mirror manages", count(mirrored, "topic")));
    }
    if !writer.variables.is_empty() {
        let secrets = count(writer.variables.len(), "secret");
        writer.notes.push(format!(
            "the file refers to {secrets}; set the variable after each `env` to apply it"
        ));
    }
    (document, writer.notes)
}

fn by_name<T>(
    all: &BTreeMap<String, T>,
    mut write: impl FnMut(&str, &T) -> Option<Value>,
) -> Value {
    all.iter()
        .filter_map(|(name, one)| Some((name.clone(), without_nulls(write(name, one)?))))
        .collect()
}

fn without_nulls(mut value: Value) -> Value {
    if let Some(fields) = value.as_object_mut() {
        fields.retain(|_, field| !field.is_null());
    }
    value
}

impl Writer {
    /// A reference to a variable that no other secret has.
    fn placeholder(&mut self, about: &str) -> Value {
        let stem =
            about.to_ascii_uppercase().replace(|one: char| !one.is_ascii_alphanumeric(), "_");
        let (mut name, mut number) = (stem.clone(), 1);
        while !self.variables.insert(name.clone()) {
            number += 1;
            name = format!("{stem}_{number}");
        }
        json!({"env": name})
    }

    fn topic(&mut self, name: &str, topic: &Topic) -> Option<Value> {
        if topic.is_mirrored() {
            return None;
        }
        if topic.has_mixed_factors {
            self.notes.push(format!(
                "topic {name} has several replication factors; the file has the highest"
            ));
        }
        let own = topic.configs.iter().filter(|(key, _)| !state::is_managed_setting(key));
        let (known, unknown): (BTreeMap<_, _>, _) =
            own.partition(|(key, _)| find_topic(key).is_some());
        self.notes.extend(
            unknown
                .keys()
                .map(|key| format!("topic {name}: the unknown setting {key} is left out")),
        );
        let configs = (!known.is_empty()).then_some(known);
        Some(
            json!({"partitions": topic.partitions, "replication_factor": topic.factor, "configs": configs}),
        )
    }

    fn user(&mut self, name: &str, user: &User, observed: &Observed) -> Option<Value> {
        if observed.caller.knows_as_super_user(&format!("User:{name}")) {
            self.notes.push(format!(
                "the super user {name} is left out, because each cluster has its own"
            ));
            return None;
        }
        let is_default = ScramHash::ALL
            .iter()
            .all(|hash| user.iterations.get(hash) == Some(&DEFAULT_ITERATIONS));
        let mechanisms: Value =
            user.iterations.iter().map(|(hash, count)| (hash.mechanism(), *count)).collect();
        let password = self.placeholder(&format!("user {name} password"));
        Some(json!({"password": password, "mechanisms": (!is_default).then_some(mechanisms)}))
    }

    fn subject(&mut self, name: &str, subject: &Subject) -> Option<Value> {
        if subject.versions.iter().any(|one| one.deleted) {
            self.notes.push(format!("subject {name}: its soft-deleted versions are left out"));
        }
        let versions =
            Vec::from_iter(subject.versions.iter().filter(|one| !one.deleted).map(|one| {
                without_nulls(json!({
                    "version": one.version,
                    "id": one.id,
                    "type": json!(one.schema_type).as_str().map(str::to_lowercase),
                    "schema": one.schema,
                    "references": (!one.references.is_empty()).then_some(&one.references),
                    "metadata": one.metadata.as_ref().map(Value::to_string),
                }))
            }));
        let is_empty = name.is_empty() || versions.is_empty() && subject.compatibility.is_none();
        (!is_empty).then(|| json!({"compatibility": subject.compatibility, "versions": versions}))
    }

    fn connector(&mut self, name: &str, connector: &Connector) -> Option<Value> {
        if connector.is_part_of_copy() {
            return None;
        }
        let config = by_name(&connector.config, |key, value| {
            let is_secret =
                !value.is_empty() && (connector.secrets.contains(key) || has_secret(key, value));
            Some(if is_secret {
                self.placeholder(&format!("connector {name} {key}"))
            } else {
                json!(value)
            })
        });
        Some(
            json!({"state": connector.state.as_ref().filter(|state| *state != "running"), "config": config}),
        )
    }
}

/// Whether a setting has a secret that a worker does not hide.
fn has_secret(key: &str, value: &str) -> bool {
    let text = format!("{key}:{value}").to_ascii_lowercase();
    ["authorization:", "bearer ", "api-key:"].into_iter().any(|label| text.contains(label))
        || value.starts_with("jdbc:") && value.contains('@')
        || is_secret_url(value)
}

/// Whether a URL seems to have a login or a token. A worker recognizes only passwords.
fn is_secret_url(value: &str) -> bool {
    let value = value.to_ascii_lowercase();
    let Some((_, rest)) = value.split_once("://") else { return false };
    let mut names =
        rest.split(['?', '&', ';']).skip(1).filter_map(|parameter| parameter.split('=').next());
    let path = rest
        .split_once(['/', '?'])
        .filter(|_| value.starts_with("http"))
        .map_or("", |(_, path)| path);
    rest.contains('@')
        || names.any(|name| SECRET_PARAMETERS.iter().any(|word| name.contains(word)))
        || path
            .split(['/', '?', '&', '=', '.'])
            .any(|word| word.chars().filter(char::is_ascii_alphanumeric).count() >= TOKEN_CHARS)
}

/// One item for the ACLs that differ only in their operation.
fn acls(state: &State) -> Value {
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for acl in state.acls.iter().filter(|acl| !state::is_managed_acl(acl)) {
        let is_verbatim = file::checked(acl.clone()).as_ref() != Ok(acl);
        let key =
            (&acl.principal, Acl { operation: AclOperation::All, ..acl.clone() }, is_verbatim);
        groups.entry(key).or_default().push(acl.operation.name());
    }
    let items = groups.into_iter().map(|((principal, acl, is_verbatim), operations)| {
        without_nulls(json!({
            "principal": principal,
            acl.permission.name(): operations,
            "resource": NamedResource::of(&acl).to_string(),
            "prefix": (acl.pattern_type == AclPatternType::Prefixed).then_some(true),
            "host": (acl.host != WILDCARD).then_some(&acl.host),
            "verbatim": is_verbatim.then_some(true),
        }))
    });
    items.collect()
}

fn quotas(state: &State) -> Value {
    let items = state.quotas.iter().map(|(entity, limits)| {
        let mut item = by_name(limits, |_, limit| limit.to_string().parse().ok());
        for [kind, named, default] in ENTITY_KEYS {
            match entity.get(kind) {
                Some(Some(name)) => item[named] = json!(name),
                Some(None) => item[default] = json!(true),
                None => {}
            }
        }
        item
    });
    items.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_with_a_login_or_a_token_is_secret() {
        for url in [
            "https://t@h",
            "mysql://u:p/q@h",
            "http://h/?a=1&API_KEY=x",
            "https://h/hook/0123456789abcdefghij",
        ] {
            assert!(is_secret_url(url), "{url}");
        }
        for url in ["jdbc:postgresql://h/shop?sslmode=require", "https://h/orders/${key}", "a@b"] {
            assert!(!is_secret_url(url), "{url}");
        }
    }

    #[test]
    fn a_login_in_a_header_or_a_jdbc_address_is_secret() {
        assert!(has_secret("url", "jdbc:oracle:thin:u/p@h"));
        assert!(has_secret("headers", "Authorization: Basic x"));
        assert!(has_secret("header.X-Api-Key", "x"));
        assert!(!has_secret("headers", "Accept: text/plain"));
    }

    #[test]
    fn similar_names_get_different_variables() {
        let mut writer = Writer::default();
        let names = ["a.b", "A-b", "a_b_2"].map(|name| writer.placeholder(name)["env"].take());
        assert_eq!(names, ["A_B", "A_B_2", "A_B_2_2"]);
    }
}
