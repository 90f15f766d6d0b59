//! Reads and checks the file, with the secrets and the schemas that it refers to.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::path::Path;
use std::str::FromStr;

use clap::ValueEnum;
use odeon_client::{Acl, AclOperation, ScramHash};
use odeon_formats::Format;
use odeon_formats::client::Reference;
use odeon_model::acl::WILDCARD;
use odeon_model::config::{find_quota, topic_configs, validate_quota};
use odeon_model::topic_name_problem;
use odeon_sasl::scram::ITERATIONS;

use super::state::{
    self, Connector, DEFAULT_ITERATIONS, ENTITY_KEYS, Section, State, Subject, Topic, User, Version,
};
use super::yaml::{self, Error, Node, Result};
use super::{listing, name_of};
use crate::cli::acl::check_has_effect;
use crate::cli::acl::text::{NamedResource, kafka_host, parse_principal};
use crate::cli::quota::{self, Entity};
use crate::cli::units::setting_value;
use crate::cli::user::{one_line_password, parse_mechanism};
use crate::cli::{Failure, schema, text_file};

pub(super) const MAX_BYTES: usize = 32 << 20;
/// The endings of the connector settings that must be references. A worker hides all of them from an export.
const SECRET_ENDINGS: [&str; 8] = [
    "password",
    "passphrase",
    "secret",
    "secret.key",
    "secret.access.key",
    "token",
    "api.key",
    "auth.user.info",
];
const EXPECTED_SECRET: &str = "a secret must be a reference: {env: VARIABLE} or {file: PATH}";

pub(super) fn read(path: &Path) -> std::result::Result<State, Failure> {
    let text = text_file::read_up_to(path, MAX_BYTES)?;
    parse(&text, path.parent().unwrap_or(path)).map_err(|errors| {
        let lines: Vec<_> =
            errors.iter().map(|error| format!("line {}: {}", error.line, error.message)).collect();
        let title = format!("{} is invalid, so nothing was changed", path.display());
        Failure::usage(listing(&title, &lines)).multiline()
    })
}

/// Relative paths start at `directory`. Fails with the first error of each item.
pub(super) fn parse(text: &str, directory: &Path) -> std::result::Result<State, Vec<Error>> {
    let root = yaml::parse(text).map_err(|error| vec![error])?;
    let mut reader =
        Reader { directory, state: State::default(), errors: Vec::new(), included_bytes: 0 };
    let names: Vec<_> = Section::value_variants().iter().map(name_of).collect();
    reader
        .errors
        .extend(root.check_keys(&names.iter().map(String::as_str).collect::<Vec<_>>()).err());
    for (section, name) in Section::value_variants().iter().zip(&names) {
        let result = root.optional(name, |node| reader.section(*section, node));
        reader.errors.extend(result.err());
    }
    reader.errors.sort_by_key(|error| error.line);
    if reader.errors.is_empty() { Ok(reader.state) } else { Err(reader.errors) }
}

struct Reader<'a> {
    directory: &'a Path,
    state: State,
    errors: Vec<Error>,
    included_bytes: usize,
}

