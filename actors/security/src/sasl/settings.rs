//! A listener's SASL settings, from the node's properties and its JAAS file.
//!
//! A key is looked up as `listener.name.LISTENER.MECHANISM.KEY`, then as `listener.name.LISTENER.KEY`, then as `KEY`.
//! As in Kafka, `sasl.jaas.config` counts only in the first form.

use std::time::Duration;

use odeon_model::config::{ConfigError, ConfigMap, find_broker, without_listener_prefix};
use odeon_sasl::jaas::{
    self, JaasFile, LoginModule, OAUTHBEARER_MODULE, PLAIN_MODULE, SCRAM_MODULE,
};

use super::Mechanism;
use super::jwt::{Issuer, TokenRules};
use super::kerberos_names::NameRules;
use super::plain::PlainUsers;

const JAAS_CONFIG: &str = "sasl.jaas.config";
const KERBEROS_MODULE: &str = "com.sun.security.auth.module.Krb5LoginModule";
const ALLOW_UNSIGNED: &str = "odeon.sasl.oauthbearer.allow.unsigned";
const KEY_SET_URL: &str = "sasl.oauthbearer.jwks.endpoint.url";

/// For each key that names a Java class, the classes in `org.apache.kafka.common.security` whose work is built in.
const BUILT_IN: [(&str, &[&str]); 7] = [
    ("principal.builder.class", &["authenticator.DefaultKafkaPrincipalBuilder"]),
    ("sasl.client.callback.handler.class", &["authenticator.SaslClientCallbackHandler"]),
    (
        "sasl.login.callback.handler.class",
        &[
            "oauthbearer.OAuthBearerLoginCallbackHandler",
            "oauthbearer.secured.OAuthBearerLoginCallbackHandler",
            "oauthbearer.internals.unsecured.OAuthBearerUnsecuredLoginCallbackHandler",
        ],
    ),
    ("sasl.login.class", &["authenticator.DefaultLogin"]),
    (
        "sasl.oauthbearer.jwt.retriever.class",
        &[
            "oauthbearer.DefaultJwtRetriever",
            "oauthbearer.ClientCredentialsJwtRetriever",
            "oauthbearer.FileJwtRetriever",
            "oauthbearer.JwtBearerJwtRetriever",
        ],
    ),
    (
        "sasl.oauthbearer.jwt.validator.class",
        &["oauthbearer.DefaultJwtValidator", "oauthbearer.BrokerJwtValidator"],
    ),
    (
        "sasl.server.callback.handler.class",
        &[
            "plain.internals.PlainServerCallbackHandler",
            "scram.internals.ScramServerCallbackHandler",
            "oauthbearer.OAuthBearerValidatorCallbackHandler",
            "oauthbearer.secured.OAuthBearerValidatorCallbackHandler",
            "oauthbearer.internals.unsecured.OAuthBearerUnsecuredValidatorCallbackHandler",
        ],
    ),
];

/// The SASL settings of one listener.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct SaslSettings {
    /// The enabled mechanisms (`sasl.enabled.mechanisms`), each with its longest session
    /// (`connections.max.reauth.ms`), if it has one.
    pub mechanisms: Vec<(Mechanism, Option<Duration>)>,
    /// The users of PLAIN. Empty unless PLAIN is enabled.
    pub plain: PlainUsers,
    /// The rules for bearer tokens, if OAUTHBEARER is enabled.
    pub tokens: Option<TokenRules>,
    /// The listener's Kerberos settings, if GSSAPI is enabled.
    pub kerberos: Option<KerberosSettings>,
    /// The largest frame before the login (`sasl.server.max.receive.size`).
    pub max_frame_bytes: usize,
    /// The delay before a failure is reported (`connection.failed.authentication.delay.ms`).
    pub failure_delay: Duration,
}

/// The Kerberos settings of one listener.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct KerberosSettings {
    /// The listener's own principal, such as `kafka/host@REALM` (the JAAS option `principal`).
    pub principal: String,
    /// The file with that principal's keys (the JAAS option `keyTab`). Without it, the system's default applies.
    pub keytab: Option<String>,
    /// `sasl.kerberos.principal.to.local.rules`.
    pub names: NameRules,
}

