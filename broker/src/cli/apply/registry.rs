//! The requests to a schema registry.

use std::collections::BTreeMap;

use odeon_formats::Schema;
use odeon_formats::client::{RegistryClient, RegistryError, escape};
use serde_json::{Value, json};

use super::state::{Subject, Version, context};
use crate::cli::Failure;
use crate::cli::connector::show::{items, text};

/// This many of the largest schemas fit into one response.
const PAGE: usize = 32;

type Subjects = BTreeMap<String, Subject>;

fn send(
    client: &RegistryClient,
    method: &str,
    route: &str,
    body: &Value,
) -> Result<Value, RegistryError> {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    client.request(method, route, body.as_bytes())
}

/// Null if the registry reports that there is no such thing.
fn find(
    client: &RegistryClient,
    method: &str,
    route: &str,
    body: &Value,
) -> Result<Value, RegistryError> {
    match send(client, method, route, body) {
        Err(RegistryError::Rejected(_)) => Ok(Value::Null),
        result => result,
    }
}

fn route(resource: &str, subject: &str) -> String {
    if subject.is_empty() {
        format!("/{resource}")
    } else {
        format!("/{resource}/{}", escape(subject))
    }
}

/// Reads all schemas, and the settings of the `declared` subjects or else of all. Also returns what an export lacks.
pub(super) fn read(
    client: &RegistryClient,
    declared: Option<&Subjects>,
) -> Result<(Subjects, Vec<String>), Failure> {
    let (mut subjects, mut notes) =
        (Subjects::from([(String::new(), Subject::default())]), Vec::new());
    for offset in (0..usize::MAX).step_by(PAGE) {
        let route = format!("/schemas?subjectPrefix=:*:&deleted=true&offset={offset}&limit={PAGE}");
        let page: Vec<Value> = client.request("GET", &route, &[])?;
        for item in &page {
            let parsed =
                item["subject"].as_str().zip(serde_json::from_value::<Version>(item.clone()).ok());
            let (name, version) =
                parsed.ok_or_else(|| Failure::new("the registry's list of schemas is invalid"))?;
            if !item["ruleSet"].is_null() {
                notes.push(format!(
                    "subject {name}: the rule set of version {} is left out",
                    item["version"]
                ));
            }
            subjects.entry(context(name).to_owned()).or_default();
            subjects.entry(name.to_owned()).or_default().versions.push(version);
        }
        if page.len() != PAGE {
            break;
        }
    }
    for name in Vec::from_iter(declared.unwrap_or(&subjects).keys().cloned()) {
        let subject = subjects.entry(name.clone()).or_default();
        subject.versions.sort_by_key(|one| one.version);
        let config = find(client, "GET", &route("config", &name), &Value::Null)?;
        subject.compatibility = config["compatibilityLevel"].as_str().map(str::to_owned);
        subject.mode = find(client, "GET", &route("mode", &name), &Value::Null)?["mode"]
            .as_str()
            .map(str::to_owned);
        let keys = config.as_object().into_iter().flatten().map(|(key, _)| key.as_str());
        let mode = subject.mode.as_ref().filter(|mode| *mode != "READWRITE").map(|_| "mode");
        for key in keys.filter(|key| *key != "compatibilityLevel").chain(mode) {
            notes.push(format!(
                "`{key}` of {} is left out",
                if name.is_empty() { "the registry" } else { &name }
            ));
        }
        for (index, schema) in declared.into_iter().flat_map(|all| &all[&name].versions).enumerate()
        {
            let number = look_up(client, &name, subject, schema)?;
            subject.matches.extend(number.map(|number| (index, number)));
        }
    }
    Ok((subjects, notes))
}

/// The number of the live version that equals a schema. The registry decides, because it normalizes the text.
fn look_up(
    client: &RegistryClient,
    name: &str,
    subject: &Subject,
    schema: &Version,
) -> Result<Option<i32>, Failure> {
    if subject.versions.is_empty() {
        return Ok(None);
    }
    if subject.versions.contains(schema) {
        return Ok(schema.version);
    }
    let body = json!(Version { version: None, id: None, ..schema.clone() });
    let found = find(client, "POST", &route("subjects", name), &body)?;
    Ok(found["version"].as_i64().and_then(|number| number.try_into().ok()))
}

