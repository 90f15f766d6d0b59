//! Combines the options and the file of a mirror into its configuration and those of its two clients.

use odeon_client::{Client, ClientConfig};
use odeon_mirror::{Mirror, MirrorConfig, MirrorError, Target};
use odeon_model::config::ConfigMap;

use super::MirrorArgs;
use crate::cli::connection::{PROVIDERS, read_properties};
use crate::cli::{Failure, diagnosis};
use crate::internal::providers::{self, Resolved};

const SOURCE: &str = "source.";
const TARGET: &str = "target.";
const BOOTSTRAP: &str = "bootstrap.servers";

impl From<MirrorError> for Failure {
    fn from(error: MirrorError) -> Self {
        Self::new(error.to_string())
    }
}

/// The validated settings of a command. It has no `Debug`, because it holds secrets.
pub(super) struct Settings {
    pub(super) config: MirrorConfig,
    source: Option<ClientConfig>,
    target: ClientConfig,
}

impl Settings {
    pub(super) fn read(args: &MirrorArgs) -> Result<Self, Failure> {
        Self::of(args, properties(args)?)
    }

    /// Ignores `source.*`, whose secrets may be lost with the source.
    pub(super) fn read_without_source(args: &MirrorArgs) -> Result<Self, Failure> {
        let mut properties = properties(args)?;
        properties.retain(|key, _| !key.starts_with(SOURCE));
        Self::of(args, properties)
    }

    fn of(args: &MirrorArgs, mut properties: ConfigMap) -> Result<Self, Failure> {
        if !properties.contains_key(PROVIDERS[0].0) {
            properties.extend(PROVIDERS.map(|(key, value)| (key.to_owned(), value.to_owned())));
        }
        let has_target = properties.keys().any(|key| key.starts_with(TARGET));
        let file = &args.target.file;
        if has_target && (file.profile.is_some() || file.command_config.is_some()) {
            return Err(Failure::usage(
                "target.* properties cannot be combined with --profile or --command-config",
            ));
        }
        if let Some(address) = args.target.bootstrap.clone().filter(|_| has_target) {
            properties.insert(format!("{TARGET}{BOOTSTRAP}"), address);
        }
        let resolved =
            providers::resolve(&properties).map_err(|error| Failure::usage(error.to_string()))?;
        let config = MirrorConfig::from_properties(&resolved.properties);
        Ok(Self {
            config: config.map_err(|error| Failure::usage(resolved.mask(&error)))?,
            source: client(args, &resolved, SOURCE)?,
            target: match client(args, &resolved, TARGET)? {
                Some(target) => target,
                None => args.target.client_config()?,
            },
        })
    }

    /// The configurations of the source's client and of the target's.
    pub(super) fn clients(&self) -> (Option<&ClientConfig>, &ClientConfig) {
        (self.source.as_ref(), &self.target)
    }

    pub(super) fn has_source(&self) -> bool {
        self.source.is_some()
    }

    async fn target_client(&self) -> Result<Client, Failure> {
        let client = diagnosis::connect(self.target.clone()).await;
        client.map_err(|failure| failure.prefix("the target"))
    }

    pub(super) async fn target(&self) -> Result<Target, Failure> {
        Ok(Target::new(self.target_client().await?).await?)
    }

    pub(super) async fn mirror(&self) -> Result<Mirror, Failure> {
        let source = self.source.clone().ok_or_else(|| {
            Failure::usage("the source is missing")
                .hint("Give --from HOST:PORT, or a file with source.bootstrap.servers.")
        })?;
        let target = self.target_client().await?;
        let source = Client::with_config(source).await.map_err(|error| {
            let hint = "Check --from. For TLS or a login, set source.* properties in a file or with --set.";
            Failure::from(error).prefix("the source").hint(hint)
        })?;
        Ok(Box::pin(Mirror::new(source, target, self.config.clone())).await?)
    }
}