/// The sources of a listener's settings.
#[derive(Clone, Copy)]
#[expect(missing_debug_implementations, reason = "the properties hold passwords")]
pub struct Sources<'a> {
    /// The node's own properties. Settings that were changed at run time never count.
    pub properties: &'a ConfigMap,
    /// The listener's name.
    pub listener: &'a str,
    /// The node's JAAS file; empty if it has none.
    pub jaas_file: &'a JaasFile,
    /// Whether the program that embeds the node checks passwords, so that PLAIN needs no JAAS text.
    pub has_password_check: bool,
    /// Whether this build has the Cargo feature `gssapi`.
    pub has_gssapi: bool,
}

impl SaslSettings {
    /// Reads the settings of a listener that uses SASL.
    ///
    /// # Errors
    /// A setting is invalid or missing, or cannot be honoured. The error names its key.
    pub fn read(sources: Sources<'_>) -> Result<Self, ConfigError> {
        sources.check_mechanism_prefixes()?;
        let mut settings = Self {
            mechanisms: Vec::new(),
            plain: PlainUsers::default(),
            tokens: None,
            kerberos: None,
            max_frame_bytes: usize::try_from(sources.number(None, "sasl.server.max.receive.size"))
                .unwrap_or(usize::MAX),
            failure_delay: Duration::from_millis(
                sources.number(None, "connection.failed.authentication.delay.ms"),
            ),
        };
        for mechanism in sources.mechanisms()? {
            let modules = sources.modules(mechanism)?;
            match mechanism {
                Mechanism::Plain => settings.plain = sources.plain_users(&modules)?,
                Mechanism::OAuthBearer => settings.tokens = Some(sources.token_rules(&modules)?),
                Mechanism::Gssapi => settings.kerberos = Some(sources.kerberos(&modules)?),
                Mechanism::Scram(_) => {}
            }
            let session_ms = sources.number(Some(mechanism), "connections.max.reauth.ms");
            let session = (session_ms > 0).then(|| Duration::from_millis(session_ms));
            settings.mechanisms.push((mechanism, session));
        }
        Ok(settings)
    }

    /// Returns whether a mechanism is enabled.
    pub fn has(&self, mechanism: Mechanism) -> bool {
        self.mechanisms.iter().any(|(one, _)| *one == mechanism)
    }

    /// Returns the longest session for a mechanism, or `None` if sessions do not end.
    pub fn max_session(&self, mechanism: Mechanism) -> Option<Duration> {
        self.mechanisms.iter().find(|(one, _)| *one == mechanism)?.1
    }
}

/// Checks that every SASL class that the properties name is one of Kafka's own.
///
/// # Errors
/// A key names another class.
pub fn check_classes(properties: &ConfigMap) -> Result<(), ConfigError> {
    for (key, value) in properties {
        let base = without_listener_prefix(key).unwrap_or(key);
        let Some((_, classes)) = BUILT_IN.iter().find(|(name, _)| *name == base) else {
            continue;
        };
        let class = value.trim();
        let own = class.strip_prefix("org.apache.kafka.common.security.");
        if !class.is_empty() && !own.is_some_and(|own| classes.contains(&own)) {
            let problem = format!(
                "Odeon cannot load the Java class {class}; only Kafka's own classes are built in"
            );
            return Err(invalid(key, &problem));
        }
    }
    Ok(())
}

fn invalid(key: &str, problem: &str) -> ConfigError {
    ConfigError::new(key, format!("{key}: {problem}"))
}

fn list(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|entry| !entry.is_empty())
}

