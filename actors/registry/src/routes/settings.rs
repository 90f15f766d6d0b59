//! Configs and modes. A subject inherits each key from its context, and a context from the global scope.

use serde_json::{Value, json};

use super::{Call, reject};
use crate::message::{Result, Right};
use crate::record::{IDS_SUBJECT, Kind, Object, is_set};
use crate::subject::{self, GLOBAL};

pub(super) const LEVEL: &str = "compatibilityLevel";
pub(super) const LEVELS: [&str; 7] = [
    "NONE",
    "BACKWARD",
    "FORWARD",
    "FULL",
    "BACKWARD_TRANSITIVE",
    "FORWARD_TRANSITIVE",
    "FULL_TRANSITIVE",
];
pub(super) const VALIDATE: &str = "validateNewSchemas";
/// The supported configs besides the level.
const FLAGS: [&str; 2] = ["normalize", VALIDATE];
const OVERRIDE: &str = "READONLY_OVERRIDE";
const MODES: [&str; 4] = ["READWRITE", "READONLY", OVERRIDE, "IMPORT"];

fn one_of(value: &Value, names: &[&'static str], code: u16, what: &str) -> Result<&'static str> {
    match names
        .iter()
        .find(|name| value.as_str().is_some_and(|text| text.eq_ignore_ascii_case(name)))
    {
        Some(name) => Ok(name),
        None => reject(code, format!("Invalid {what}. Valid values are {}", names.join(", "))),
    }
}

impl Call<'_> {
    pub(super) fn effective(&self, kind: Kind, scope: &str) -> Value {
        let mut merged = match kind {
            Kind::Mode => json!({"mode": "READWRITE"}),
            _ => json!({LEVEL: "BACKWARD"}),
        };
        let layers =
            [GLOBAL, subject::context(scope), scope].map(|scope| self.state.setting(kind, scope));
        for (name, value) in layers.into_iter().flatten().flatten() {
            if merged[name] != OVERRIDE {
                merged[name] = value.clone();
            }
        }
        merged
    }

    pub(super) fn mode(&self, scope: &str) -> Value {
        self.effective(Kind::Mode, scope)["mode"].take()
    }

    pub(super) fn check_writable(&self, scope: &str) -> Result<()> {
        match self.mode(scope).as_str() {
            Some("READWRITE" | "IMPORT") => Ok(()),
            _ => reject(42205, format!("Subject {scope} is in read-only mode")),
        }
    }

    /// Rejects a config that another registry stored, and that a decision about compatibility would ignore.
    pub(super) fn check_config(&self, subject: &str) -> Result<()> {
        let config = self.effective(Kind::Config, subject);
        let mut fields = config.as_object().into_iter().flatten();
        match fields.find(|(name, value)| {
            *name != LEVEL && !FLAGS.contains(&name.as_str()) && is_set(value)
        }) {
            Some((name, _)) => reject(
                42205,
                format!("The stored config {name} is not supported; delete the config"),
            ),
            None => Ok(()),
        }
    }

    pub(super) fn route_setting(&mut self, method: &str, kind: Kind, scope: &str) -> Result {
        self.require(if method == "GET" { Right::Describe } else { Right::AlterConfigs }, scope)?;
        let own = self.state.setting(kind, scope).filter(|_| scope != IDS_SUBJECT);
        let exists = own.is_some()
            || scope.is_empty()
            || scope == GLOBAL
            || self.context.as_deref() == Some(scope);
        if method != "GET" && kind == Kind::Config {
            self.check_writable(scope)?;
        }
        if method == "PUT" && own.is_none() {
            self.check_new(scope, 0)?;
        }
        let missing =
            |what| format!("Subject '{scope}' does not have subject-level {what} configured");
        match (method, kind) {
            ("GET", _) if exists || self.flag("defaultToGlobal") => {
                Ok(self.effective(kind, scope).into())
            }
            ("GET", Kind::Mode) => reject(40409, missing("mode")),
            ("GET", _) => reject(40408, missing("compatibility")),
            ("PUT", Kind::Mode) => self.set_mode(scope),
            ("PUT", _) => self.set_config(scope, own.cloned().unwrap_or_default()),
            ("DELETE", _) if exists => {
                self.erase(kind, scope, 0);
                Ok(self.effective(kind, scope).into())
            }
            ("DELETE", _) => reject(40401, format!("Subject '{scope}' not found.")),
            _ => reject(405, "HTTP 405 Method Not Allowed"),
        }
    }

    fn set_config(&mut self, scope: &str, mut config: Object) -> Result {
        for (name, value) in self.body::<Object>()? {
            match &*name {
                "compatibility" | LEVEL if !value.is_null() => {
                    config.insert(
                        LEVEL.to_owned(),
                        one_of(&value, &LEVELS, 42203, "compatibility level")?.into(),
                    );
                }
                flag if FLAGS.contains(&flag) && value.is_boolean() => {
                    drop(config.insert(name, value))
                }
                // Clients send null for the configs that they do not change.
                _ if value.is_null() => {}
                // A config that is off is not stored. One that another registry stored is turned off.
                _ if !is_set(&value) => drop(config.remove(&name)),
                _ => {
                    let supported =
                        "only compatibility and the booleans normalize and validateNewSchemas are";
                    return reject(
                        42205,
                        format!("The config {name} is not supported: {supported}"),
                    );
                }
            }
        }
        self.write(Kind::Config, scope, 0, config.clone().into());
        if let Some(level) = config.remove(LEVEL) {
            config.insert("compatibility".to_owned(), level);
        }
        Ok(Value::from(config).into())
    }

    fn set_mode(&mut self, scope: &str) -> Result {
        let mode = one_of(&self.body::<Value>()?["mode"], &MODES, 42204, "mode")?;
        if mode == "IMPORT" {
            self.require(Right::AlterConfigs, "")?;
            if self.mode(scope) != mode
                && !self.flag("force")
                && self.state.in_scope(scope).any(|one| !one.deleted)
            {
                return reject(
                    42205,
                    "Cannot import since found existing subjects; use force=true",
                );
            }
        }
        self.write(Kind::Mode, scope, 0, json!({"mode": mode}));
        Ok(json!({"mode": mode}).into())
    }
}