/// The value of `source.bootstrap.servers`.
pub(super) fn source_address(args: &MirrorArgs) -> Result<Option<String>, Failure> {
    Ok(properties(args)?.remove(&format!("{SOURCE}{BOOTSTRAP}")))
}

fn properties(args: &MirrorArgs) -> Result<ConfigMap, Failure> {
    let mut properties = args.file.as_deref().map(read_properties).transpose()?.unwrap_or_default();
    properties.extend(args.set.iter().cloned());
    properties.extend(args.from.clone().map(|address| (format!("{SOURCE}{BOOTSTRAP}"), address)));
    Ok(properties)
}

/// The client whose properties start with `prefix`, if there are any.
fn client(
    args: &MirrorArgs,
    resolved: &Resolved,
    prefix: &str,
) -> Result<Option<ClientConfig>, Failure> {
    let own = resolved.properties.iter();
    let own =
        own.filter_map(|(key, value)| Some((key.strip_prefix(prefix)?.to_owned(), value.clone())));
    let mut own: ConfigMap = own.collect();
    if own.is_empty() {
        return Ok(None);
    }
    let timeout_ms = args.target.timeout().as_millis().to_string();
    for (key, default) in [
        ("client.id", "odeon-mirror"),
        ("default.api.timeout.ms", &timeout_ms),
        ("request.timeout.ms", &timeout_ms),
    ] {
        own.entry(key.to_owned()).or_insert_with(|| default.to_owned());
    }
    let invalid = |error| Failure::usage(format!("{prefix}*: {}", resolved.mask(&error)));
    let (config, ignored) = ClientConfig::from_properties(&own).map_err(invalid)?;
    if config.bootstrap.is_empty() {
        return Err(Failure::usage(format!("{prefix}{BOOTSTRAP} is missing or empty")));
    }
    if let Some(key) =
        ignored.iter().find(|key| key.starts_with("ssl.") || key.starts_with("sasl."))
    {
        let message = format!("{prefix}{key} has no effect with this {prefix}security.protocol");
        return Err(
            Failure::usage(message).hint("Set the protocol to SSL, SASL_SSL or SASL_PLAINTEXT.")
        );
    }
    if !ignored.is_empty() {
        tracing::warn!(prefix, keys = ?ignored, "ignoring properties that have no effect");
    }
    Ok(Some(config))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: MirrorArgs,
    }

    fn args(line: &str) -> MirrorArgs {
        Line::parse_from(["odeon"].into_iter().chain(line.split(' '))).args
    }

    #[test]
    fn options_override_the_addresses_of_the_properties() {
        let line = "--set source.bootstrap.servers=a:1 --set target.bootstrap.servers=b:1 --from c:1 -b d:1";
        let settings = Settings::read(&args(line)).unwrap();
        assert_eq!(settings.source.unwrap().bootstrap[0].host, "c");
        assert_eq!(settings.target.bootstrap[0].host, "d");
    }

    #[test]
    fn a_setting_that_would_not_be_honoured_is_a_usage_error() {
        for (line, expected) in [
            ("--from a:1 --set source.sasl.password=secret", "source.sasl.password has no effect"),
            ("--set source.client.id=x", "source.bootstrap.servers is missing"),
            ("--set target.client.id=x --profile p", "cannot be combined"),
            ("--set topic=orders", "topic: is not a property"),
        ] {
            let failure = Settings::read(&args(line)).err().unwrap();
            assert!(failure.code() == 2 && failure.to_string().contains(expected), "{failure}");
        }
    }

    #[test]
    fn a_failover_does_not_need_the_secrets_of_the_source() {
        let args = args(
            "--set target.bootstrap.servers=b:1 --from a:1 --set source.client.id=${file:/missing:key}",
        );
        assert!(Settings::read(&args).is_err());
        assert!(!Settings::read_without_source(&args).unwrap().has_source());
    }
}