impl Reader<'_> {
    fn section(&mut self, section: Section, node: &Node) -> Result<()> {
        self.state.sections.insert(section);
        match section {
            Section::Topics => self.each_entry(node, Self::topic),
            Section::Users => self.each_entry(node, Self::user),
            Section::Acls => self.each_item(node, Self::acl),
            Section::Quotas => self.each_item(node, Self::quota),
            Section::Connectors => self.each_entry(node, Self::connector),
            Section::Schemas => {
                node.check_keys(&["compatibility", "subjects"])?;
                if node.get("compatibility").is_some() {
                    self.state.subjects.entry(String::new()).or_default().compatibility =
                        compatibility(node)?;
                }
                node.optional("subjects", |subjects| self.each_entry(subjects, Self::subject))
                    .map(drop)
            }
        }
    }

    fn each_entry(
        &mut self,
        node: &Node,
        read: fn(&mut Self, &str, &Node) -> Result<()>,
    ) -> Result<()> {
        for (name, entry) in node.map()? {
            let result = read(self, name, entry);
            self.errors.extend(result.err());
        }
        Ok(())
    }

    fn each_item(&mut self, node: &Node, read: fn(&mut Self, &Node) -> Result<()>) -> Result<()> {
        for item in node.list()? {
            let result = read(self, item);
            self.errors.extend(result.err());
        }
        Ok(())
    }

    fn topic(&mut self, name: &str, node: &Node) -> Result<()> {
        node.check_keys(&["partitions", "replication_factor", "configs"])?;
        if let Some(problem) = topic_name_problem(name) {
            return Err(node.error(problem));
        }
        let mut topic = Topic {
            partitions: node.optional("partitions", positive)?,
            factor: node.optional("replication_factor", |node| number(node, 1..=i16::MAX))?,
            ..Topic::default()
        };
        if let Some(configs) = node.get("configs") {
            configs.check_keys(&topic_configs().iter().map(|one| one.name).collect::<Vec<_>>())?;
            for (key, value) in configs.map()? {
                if state::is_managed_setting(key) {
                    return Err(
                        value.error(format!("Odeon manages {key}; remove it from the file"))
                    );
                }
                let items: Vec<_> =
                    value.one_or_more()?.iter().map(Node::text).collect::<Result<_>>()?;
                let normal = |text: &str| state::normal(key, &setting_value(key, text)?);
                let text = if key == "cleanup.policy" {
                    items.join(",")
                } else {
                    value.text()?.to_owned()
                };
                topic
                    .configs
                    .insert(key.clone(), normal(&text).map_err(|error| value.error(error))?);
            }
        }
        self.state.topics.insert(name.to_owned(), topic);
        Ok(())
    }

    fn user(&mut self, name: &str, node: &Node) -> Result<()> {
        node.check_keys(&["password", "mechanisms"])?;
        check_user_name(name, node)?;
        let mut iterations = BTreeMap::new();
        match node.get("mechanisms").map(|node| (node, node.map())) {
            None => iterations.extend(ScramHash::ALL.map(|hash| (hash, DEFAULT_ITERATIONS))),
            Some((_, Ok(counts))) if !counts.is_empty() => {
                for (mechanism, count) in counts {
                    let hash = parse_mechanism(mechanism).map_err(|error| count.error(error))?;
                    iterations.insert(hash, number(count, ITERATIONS)?);
                }
            }
            Some((names, _)) => {
                for mechanism in names.one_or_more()? {
                    iterations.insert(mechanism.parse(parse_mechanism)?, DEFAULT_ITERATIONS);
                }
            }
        }
        let reference = node.required("password")?;
        let password =
            one_line_password(&self.secret(reference)?).map_err(|error| reference.error(error))?;
        self.state.users.insert(name.to_owned(), User { password, iterations, ..User::default() });
        Ok(())
    }

    fn acl(&mut self, node: &Node) -> Result<()> {
        node.check_keys(&["principal", "allow", "deny", "resource", "prefix", "host", "verbatim"])?;
        let (operations, denies) = match (node.get("allow"), node.get("deny")) {
            (Some(operations), None) => (operations, false),
            (None, Some(operations)) => (operations, true),
            _ => return Err(node.error("an ACL needs either `allow` or `deny`")),
        };
        let (principal, written) =
            (node.required("principal")?.text()?, node.required("resource")?);
        let resource = written.parse(NamedResource::from_str)?;
        let name = written.text()?.split_once(':').map_or(&*resource.name, |(_, name)| name);
        for operation in operations.one_or_more()? {
            let mut acl = Acl::allow(
                principal,
                operation.parse(AclOperation::from_str)?,
                resource.kind,
                name,
            );
            acl.host = node.optional("host", Node::text)?.unwrap_or(WILDCARD).to_owned();
            acl = if flag(node, "prefix")? { acl.prefixed() } else { acl };
            acl = if denies { acl.denied() } else { acl };
            if !flag(node, "verbatim")? {
                acl = checked(acl).map_err(|error| node.error(error))?;
            }
            acl.validate().map_err(|error| node.error(error))?;
            self.state.acls.insert(acl);
        }
        Ok(())
    }

    fn quota(&mut self, node: &Node) -> Result<()> {
        let entity_keys = ENTITY_KEYS.into_iter().flat_map(|[_, named, default]| [named, default]);
        node.check_keys(&entity_keys.chain(quota::NAMES).collect::<Vec<_>>())?;
        node.optional("user", |user| check_user_name(user.text()?, user))?;
        node.optional("ip", |ip| ip.parse(IpAddr::from_str))?;
        let mut entity = Entity::new();
        for [kind, named, default] in ENTITY_KEYS {
            match (node.optional(named, Node::text)?, flag(node, default)?) {
                (None, false) => {}
                (Some(_), true) => {
                    return Err(node.error(format!("give either `{named}` or `{default}`")));
                }
                (name, _) => drop(entity.insert(kind.to_owned(), name.map(str::to_owned))),
            }
        }
        let is_ip = entity.contains_key("ip");
        if entity.is_empty() || is_ip && entity.len() > 1 {
            return Err(node.error("a quota is for a user, a client id, both, or an IP address"));
        }
        let mut limits = BTreeMap::new();
        for (key, value) in node.map()? {
            let Some(definition) = find_quota(key) else { continue };
            if is_ip != (key == "connection_creation_rate") {
                return Err(value.error(
                    "connection_creation_rate is only for IP addresses, and their only quota",
                ));
            }
            let with_unit =
                |text: &str| quota::parse_quota(&format!("{key}={text}")).map(|(_, limit)| limit);
            let limit = value.parse(|text| text.parse::<f64>().or_else(|_| with_unit(text)))?;
            validate_quota(definition, limit).map_err(|error| value.error(error.message))?;
            limits.insert(key.clone(), limit);
        }
        match self.state.quotas.insert(entity, limits) {
            Some(_) => Err(node.error("an earlier item has the quotas of the same entity")),
            None => Ok(()),
        }
    }

    fn subject(&mut self, name: &str, node: &Node) -> Result<()> {
        node.check_keys(&["compatibility", "versions"])?;
        let mut subject = Subject { compatibility: compatibility(node)?, ..Subject::default() };
        for item in node.optional("versions", Node::list)?.unwrap_or_default() {
            let next = self.version(item)?;
            let follows = |last: &Version| last.version.is_some() && last.version < next.version;
            if next.version.is_some() && !subject.versions.last().is_none_or(follows) {
                return Err(item.error("versions with numbers must come first, in ascending order"));
            }
            subject.versions.push(next);
        }
        self.state.subjects.insert(name.to_owned(), subject);
        Ok(())
    }

    fn version(&mut self, node: &Node) -> Result<Version> {
        node.check_keys(&["file", "schema", "type", "references", "metadata", "version", "id"])?;
        let (schema, extension) = match (node.get("file"), node.get("schema")) {
            (Some(path), None) => (
                self.file(path)?.replace("\r\n", "\n").replace('\r', "\n"),
                path.text()?.rsplit('.').next(),
            ),
            (None, Some(schema)) => (schema.text()?.to_owned(), None),
            _ => return Err(node.error("a version needs either `file` or `schema`")),
        };
        let named = node.optional("type", |node| one_of(node, &["avro", "protobuf", "json"]))?;
        let schema_type = match (named.as_deref(), extension) {
            (Some("avro"), _) | (None, Some("avsc")) => Format::Avro,
            (Some("protobuf"), _) | (None, Some("proto")) => Format::Protobuf,
            (Some(_), _) => Format::Json,
            (None, _) => return Err(node.error("add `type`, with avro, protobuf or json")),
        };
        let (version, id) = (node.optional("version", positive)?, node.optional("id", positive)?);
        if version.is_some() != id.is_some() {
            return Err(node.error("give both `version` and `id`, or neither"));
        }
        let mut references = Vec::new();
        for item in node.optional("references", Node::list)?.unwrap_or_default() {
            item.check_keys(&["name", "subject", "version"])?;
            references.push(Reference {
                name: item.required("name")?.text()?.to_owned(),
                subject: item.required("subject")?.text()?.to_owned(),
                version: positive(item.required("version")?)?,
            });
        }
        let metadata = node.optional("metadata", |node| node.parse(serde_json::Value::from_str))?;
        Ok(Version { version, id, schema_type, schema, references, metadata, deleted: false })
    }

    fn connector(&mut self, name: &str, node: &Node) -> Result<()> {
        node.check_keys(&["config", "state"])?;
        let state =
            node.optional("state", |node| one_of(node, &["running", "paused", "stopped"]))?;
        let (mut connector, config) =
            (Connector { state, ..Connector::default() }, node.required("config")?);
        config.required("connector.class")?.text()?;
        for (key, value) in config.map()? {
            let is_open = |text: &str| !text.is_empty() && !text.contains("${");
            let dotted = key.to_lowercase().replace('_', ".");
            let is_secret = SECRET_ENDINGS.into_iter().any(|ending| dotted.ends_with(ending));
            let text = if value.map().is_ok() || is_secret && is_open(value.text()?) {
                connector.secrets.insert(key.clone());
                self.secret(value)?
            } else {
                value.text()?.to_owned()
            };
            connector.config.insert(key.clone(), text);
        }
        if connector.config.remove("name").is_some_and(|other| other != name) {
            return Err(config.required("name")?.error("`name` differs from the connector's name"));
        }
        self.state.connectors.insert(name.to_owned(), connector);
        Ok(())
    }

    /// No error quotes a value, which may be the secret itself.
    fn secret(&mut self, node: &Node) -> Result<String> {
        let secret = match (node.map().map_or(0, BTreeMap::len), node.get("env"), node.get("file"))
        {
            (1, Some(variable), _) => {
                let name = variable.text()?;
                let missing =
                    |_| variable.error(format!("the variable {name} is not set, or is not UTF-8"));
                self.include(variable, std::env::var(name).map_err(missing)?)?
            }
            (1, _, Some(path)) => self.file(path)?.trim_end_matches(['\r', '\n']).to_owned(),
            _ => return Err(node.error(EXPECTED_SECRET)),
        };
        if secret.is_empty() { Err(node.error("the secret is empty")) } else { Ok(secret) }
    }

    fn file(&mut self, path: &Node) -> Result<String> {
        let text = path.parse(|path| text_file::read(&self.directory.join(path)))?;
        self.include(path, text)
    }

    fn include(&mut self, reference: &Node, text: String) -> Result<String> {
        self.included_bytes += text.len();
        match self.included_bytes > MAX_BYTES {
            true => Err(reference
                .error(format!("the schema files and secrets exceed {MAX_BYTES} bytes together"))),
            false => Ok(text),
        }
    }
}

