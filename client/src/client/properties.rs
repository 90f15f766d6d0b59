//! A [`ClientConfig`] from the properties of a Kafka client.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use odeon_kernel::Blocking;
use odeon_sasl::jaas::{self, LoginModule, OAUTHBEARER_MODULE, PLAIN_MODULE, SCRAM_MODULE};
use odeon_sasl::scram::ScramHash;

use super::ClientConfig;
use crate::security::{TokenEndpoint, token_endpoint};
use crate::{ClientError, Sasl, TlsConfig, parse_addresses};

type Properties = BTreeMap<String, String>;

const JAAS: &str = "sasl.jaas.config";
const LOGIN_HANDLER: &str = "sasl.login.callback.handler.class";
/// The SASL keys that are honoured, with those of the token endpoint. Any other is an error if the client uses SASL.
const SASL_KEYS: [&str; 6] =
    [JAAS, LOGIN_HANDLER, "sasl.mechanism", "sasl.mechanisms", "sasl.username", "sasl.password"];

impl ClientConfig {
    /// Reads the properties of a Kafka client: those that the fields of this struct name, `security.protocol`, and the
    /// `ssl.*` and `sasl.*` keys. Also returns the keys that have no effect, which should be reported.
    ///
    /// Credentials come from `sasl.jaas.config` or, as in librdkafka, from `sasl.username` and `sasl.password`.
    /// OAUTHBEARER gets its tokens from `sasl.oauthbearer.token.endpoint.url`: from a `file:` at each login, or from an
    /// identity provider with the client's id and secret.
    ///
    /// ```
    /// let text = r#"
    /// bootstrap.servers=kafka:9094
    /// security.protocol=SASL_PLAINTEXT
    /// sasl.mechanism=SCRAM-SHA-512
    /// sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
    ///     username="alice" password="secret";
    /// "#;
    /// let properties = odeon_client::parse_properties(text)?;
    /// let (config, ignored) = odeon_client::ClientConfig::from_properties(&properties)?;
    /// assert!(config.sasl.is_some() && ignored.is_empty());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// A value is invalid, a key store cannot be read, or a security setting cannot be honoured. The error names the
    /// key and never a secret.
    pub fn from_properties(
        properties: &BTreeMap<String, String>,
    ) -> Result<(Self, Vec<String>), ClientError> {
        let protocol = get(properties, "security.protocol").unwrap_or("PLAINTEXT");
        let (uses_tls, uses_sasl) = match &*protocol.to_ascii_uppercase() {
            "PLAINTEXT" => (false, false),
            "SSL" => (true, false),
            "SASL_PLAINTEXT" => (false, true),
            "SASL_SSL" => (true, true),
            _ => {
                return Err(invalid(
                    "security.protocol",
                    "must be PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL",
                ));
            }
        };
        if uses_sasl {
            reject_iam(properties)?;
        }
        let mut config = Self::new(Vec::new());
        let mut ignored = Vec::new();
        for (key, value) in properties {
            let value = value.trim();
            let millis = || {
                let parsed = value.parse::<u32>().map(|ms| Duration::from_millis(ms.into()));
                parsed.map_err(|_| invalid(key, "must be a number of milliseconds"))
            };
            match key.as_str() {
                _ if value.is_empty() => {}
                "bootstrap.servers" => config.bootstrap = parse_addresses(value)?,
                "client.id" => value.clone_into(&mut config.client_id),
                "socket.connection.setup.timeout.ms" => config.connect_timeout = millis()?,
                "request.timeout.ms" => config.request_timeout = millis()?,
                "default.api.timeout.ms" => config.api_timeout = millis()?,
                "retry.backoff.ms" => config.retry_backoff = millis()?,
                "retry.backoff.max.ms" => config.retry_backoff_max = millis()?,
                "metadata.max.age.ms" => config.metadata_max_age = millis()?,
                "security.protocol" => {}
                "config.providers" => {
                    return Err(invalid(key, "references must be resolved by the caller"));
                }
                _ if uses_tls && key.starts_with("ssl.") => {}
                _ if uses_sasl && SASL_KEYS.contains(&key.as_str()) => {}
                _ if uses_sasl && key.starts_with("sasl.") && token_endpoint::reads(key) => {}
                _ if uses_sasl && key.starts_with("sasl.") => {
                    return Err(invalid(key, "is not implemented"));
                }
                // A line of a secret whose line continuation is missing is read as a key.
                _ if !key.contains('.') && key.len() > 16 => ignored.push("[hidden]".to_owned()),
                _ => ignored.push(key.clone()),
            }
        }
        config.tls = uses_tls.then(|| TlsConfig::from_properties(properties)).transpose()?;
        config.sasl = uses_sasl.then(|| sasl(properties)).transpose()?;
        Ok((config, ignored))
    }
}

pub(crate) fn get<'a>(properties: &'a Properties, key: &str) -> Option<&'a str> {
    Some(properties.get(key)?.trim()).filter(|value| !value.is_empty())
}

pub(crate) fn invalid(key: &str, problem: &str) -> ClientError {
    ClientError::InvalidConfig(format!("{key}: {problem}"))
}

