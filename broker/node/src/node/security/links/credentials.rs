//! What makes a peer a node of the cluster.
//!
//! | Configuration | A peer counts as a node if it |
//! |---|---|
//! | `odeon.cluster.secret` | proves that secret, or `odeon.cluster.secret.previous` |
//! | no secret, PLAIN between nodes | proves the password of a user in `super.users` |
//! | no secret, TLS | presents a trusted certificate whose principal is in `super.users` |
//! | no secret, nothing secured, only loopback addresses | connects |
//!
//! A trusted certificate alone is never enough, because clients have those too. SCRAM users and ACLs are no option,
//! because they cannot be read before there is a quorum.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use odeon_gateway::tls::ListenerTls;
use odeon_kernel::SharedDisk;
use odeon_mesh::{Keys, Secret};
use odeon_model::config::{BrokerConfig, SecurityInUse, SecurityProtocol};
use odeon_security::sasl::Mechanism;
use odeon_security::sasl::settings::Sources;
use odeon_tls::ClientAuth;

pub(in crate::node) const SECRET: &str = "odeon.cluster.secret";
pub(in crate::node) const SECRET_FILE: &str = "odeon.cluster.secret.file";
const PREVIOUS: &str = "odeon.cluster.secret.previous";

/// The credentials of the links to one listener.
#[derive(Debug, Clone, Default)]
pub(super) struct Credentials {
    keys: Keys,
    /// The principals whose certificates make a node. Empty if certificates do not count.
    nodes: BTreeSet<String>,
}

impl Credentials {
    pub(super) fn wants_certificate(&self) -> bool {
        !self.nodes.is_empty()
    }

    /// Returns the keys for a peer whose certificate has this principal.
    pub(super) fn keys(&self, principal: Option<&str>) -> io::Result<Keys> {
        let mut keys = self.keys.clone();
        if principal.is_some_and(|principal| self.nodes.contains(principal)) {
            // TLS has authenticated the peer, so the proof needs no secret.
            keys.secrets.push(Secret::new(b""));
        }
        if keys.secrets.is_empty() && keys.login.is_none() {
            let cause = match principal {
                Some(principal) => {
                    format!("the peer is not a node: {principal} is not in super.users")
                }
                None => {
                    "the peer is not a node: it presented no certificate that maps to a principal"
                        .to_owned()
                }
            };
            return Err(io::Error::new(io::ErrorKind::InvalidData, cause));
        }
        Ok(keys)
    }
}

/// The settings that decide the credentials.
pub(super) struct Rules<'a> {
    config: &'a BrokerConfig,
    /// Oldest first.
    secrets: Vec<Secret>,
    /// Whether nodes without a secret are accepted: none is set, or the previous one is empty.
    allows_no_secret: bool,
    /// Whether every listener is bound to a loopback address.
    is_local: bool,
    /// Whether any listener uses TLS or SASL, or ACLs apply.
    pub(super) is_secured: bool,
}

impl<'a> Rules<'a> {
    pub(super) fn read(
        config: &'a BrokerConfig,
        disk: &SharedDisk,
        is_local: bool,
    ) -> Result<Self, String> {
        let (current, previous) = (secret(config, disk, SECRET)?, secret(config, disk, PREVIOUS)?);
        if current.is_none() && previous.is_some() {
            return Err(format!("{PREVIOUS} is set, but {SECRET} is not"));
        }
        let allows_no_secret = current.is_none() || previous.as_deref() == Some("");
        let mut secrets = Vec::new();
        for (key, text) in [(PREVIOUS, previous.filter(|text| !text.is_empty())), (SECRET, current)]
        {
            let Some(text) = text else { continue };
            let (length, min) = (text.len(), Secret::MIN_BYTES);
            if length < min {
                return Err(format!(
                    "{key} is {length} bytes long; it must be at least {min} bytes"
                ));
            }
            secrets.push(Secret::new(text.as_bytes()));
        }
        let network = &config.network;
        let names = network.listeners.iter().map(|listener| &listener.name);
        let mut names = names.chain(network.controller_listener_names.first());
        let is_secured = names.any(|name| protocol(config, name) != SecurityProtocol::Plaintext)
            || !text(config, "authorizer.class.name").is_empty();
        Ok(Self { config, secrets, allows_no_secret, is_local, is_secured })
    }

    /// Returns the credentials of the links to `listener`, whose own stores are `tls`.
    pub(super) fn credentials(
        &self,
        listener: &str,
        is_controller_listener: bool,
        tls: Option<&ListenerTls>,
    ) -> Result<Credentials, String> {
        let mut credentials = Credentials::default();
        if self.allows_no_secret {
            credentials =
                self.without_secret(listener, is_controller_listener, tls).map_err(|need| {
                    match self.secrets.is_empty() {
                        true => format!(
                            "{need}; generate one with `openssl rand -hex 32`, and give it to every node (in a \
                             container, as KAFKA_ODEON_CLUSTER_SECRET)"
                        ),
                        false => format!("{PREVIOUS} is empty, but {need}"),
                    }
                })?;
        }
        credentials.keys.secrets.extend(self.secrets.iter().cloned());
        Ok(credentials)
    }