/// Completes and checks an ACL as `odeon acl add` does.
pub(super) fn checked(mut acl: Acl) -> std::result::Result<Acl, String> {
    acl.principal = parse_principal(&acl.principal)?;
    acl.name = format!("{}:{}", acl.resource_type, acl.name).parse::<NamedResource>()?.name;
    if acl.host != WILDCARD {
        acl.host = kafka_host(acl.host.parse().map_err(|_| "`host` must be an IP address")?);
    }
    check_has_effect(&acl).map_err(|failure| failure.to_string())?;
    Ok(acl)
}

fn check_user_name(name: &str, node: &Node) -> Result<()> {
    if name.starts_with("User:") {
        Err(node.error("give the user's name without `User:`"))
    } else {
        Ok(())
    }
}

fn number<T: FromStr + PartialOrd + Display>(node: &Node, range: RangeInclusive<T>) -> Result<T> {
    let number = node.text()?.parse::<T>().ok().filter(|number| range.contains(number));
    number.ok_or_else(|| {
        node.error(format!("expected a whole number from {} to {}", range.start(), range.end()))
    })
}

fn positive(node: &Node) -> Result<i32> {
    number(node, 1..=i32::MAX)
}

fn one_of(node: &Node, names: &[&str]) -> Result<String> {
    let text = node.text()?;
    let found =
        names.iter().find(|name| name.eq_ignore_ascii_case(text)).map(|name| (*name).to_owned());
    found.ok_or_else(|| node.error(format!("expected one of {}", names.join(", "))))
}