impl Sources<'_> {
    fn prefix(&self, mechanism: Option<Mechanism>) -> String {
        let mechanism = mechanism.map_or_else(String::new, |one| format!("{}.", one.name()));
        format!("listener.name.{}.{mechanism}", self.listener).to_lowercase()
    }

    /// Returns the most specific form of `key` that is set and its value, or else `key` and its default.
    fn get(&self, mechanism: Option<Mechanism>, key: &str) -> (String, &str) {
        let forms = [self.prefix(mechanism), self.prefix(None), String::new()];
        let set = forms.into_iter().find_map(|prefix| {
            let (key, value) = self.properties.get_key_value(&(prefix + key))?;
            Some((key.clone(), value.trim()))
        });
        let default = || find_broker(key).and_then(|def| def.default_text());
        set.unwrap_or_else(|| (key.to_owned(), default().unwrap_or_default()))
    }

    /// The registry has validated the value as a number. A negative one counts as 0.
    fn number(&self, mechanism: Option<Mechanism>, key: &str) -> u64 {
        self.get(mechanism, key).1.parse().unwrap_or(0)
    }

    fn mechanisms(&self) -> Result<Vec<Mechanism>, ConfigError> {
        const CHOICES: &str = "choose from PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 and OAUTHBEARER";
        let (key, names) = self.get(None, "sasl.enabled.mechanisms");
        let listener = self.listener;
        let mut mechanisms = Vec::new();
        for name in list(names) {
            let mechanism = Mechanism::from_name(name).ok_or_else(|| {
                let problem = format!(
                    "listener {listener} enables {name}, which is not implemented; {CHOICES}"
                );
                invalid(&key, &problem)
            })?;
            if mechanism == Mechanism::Gssapi && !self.has_gssapi {
                let problem = format!(
                    "listener {listener} enables GSSAPI (Kerberos, Kafka's default), but this build lacks the Cargo \
                     feature `gssapi`; build Odeon with `--features gssapi`, or {CHOICES}"
                );
                return Err(invalid(&key, &problem));
            }
            if !mechanisms.contains(&mechanism) {
                mechanisms.push(mechanism);
            }
        }
        match mechanisms.is_empty() {
            true => {
                Err(invalid(&key, &format!("listener {listener} has no SASL mechanism; {CHOICES}")))
            }
            false => Ok(mechanisms),
        }
    }

    /// Rejects a key whose mechanism prefix is misspelt, since it would have no effect.
    fn check_mechanism_prefixes(&self) -> Result<(), ConfigError> {
        let prefix = self.prefix(None);
        for key in self.properties.keys() {
            let between = || key.strip_prefix(&prefix)?.strip_suffix(without_listener_prefix(key)?);
            let Some(name) = between().and_then(|name| name.strip_suffix('.')) else {
                continue;
            };
            let is_known = Mechanism::ALL.iter().any(|one| one.name().to_lowercase() == name);
            if !is_known {
                return Err(invalid(
                    key,
                    &format!("'{name}' is not a SASL mechanism in lower case"),
                ));
            }
        }
        Ok(())
    }

    /// Returns the login modules for a mechanism: those of its JAAS text, or else of a section of the JAAS file.
    ///
    /// # Errors
    /// The text is malformed, or names a login module that is not built in.
    pub fn modules(&self, mechanism: Mechanism) -> Result<Vec<LoginModule>, ConfigError> {
        let key = self.prefix(Some(mechanism)) + JAAS_CONFIG;
        let (place, modules) = match self.properties.get(&key) {
            Some(text) => {
                let modules = jaas::parse_modules(text);
                (key.clone(), modules.map_err(|error| invalid(&key, &error.to_string()))?)
            }
            None => {
                let own = format!("{}.KafkaServer", self.listener.to_lowercase());
                let mut sections = [own.as_str(), "KafkaServer"].into_iter();
                let Some((name, modules)) =
                    sections.find_map(|name| self.jaas_file.get_key_value(name))
                else {
                    return Ok(Vec::new());
                };
                let place = format!("section {name} of the JAAS file");
                let mut values = modules.iter().flat_map(|module| module.options.values());
                if values.any(|value| value.contains("${")) {
                    return Err(invalid(
                        &place,
                        "Java system properties (${...}) cannot be expanded",
                    ));
                }
                (place, modules.clone())
            }
        };
        let built_in = [PLAIN_MODULE, SCRAM_MODULE, OAUTHBEARER_MODULE, KERBEROS_MODULE];
        match modules.iter().find(|module| !built_in.contains(&&*module.class)) {
            None => Ok(modules),
            Some(other) => {
                let problem = format!("Odeon cannot load the login module {}", other.class);
                Err(invalid(&place, &problem))
            }
        }
    }

    fn plain_users(&self, modules: &[LoginModule]) -> Result<PlainUsers, ConfigError> {
        if self.has_password_check || modules.iter().any(|module| module.class == PLAIN_MODULE) {
            return Ok(PlainUsers::from_modules(modules));
        }
        let problem = format!(
            "listener {} enables PLAIN but has no users; set this key to `{PLAIN_MODULE} required \
             user_NAME=\"PASSWORD\";`, or name a JAAS file in odeon.sasl.jaas.file",
            self.listener
        );
        Err(invalid(&(self.prefix(Some(Mechanism::Plain)) + JAAS_CONFIG), &problem))
    }

    fn kerberos(&self, modules: &[LoginModule]) -> Result<KerberosSettings, ConfigError> {
        let module = modules.iter().find(|one| one.class == KERBEROS_MODULE);
        let option = |key| module?.option(key).filter(|value| !value.is_empty());
        let uses_keytab = option("useKeyTab").is_some_and(|one| one.eq_ignore_ascii_case("true"));
        let Some(principal) = option("principal").filter(|name| uses_keytab && *name != "*") else {
            let problem = format!(
                "listener {} enables GSSAPI, which requires a principal and its keytab; set this key to \
                 `{KERBEROS_MODULE} required useKeyTab=true keyTab=\"FILE\" principal=\"kafka/HOST@REALM\";`, or \
                 name a JAAS file in odeon.sasl.jaas.file",
                self.listener
            );
            let key = self.prefix(Some(Mechanism::Gssapi)) + JAAS_CONFIG;
            return Err(invalid(&key, &problem));
        };
        let (key, rules) =
            self.get(Some(Mechanism::Gssapi), "sasl.kerberos.principal.to.local.rules");
        Ok(KerberosSettings {
            principal: principal.to_owned(),
            keytab: option("keyTab").map(str::to_owned),
            names: NameRules::parse(rules).map_err(|problem| invalid(&key, &problem))?,
        })
    }

    fn token_rules(&self, modules: &[LoginModule]) -> Result<TokenRules, ConfigError> {
        let mechanism = Some(Mechanism::OAuthBearer);
        let get = |key| self.get(mechanism, key);
        let required = |key| match get(key) {
            (key, value) if list(value).next().is_none() => {
                let problem = format!(
                    "listener {} enables OAUTHBEARER, which requires this key",
                    self.listener
                );
                Err(invalid(&key, &problem))
            }
            (_, value) => Ok(value),
        };
        let (switch, allows_unsigned) = get(ALLOW_UNSIGNED);
        let issuer = if allows_unsigned.eq_ignore_ascii_case("true") {
            if !get(KEY_SET_URL).1.is_empty() {
                return Err(invalid(&switch, &format!("cannot be combined with {KEY_SET_URL}")));
            }
            let mut options = modules.iter().flat_map(|module| module.options.keys());
            if let Some(option) = options.find(|option| option.starts_with("unsecuredValidator")) {
                return Err(invalid(
                    JAAS_CONFIG,
                    &format!("the option {option} is not implemented"),
                ));
            }
            None
        } else {
            Some(Issuer {
                key_set_url: required(KEY_SET_URL)?.to_owned(),
                name: required("sasl.oauthbearer.expected.issuer")?.to_owned(),
                audiences: list(required("sasl.oauthbearer.expected.audience")?)
                    .map(str::to_owned)
                    .collect(),
                refresh_ms: self.number(mechanism, "sasl.oauthbearer.jwks.endpoint.refresh.ms"),
                retry_backoff_ms: self
                    .number(mechanism, "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms"),
                retry_backoff_max_ms: self
                    .number(mechanism, "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms"),
            })
        };
        let skew_s = self.number(mechanism, "sasl.oauthbearer.clock.skew.seconds");
        Ok(TokenRules {
            issuer,
            subject_claim: required("sasl.oauthbearer.sub.claim.name")?.to_owned(),
            clock_skew_ms: i64::try_from(skew_s.saturating_mul(1_000)).unwrap_or(0),
        })
    }
}
