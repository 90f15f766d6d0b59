//! Prepares a node's SASL listeners and a new cluster's first users, before anything else is opened.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use odeon_client::https::is_loopback;
use odeon_gateway::login::{KeySource, ListenerSasl, LoginConfig, PasswordCheck};
use odeon_kernel::Blocking;
use odeon_kernel::rng::unpredictable;
use odeon_metadata::MetadataImage;
use odeon_model::config::{BrokerConfig, ConfigError, Listener};
use odeon_sasl::jaas::{self, JaasFile};
use odeon_schema::metadata::UserScramCredentialRecord;
use odeon_security::sasl::delegation::DelegationSettings;
use odeon_security::sasl::settings::{Sources, check_classes};
use odeon_security::sasl::{Mechanism, SaslSettings, first_users};

use crate::node::NodeError;

mod fetch;
#[cfg(feature = "gssapi")]
mod kerberos;
mod refresher;

pub(in crate::node) use refresher::KeySetRefresher;

const JAAS_FILE: &str = "odeon.sasl.jaas.file";
/// The setting behind `--add-scram`.
pub const FIRST_USERS: &str = "odeon.sasl.add.scram";

/// What a node needs for logins.
#[derive(Debug)]
pub(in crate::node) struct Prepared {
    pub(in crate::node) logins: LoginConfig,
    /// The credentials that this node writes if it becomes the first controller of a new cluster.
    pub(in crate::node) first_users: Vec<UserScramCredentialRecord>,
    /// One for each listener that has a key set.
    pub(in crate::node) refreshers: Vec<KeySetRefresher>,
}

/// Reads and checks all SASL settings, and fetches the key sets.
pub(in crate::node) async fn prepare(
    config: &BrokerConfig,
    password_check: Option<PasswordCheck>,
    blocking: Blocking,
) -> Result<Prepared, NodeError> {
    let listeners = config.network.listeners.iter();
    let has_work = listeners.clone().any(|one| one.protocol.uses_sasl())
        || text(config, FIRST_USERS).is_some();
    let config = config.clone();
    let read = move || read(&config, password_check.as_ref());
    let prepared = if has_work { blocking.run(read).await } else { read() };
    let prepared = prepared.map_err(|error| NodeError::Unsupported(error.message))?;
    for refresher in prepared.refreshers.clone() {
        blocking.run(move || refresher.fetch_first()).await?;
    }
    Ok(prepared)
}

fn read(
    config: &BrokerConfig,
    password_check: Option<&PasswordCheck>,
) -> Result<Prepared, ConfigError> {
    let secured = config.network.listeners.iter().filter(|one| one.protocol.uses_sasl());
    let secured: Vec<&Listener> = secured.collect();
    let (mut listeners, mut refreshers) = (BTreeMap::new(), Vec::new());
    let mut file = JaasFile::new();
    if !secured.is_empty() {
        check_classes(&config.properties)?;
        warn_of_unprefixed_jaas(config, &secured);
        file = jaas_file(config)?;
    }
    for listener in secured {
        let sources = Sources {
            properties: &config.properties,
            listener: &listener.name,
            jaas_file: &file,
            has_password_check: password_check.is_some(),
            has_gssapi: cfg!(feature = "gssapi"),
        };
        let settings = SaslSettings::read(sources)?;
        warn_of_weak_settings(listener, &settings);
        let issuer = settings.tokens.as_ref().and_then(|rules| rules.issuer.clone());
        let endpoint =
            issuer.as_ref().map(|issuer| fetch::Endpoint::new(issuer, sources)).transpose()?;
        #[cfg(not(feature = "gssapi"))]
        let kerberos = None;
        #[cfg(feature = "gssapi")]
        let kerberos = (settings.kerberos.as_ref().map(kerberos::acceptor).transpose()).map_err(
            |problem| {
                let message = format!("GSSAPI on listener {}: {problem}", listener.name);
                ConfigError::new("sasl.jaas.config", message)
            },
        )?;
        let sasl = Arc::new(ListenerSasl {
            kerberos,
            name: listener.name.as_str().into(),
            settings,
            keys: KeySource::new(Default::default()),
            password_check: password_check.cloned(),
        });
        let refresher = endpoint.zip(issuer);
        refreshers.extend(
            refresher
                .map(|(endpoint, issuer)| KeySetRefresher::new(sasl.clone(), endpoint, issuer)),
        );
        listeners.insert(listener.name.clone(), sasl);
    }
    if password_check.is_some() && !listeners.values().any(|one| one.settings.has(Mechanism::Plain))
    {
        let message =
            "sasl.enabled.mechanisms: a password check is set, but no SASL listener enables PLAIN";
        return Err(ConfigError::new("sasl.enabled.mechanisms", message));
    }
    let max_pending = config.layers().value("odeon.connections.max.unauthenticated");
    let max_pending = max_pending.and_then(|value| usize::try_from(value.as_i64()?).ok());
    let first_users =
        first_users::parse(text(config, FIRST_USERS).unwrap_or_default(), unpredictable);
    Ok(Prepared {
        logins: LoginConfig {
            listeners,
            delegation: DelegationSettings::read(&config.properties),
            max_pending: max_pending.unwrap_or(usize::MAX),
        },
        first_users: first_users.map_err(|error| {
            ConfigError::new(FIRST_USERS, format!("--add-scram ({FIRST_USERS}): {error}"))
        })?,
        refreshers,
    })
}