fn flag(node: &Node, key: &str) -> Result<bool> {
    Ok(node
        .optional(key, |node| one_of(node, &["true", "false"]))?
        .is_some_and(|text| text == "true"))
}

fn compatibility(node: &Node) -> Result<Option<String>> {
    node.optional("compatibility", |node| one_of(node, &schema::LEVELS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_mistake_is_reported_with_its_line_and_without_a_secret() {
        for (text, line, expected) in [
            ("# nothing", 1, "empty"),
            ("topics:\n  a:\u{a0}b\n  c: d", 3, "line 2 has a no-break space"),
            ("acls:", 1, "an empty one is []"),
            ("topics: {}\n---\nacls: []", 3, "second document"),
            ("topics:\n  a:\n  a:", 3, "duplicate key `a`"),
            ("topics:\n  a:\n    partitons: 1", 3, "did you mean `partitions`"),
            (
                "topics:\n  a:\n    configs:\n      retention.sm: 1",
                4,
                "did you mean `retention.ms`",
            ),
            ("topics:\n  a: {configs: {odeon.mirror.state: promoted}}", 2, "Odeon manages"),
            ("users:\n  a: {password: hunter2}", 2, "must be a reference"),
            ("users:\n  a: {password:hunter2}", 2, "unknown key"),
            (
                "connectors:\n  a: {config: {connector.class: C, db.password: hunter2}}",
                2,
                "must be a reference",
            ),
            (
                "connectors:\n  a: {config: {connector.class: C, AWS_SECRET_ACCESS_KEY: hunter2}}",
                2,
                "must be a reference",
            ),
            ("acls:\n- {principal: a, deny: read, resource: 'topic:a*'}", 2, "matches nothing"),
            ("quotas:\n- {user: a}\n- {user: a}", 3, "same entity"),
        ] {
            let errors = parse(text, Path::new("")).err().unwrap();
            assert!(
                errors[0].line == line && errors[0].message.contains(expected),
                "{text}: {errors:?}"
            );
            assert!(!errors[0].message.contains("hunter2"), "{errors:?}");
        }
    }

    #[test]
    fn a_mapping_overrides_the_keys_that_it_merges() {
        let text =
            "topics:\n  a: &a {partitions: 2, replication_factor: 3}\n  b: {partitions: 5, <<: *a}";
        let state = parse(text, Path::new("")).unwrap();
        assert_eq!((state.topics["b"].partitions, state.topics["b"].factor), (Some(5), Some(3)));
    }
}