    fn without_secret(
        &self,
        listener: &str,
        is_controller_listener: bool,
        tls: Option<&ListenerTls>,
    ) -> Result<Credentials, String> {
        let need = format!(
            "need a shared {SECRET} (or {SECRET_FILE}) of at least {} bytes",
            Secret::MIN_BYTES
        );
        if !self.is_secured {
            let open = Credentials { keys: Keys::of(Secret::new(b"")), ..Credentials::default() };
            let error = || format!("cluster nodes that listen on a non-loopback address {need}");
            return self.is_local.then_some(open).ok_or_else(error);
        }
        let super_users = text(self.config, "super.users").split(';').map(str::trim);
        let super_users: BTreeSet<String> =
            super_users.filter(|user| !user.is_empty()).map(str::to_owned).collect();
        let by_certificate =
            || tls.map(|tls| by_certificate(tls, protocol(self.config, listener), &super_users));
        let found = match protocol(self.config, listener).uses_sasl() {
            true => self
                .by_login(listener, is_controller_listener, &super_users)
                .or_else(|cause| by_certificate().and_then(Result::ok).ok_or(cause)),
            false => by_certificate().unwrap_or(Err("it is PLAINTEXT".to_owned())),
        };
        found.map_err(|cause| {
            format!("listener {listener} cannot tell nodes from clients ({cause}), so the nodes of this secured \
                 cluster {need}")
        })
    }

    /// The password is the key of the handshake's proofs. It is never sent.
    fn by_login(
        &self,
        listener: &str,
        is_controller_listener: bool,
        super_users: &BTreeSet<String>,
    ) -> Result<Credentials, String> {
        let key = match is_controller_listener {
            true => "sasl.mechanism.controller.protocol",
            false => "sasl.mechanism.inter.broker.protocol",
        };
        if text(self.config, key) != "PLAIN" {
            return Err(format!("{key} is not PLAIN"));
        }
        let sources = Sources {
            properties: &self.config.properties,
            listener,
            jaas_file: &crate::node::sasl::jaas_file(self.config).map_err(|error| error.message)?,
            has_password_check: false,
            has_gssapi: false,
        };
        let modules = sources.modules(Mechanism::Plain).map_err(|error| error.message)?;
        let plain = modules.iter().filter(|module| module.class == odeon_sasl::jaas::PLAIN_MODULE);
        let options = || {
            plain.clone().flat_map(|module| &module.options).filter(|(_, value)| !value.is_empty())
        };
        let option = |name: &str| options().find(|(key, _)| *key == name).map(|(_, value)| value);
        let (Some(user), Some(password)) = (option("username"), option("password")) else {
            return Err("its JAAS entry for PLAIN has no username and password".to_owned());
        };
        let is_super = |user: &str| super_users.contains(&format!("User:{user}"));
        if !is_super(user) {
            return Err(format!("User:{user} is not in super.users"));
        }
        let users = options().filter_map(|(key, password)| {
            let user = key.strip_prefix("user_").filter(|user| is_super(user))?;
            Some((user.to_owned(), Secret::new(password.as_bytes())))
        });
        let keys = Keys {
            login: Some((user.clone(), Secret::new(password.as_bytes()))),
            users: Arc::new(users.collect::<BTreeMap<_, _>>()),
            ..Keys::default()
        };
        Ok(Credentials { keys, ..Credentials::default() })
    }
}

fn by_certificate(
    tls: &ListenerTls,
    protocol: SecurityProtocol,
    super_users: &BTreeSet<String>,
) -> Result<Credentials, String> {
    let context = &tls.current().context;
    if protocol.uses_sasl() && context.client_auth() == ClientAuth::None {
        return Err("it does not ask for certificates".to_owned());
    }
    let (Some(store), Some(_)) = (context.key_store(), context.trust_store()) else {
        return Err("it lacks a key store or a trust store".to_owned());
    };
    match context.principal(store.certificate()) {
        Some(principal) if super_users.contains(&principal) => {
            Ok(Credentials { nodes: super_users.clone(), ..Credentials::default() })
        }
        Some(principal) => {
            Err(format!("its certificate's principal {principal} is not in super.users"))
        }
        None => Err("no mapping rule matches its certificate".to_owned()),
    }
}

fn text<'a>(config: &'a BrokerConfig, key: &str) -> &'a str {
    config.properties.get(key).map_or("", |value| value.trim())
}

pub(super) fn protocol(config: &BrokerConfig, listener: &str) -> SecurityProtocol {
    let protocol = SecurityInUse::of(config.layers()).protocol_of(listener);
    protocol.unwrap_or(SecurityProtocol::Plaintext)
}

/// Returns the value of `key`, or the contents of the file that `<key>.file` names.
fn secret(config: &BrokerConfig, disk: &SharedDisk, key: &str) -> Result<Option<String>, String> {
    match (config.properties.get(key), config.properties.get(&format!("{key}.file"))) {
        (Some(_), Some(_)) => Err(format!("only one of {key} and {key}.file may be set")),
        (text, None) => Ok(text.cloned()),
        (None, Some(file)) => {
            let bytes = disk
                .read(file.as_ref())
                .map_err(|error| format!("{key}.file: cannot read {file}: {error}"))?;
            let text = String::from_utf8_lossy(&bytes);
            match text.trim_end_matches(['\r', '\n']) {
                "" => Err(format!("{key}.file: {file} is empty")),
                text => Ok(Some(text.to_owned())),
            }
        }
    }
}