/// Reads the JAAS file that `odeon.sasl.jaas.file` names. Without that key, the result has no sections.
pub(in crate::node) fn jaas_file(config: &BrokerConfig) -> Result<JaasFile, ConfigError> {
    let Some(path) = text(config, JAAS_FILE) else {
        return Ok(JaasFile::new());
    };
    let invalid = |problem: &dyn std::fmt::Display| {
        ConfigError::new(JAAS_FILE, format!("{JAAS_FILE}={path}: {problem}"))
    };
    let bytes =
        fetch::read_file(Path::new(path), jaas::MAX_BYTES).map_err(|error| invalid(&error))?;
    let (contents, _, is_malformed) = encoding_rs::UTF_8.decode(&bytes);
    if is_malformed {
        return Err(invalid(&"the file is not valid UTF-8"));
    }
    jaas::parse_file(&contents).map_err(|error| invalid(&error))
}

/// Reports what became of `--add-scram`, once the node has the cluster's metadata.
pub(in crate::node) fn report_first_users(
    first_users: &[UserScramCredentialRecord],
    image: &MetadataImage,
) {
    for record in first_users {
        let user = &record.name;
        match image.scram_credential(record.mechanism, user) {
            Some(stored) if **stored == *record => {
                tracing::info!(?user, "the SCRAM user of --add-scram is in place")
            }
            Some(_) => {
                tracing::info!(?user, "--add-scram is ignored: the cluster already has this user")
            }
            None => tracing::warn!(
                ?user,
                "--add-scram is ignored: it applies only when a cluster is created; use `odeon user add`"
            ),
        }
    }
}

fn text<'a>(config: &'a BrokerConfig, key: &str) -> Option<&'a str> {
    let value = config.properties.get(key)?.trim();
    (!value.is_empty()).then_some(value)
}

fn warn_of_unprefixed_jaas(config: &BrokerConfig, listeners: &[&Listener]) {
    let own = listeners
        .iter()
        .map(|one| format!("listener.name.{}.sasl.jaas.config", one.name.to_lowercase()));
    for key in own.chain(["sasl.jaas.config".to_owned()]).filter(|key| text(config, key).is_some())
    {
        tracing::warn!(
            "{key} is ignored, as in Kafka: a listener reads only listener.name.LISTENER.MECHANISM.sasl.jaas.config"
        );
    }
}

fn warn_of_weak_settings(listener: &Listener, settings: &SaslSettings) {
    let name = &listener.name;
    if settings.tokens.as_ref().is_some_and(|rules| rules.issuer.is_none()) {
        tracing::warn!(
            listener = name,
            "odeon.sasl.oauthbearer.allow.unsigned is on: any client can log in as any user"
        );
    }
    let sends_secrets = settings.has(Mechanism::Plain) || settings.has(Mechanism::OAuthBearer);
    if sends_secrets && !listener.protocol.uses_tls() && !is_loopback(&listener.host) {
        tracing::warn!(
            listener = name,
            "PLAIN passwords and bearer tokens cross the network unencrypted; use SASL_SSL"
        );
    }
}
