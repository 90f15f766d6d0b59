//! A [`ClientConfig`] from the properties of a Kafka client.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::time::Duration;

use odeon_kernel::Blocking;
use odeon_sasl::jaas::{self, LoginModule, OAUTHBEARER_MODULE, PLAIN_MODULE, SCRAM_MODULE};
use odeon_sasl::scram::ScramHash;

use super::ClientConfig;
use crate::{ClientError, Sasl, TlsConfig, parse_addresses};

type Properties = BTreeMap<String, String>;

const JAAS: &str = "sasl.jaas.config";
const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";
const LOGIN_HANDLER: &str = "sasl.login.callback.handler.class";
/// The SASL keys that are honoured. Any other is an error if the client uses SASL.
const SASL_KEYS: [&str; 7] = [
    JAAS,
    TOKEN_URL,
    LOGIN_HANDLER,
    "sasl.mechanism",
    "sasl.mechanisms",
    "sasl.username",
    "sasl.password",
];
const MAX_TOKEN_BYTES: u64 = 64 << 10;

impl ClientConfig {
    /// Reads the properties of a Kafka client: those that the fields of this struct name, `security.protocol`, and the
    /// `ssl.*` and `sasl.*` keys. Also returns the keys that have no effect, which should be reported.
    ///
    /// Credentials come from `sasl.jaas.config` or, as in librdkafka, from `sasl.username` and `sasl.password`.
    /// OAUTHBEARER reads its token from the file that `sasl.oauthbearer.token.endpoint.url` names, at each login.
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
        let mut config = Self::new(Vec::new());
        let mut ignored = Vec::new();
        for (key, value) in properties {
            let value = value.trim();
            let millis = || {
                let parsed = value
                    .parse::<u32>()
                    .map(|ms| Duration::from_millis(ms.into()));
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
                _ if uses_sasl && key.starts_with("sasl.") => {
                    return Err(invalid(key, "is not implemented"));
                }
                // A line of a secret whose line continuation is missing is read as a key.
                _ if !key.contains('.') && key.len() > 16 => ignored.push("[hidden]".to_owned()),
                _ => ignored.push(key.clone()),
            }
        }
        config.tls = uses_tls
            .then(|| TlsConfig::from_properties(properties))
            .transpose()?;
        config.sasl = uses_sasl.then(|| sasl(properties)).transpose()?;
        Ok((config, ignored))
    }
}

fn get<'a>(properties: &'a Properties, key: &str) -> Option<&'a str> {
    Some(properties.get(key)?.trim()).filter(|value| !value.is_empty())
}

fn invalid(key: &str, problem: &str) -> ClientError {
    ClientError::InvalidConfig(format!("{key}: {problem}"))
}

fn sasl(properties: &Properties) -> Result<Sasl, ClientError> {
    let module = get(properties, JAAS).map(login_module).transpose()?;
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
            let path = get(properties, TOKEN_URL).and_then(|url| url.strip_prefix("file:"));
            let problem = "must be a file: URL; requesting a token from an identity provider is not implemented";
            let path = path.ok_or_else(|| invalid(TOKEN_URL, problem))?;
            let path = path.strip_prefix("//").unwrap_or(path).to_owned();
            Ok(Sasl::oauth_bearer(move || {
                let path = path.clone();
                Blocking::Pool
                    .run(move || read_token(&path).map_err(|error| format!("{path}: {error}")))
            }))
        }
        _ => Err(invalid(
            "sasl.mechanism",
            "must be PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER; Kafka's default, GSSAPI, is not implemented",
        )),
    }
}

fn login_module(text: &str) -> Result<LoginModule, ClientError> {
    let modules = jaas::parse_modules(text).map_err(|error| invalid(JAAS, &error.to_string()))?;
    let [module] = <[_; 1]>::try_from(modules)
        .map_err(|_| invalid(JAAS, "must have exactly one login module"))?;
    match [PLAIN_MODULE, SCRAM_MODULE, OAUTHBEARER_MODULE].contains(&&*module.class) {
        true => Ok(module),
        false => Err(invalid(
            JAAS,
            &format!("Odeon cannot load the login module {}", module.class),
        )),
    }
}

#[expect(clippy::disallowed_methods, reason = "the file is the user's")]
fn read_token(path: &str) -> io::Result<String> {
    let mut text = String::new();
    std::fs::File::open(path)?
        .take(MAX_TOKEN_BYTES + 1)
        .read_to_string(&mut text)?;
    match text.len() as u64 <= MAX_TOKEN_BYTES {
        true => Ok(text.trim_start_matches('\u{feff}').trim().to_owned()),
        false => Err(io::Error::other("the token is longer than 64 KiB")),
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
            ("sasl.mechanism=OAUTHBEARER", TOKEN_URL),
            ("sasl.username=", JAAS),
            ("sasl.jaas.config=a.B required password=hunter2;", "a.B"),
            ("sasl.jaas.config=a.B required password=\"hunter2", JAAS),
            ("sasl.pasword=hunter2", "sasl.pasword"),
            ("sasl.login.callback.handler.class=a.B", LOGIN_HANDLER),
            ("config.providers=env", "config.providers"),
        ] {
            let error = read(&format!("{valid}\n{line}")).unwrap_err().to_string();
            assert!(
                error.contains(key) && !error.contains("hunter2"),
                "{line}: {error}"
            );
        }
    }
}
