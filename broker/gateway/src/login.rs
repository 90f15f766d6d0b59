//! Logins: SASL on a listener, and the bounds on connections that have not logged in yet.
//!
//! | module | contents |
//! |---|---|
//! | `pending` | the deadline and the limit for connections before their login |
//! | `session` | a connection's SASL requests, and re-authentication |
//! | `exchange` | the messages of one mechanism, and where their credentials come from |
//! | `verify` | checks of a password or a bearer token, also for callers other than SASL |
//! | `keys` | the key set that a listener's bearer tokens are checked against |
//! | `revocation` | the end of a login whose user or token is removed |
//! | `report` | counters and log lines |

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use odeon_kernel::{ByteBudget, SharedClock, watch};
use odeon_security::sasl::SaslSettings;
use odeon_security::sasl::delegation::DelegationSettings;
use odeon_security::sasl::gssapi::Acceptor;
pub use odeon_security::sasl::{Identity, LoginError};

mod exchange;
mod keys;
mod pending;
mod report;
mod revocation;
mod session;
mod verify;

pub use keys::KeySource;
pub use pending::PendingLogin;
pub(crate) use revocation::Revocation;
pub(crate) use session::{Screening, Session, log_in};

/// The frames of all connections that have not logged in share this budget, apart from that of other requests.
const BUDGET_BYTES: u64 = 32 << 20;

type CheckFn = dyn Fn(String, String) -> BoxFuture<'static, bool> + Send + Sync;

/// Checks a user's name and password on behalf of the program that embeds a node.
#[derive(Clone)]
pub struct PasswordCheck(pub Arc<CheckFn>);

impl fmt::Debug for PasswordCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PasswordCheck").finish_non_exhaustive()
    }
}

/// How clients log in on one listener.
#[derive(Debug)]
pub struct ListenerSasl {
    /// The listener's name.
    pub name: Arc<str>,
    /// Its mechanisms, PLAIN users and limits.
    pub settings: SaslSettings,
    /// The keys that sign its bearer tokens. Empty unless OAUTHBEARER is enabled.
    pub keys: KeySource,
    /// Its Kerberos keys, if GSSAPI is enabled.
    pub kerberos: Option<Box<dyn Acceptor>>,
    /// Checks the PLAIN passwords of users whom the JAAS text does not define.
    pub password_check: Option<PasswordCheck>,
}

/// A node's login settings.
#[derive(Debug, Clone)]
pub struct LoginConfig {
    /// The listeners that use SASL, by name.
    pub listeners: BTreeMap<String, Arc<ListenerSasl>>,
    /// The settings of delegation tokens, if they are enabled.
    pub delegation: Option<DelegationSettings>,
    /// The most connections that have not logged in (`odeon.connections.max.unauthenticated`).
    pub max_pending: usize,
}

/// The state that all logins of a node share.
#[derive(Debug)]
pub struct Logins {
    config: LoginConfig,
    pending: Arc<pending::Pending>,
    budget: ByteBudget,
    work: verify::Work,
    report: report::Report,
    /// Whether the metadata has every change that was made before the node started.
    is_caught_up: watch::Sender<bool>,
}

impl Logins {
    /// Creates the state of a node without connections.
    pub fn new(config: LoginConfig, clock: SharedClock) -> Self {
        Self {
            pending: Arc::new(pending::Pending::new(config.max_pending, clock)),
            config,
            budget: ByteBudget::new(BUDGET_BYTES),
            work: verify::Work::default(),
            report: report::Report::default(),
            is_caught_up: watch::Sender::new(false),
        }
    }

    /// Returns whether any listener uses SASL.
    pub fn uses_sasl(&self) -> bool {
        !self.config.listeners.is_empty()
    }

    /// Declares that the metadata has every change that was made before the node started. SCRAM logins wait for this,
    /// or for the registration of the node's broker, so that a user who was deleted in the meantime cannot log in.
    pub fn set_caught_up(&self) {
        self.is_caught_up.send_replace(true);
    }

    /// Returns a listener's SASL, or `None` if the listener uses none.
    pub fn listener(&self, name: &str) -> Option<Arc<ListenerSasl>> {
        self.config.listeners.get(name).cloned()
    }

    /// Returns the settings of delegation tokens, or `None` if they are disabled.
    pub fn delegation(&self) -> Option<&DelegationSettings> {
        self.config.delegation.as_ref()
    }

    /// Registers a new connection, which then has ten seconds for its TLS handshake and its login together.
    ///
    /// This never fails. At the limit, the oldest pending connection of the address that has the most is closed, so
    /// that one address cannot lock out the others.
    pub fn admit(&self, address: IpAddr) -> PendingLogin {
        self.pending.admit(address)
    }

    /// Returns the login counters in the Prometheus text format.
    pub fn prometheus(&self) -> String {
        self.report.prometheus(&self.pending)
    }
}