/// Recognizes the mechanism, the login module and the callback handlers of Amazon MSK's IAM authentication.
fn reject_iam(properties: &Properties) -> Result<(), ClientError> {
    let is_iam = |key: &&str| {
        get(properties, key).is_some_and(|value| {
            value.eq_ignore_ascii_case("AWS_MSK_IAM")
                || value.starts_with("software.amazon.msk.auth.iam.")
        })
    };
    let keys = [
        "sasl.mechanism",
        "sasl.mechanisms",
        JAAS,
        LOGIN_HANDLER,
        "sasl.client.callback.handler.class",
    ];
    let problem = "Odeon does not implement Amazon MSK's IAM authentication (AWS_MSK_IAM). Enable SASL/SCRAM or mutual \
                   TLS on the cluster beside IAM, and use sasl.mechanism=SCRAM-SHA-512 or a client certificate. MSK \
                   Serverless has only IAM: copy from it with Kafka's MirrorMaker 2";
    keys.into_iter().find(is_iam).map_or(Ok(()), |key| Err(invalid(key, problem)))
}

fn sasl(properties: &Properties) -> Result<Sasl, ClientError> {
    let module = login_module(properties)?;
    let option = |key: &str| module.as_ref()?.option(key);
    let credentials = || {
        let user = get(properties, "sasl.username").or(option("username"));
        let password = get(properties, "sasl.password").or(option("password"));
        let problem =
            "must have username and password, unless sasl.username and sasl.password are set";
        user.zip(password).ok_or_else(|| invalid(JAAS, problem))
    };
    let handler = get(properties, LOGIN_HANDLER);
    if handler.is_some_and(|class| {
        class != "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler"
    }) {
        return Err(invalid(LOGIN_HANDLER, "Odeon cannot load Java classes"));
    }
    let mechanism = get(properties, "sasl.mechanism").or(get(properties, "sasl.mechanisms"));
    match (mechanism, mechanism.and_then(ScramHash::from_mechanism)) {
        (_, Some(hash)) => {
            let (user, password) = credentials()?;
            let is_token =
                option("tokenauth").is_some_and(|value| value.eq_ignore_ascii_case("true"));
            Ok(Sasl::scram(hash, user, password, is_token))
        }
        (Some("PLAIN"), _) => credentials().map(|(user, password)| Sasl::plain(user, password)),
        (Some("OAUTHBEARER"), _) => {
            let endpoint = Arc::new(TokenEndpoint::from_properties(properties)?);
            Ok(Sasl::oauth_bearer(move || {
                let endpoint = endpoint.clone();
                Blocking::Pool.run(move || endpoint.token())
            }))
        }
        _ => Err(invalid(
            "sasl.mechanism",
            "must be PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER; this client does not implement GSSAPI",
        )),
    }
}

/// Returns the login module of `sasl.jaas.config`, if that is set.
pub(crate) fn login_module(properties: &Properties) -> Result<Option<LoginModule>, ClientError> {
    let Some(text) = get(properties, JAAS) else {
        return Ok(None);
    };
    let modules = jaas::parse_modules(text).map_err(|error| invalid(JAAS, &error.to_string()))?;
    let [module] = <[_; 1]>::try_from(modules)
        .map_err(|_| invalid(JAAS, "must have exactly one login module"))?;
    match [PLAIN_MODULE, SCRAM_MODULE, OAUTHBEARER_MODULE].contains(&&*module.class) {
        true => Ok(Some(module)),
        false => {
            Err(invalid(JAAS, &format!("Odeon cannot load the login module {}", module.class)))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<(ClientConfig, Vec<String>), ClientError> {
        ClientConfig::from_properties(&odeon_model::parse_properties(text).unwrap())
    }

    #[test]
    fn keys_without_an_effect_are_returned() {
        let text = "bootstrap.servers=a:1,b:2\nclient.id=x\nrequest.timeout.ms=5\nacks=all\nsasl.mechanism=PLAIN";
        let (config, ignored) = read(text).unwrap();
        assert_eq!((config.bootstrap.len(), &*config.client_id), (2, "x"));
        assert_eq!(config.request_timeout, Duration::from_millis(5));
        assert_eq!(ignored, ["acks", "sasl.mechanism"]);
    }

    #[test]
    fn a_security_setting_that_cannot_be_honoured_is_named_without_its_secret() {
        let valid = "security.protocol=sasl_plaintext\nsasl.mechanism=PLAIN\nsasl.username=a\nsasl.password=hunter2";
        assert_eq!(read(valid).unwrap().0.sasl.unwrap().name(), "PLAIN");
        for (line, key) in [
            ("security.protocol=TLS", "security.protocol"),
            ("sasl.mechanism=", "GSSAPI"),
            ("sasl.mechanism=OAUTHBEARER", token_endpoint::URL),
            ("sasl.mechanism=AWS_MSK_IAM", "SASL/SCRAM"),
            (
                "sasl.jaas.config=software.amazon.msk.auth.iam.IAMLoginModule required;",
                "SASL/SCRAM",
            ),
            ("sasl.client.callback.handler.class=software.amazon.msk.auth.iam.A", "SASL/SCRAM"),
            ("sasl.login.callback.handler.class=software.amazon.msk.auth.iam.A", "SASL/SCRAM"),
            ("sasl.username=", JAAS),
            ("sasl.jaas.config=a.B required password=hunter2;", "a.B"),
            ("sasl.jaas.config=a.B required password=\"hunter2", JAAS),
            ("sasl.pasword=hunter2", "sasl.pasword"),
            ("sasl.login.callback.handler.class=a.B", LOGIN_HANDLER),
            ("config.providers=env", "config.providers"),
        ] {
            let error = read(&format!("{valid}\n{line}")).unwrap_err().to_string();
            assert!(error.contains(key) && !error.contains("hunter2"), "{line}: {error}");
        }
    }
}