/// Fails if the subject is read-only, which an import would override, or the schema is invalid. Returns the reasons
/// for which it is incompatible with the registered versions.
pub(super) fn check(
    client: &RegistryClient,
    subject: &str,
    schema: Option<&Version>,
) -> Result<Option<String>, Failure> {
    let mode = find(
        client,
        "GET",
        &format!("{}?defaultToGlobal=true", route("mode", subject)),
        &Value::Null,
    )?;
    if text(&mode["mode"]).starts_with("READONLY") {
        return Err(Failure::new("the subject is in read-only mode"));
    }
    let Some(schema) = schema else { return Ok(None) };
    let route = format!("/compatibility{}/versions?verbose=true", route("subjects", subject));
    let found = send(client, "POST", &route, &json!(schema))?;
    Ok((found["is_compatible"] != true)
        .then(|| items(&found["messages"]).map(text).collect::<Vec<_>>().join("; ")))
}

/// Fails if two new versions in a row are incompatible, which the registry can tell only once it has the first.
pub(super) fn check_pair(
    client: &RegistryClient,
    subject: &str,
    level: Option<String>,
    pair: &[Version; 2],
) -> Result<(), Failure> {
    // References and metadata need the registry.
    let parse = |one: &Version| {
        Schema::parse(one.schema_type, &one.schema, &[], false)
            .ok()
            .filter(|_| one.references.is_empty() && one.metadata.is_none())
    };
    let Some((old, new)) = parse(&pair[0]).zip(parse(&pair[1])) else { return Ok(()) };
    let route = format!("{}?defaultToGlobal=true", route("config", subject));
    let config = find(client, "GET", &route, &Value::Null)?;
    let level = level.unwrap_or_else(|| text(&config["compatibilityLevel"]));
    for (direction, reader, writer) in [("BACKWARD", &new, &old), ("FORWARD", &old, &new)] {
        if (level.starts_with(direction) || level.starts_with("FULL"))
            && let Ok(reasons) = reader.incompatibilities(writer)
            && !reasons.is_empty()
        {
            return Err(Failure::new(format!("incompatible: {}", reasons.join("; "))));
        }
    }
    Ok(())
}

/// Sets a subject's `config` or `mode`, or deletes it if `value` is null.
pub(super) fn set(
    client: &RegistryClient,
    resource: &str,
    subject: &str,
    value: &Value,
) -> Result<(), Failure> {
    let route = format!("{}?force=true", route(resource, subject));
    if value.is_null() {
        // Another run may have deleted it.
        find(client, "DELETE", &route, value)?;
    } else {
        send(client, "PUT", &route, value)?;
    }
    Ok(())
}

/// A schema with an id is imported, for which its subject briefly has the mode `IMPORT`.
pub(super) fn register(
    client: &RegistryClient,
    subject: &str,
    schema: &Version,
) -> Result<(), Failure> {
    let post = || {
        send(client, "POST", &format!("{}/versions", route("subjects", subject)), &json!(schema))
    };
    if schema.id.is_none() {
        return post().map(drop).map_err(Failure::from);
    }
    let mode = find(client, "GET", &route("mode", subject), &Value::Null)?;
    set(client, "mode", subject, &json!({"mode": "IMPORT"}))?;
    let imported = post();
    // A killed run's last request may have set the mode after this run was planned.
    let restored =
        set(client, "mode", subject, if mode["mode"] == "IMPORT" { &Value::Null } else { &mode });
    imported.map_err(Failure::from).and(restored)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use odeon_formats::client::Transport;

    use super::*;

    #[derive(Debug)]
    struct EmptyRegistry;

    impl Transport for EmptyRegistry {
        fn request(&self, _: &str, _: &str, _: &[u8]) -> Result<(u16, Vec<u8>), String> {
            Ok((404, br#"{"error_code": 40401, "message": "not found"}"#.to_vec()))
        }
    }

    #[test]
    fn deleting_a_mode_that_another_run_deleted_succeeds() {
        let client = RegistryClient::new(Arc::new(EmptyRegistry));
        assert!(set(&client, "mode", "s", &Value::Null).is_ok());
        assert!(set(&client, "mode", "s", &json!({"mode": "IMPORT"})).is_err());
    }
}
