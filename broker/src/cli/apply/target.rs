//! The connections to a cluster's brokers, its schema registry and its Connect worker.

use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use odeon_client::{Admin, ClientConfig};
use odeon_formats::client::RegistryClient;
use odeon_kernel::Blocking;
use odeon_model::config::ConfigMap;
use odeon_sasl::jaas;

use crate::cli::connection::{Environment, Service};
use crate::cli::connector::api::Api;
use crate::cli::http_client::RestClient;
use crate::cli::{ClusterArgs, Failure, diagnosis, schema};

#[derive(Debug, Args)]
pub(super) struct TargetArgs {
    /// The schema registry [default: ODEON_REGISTRY_URL, the profile's odeon.registry.url, or 127.0.0.1:8081 with the
    /// default broker].
    #[arg(long, value_name = "URL")]
    registry: Option<String>,
    /// The REST API of a Connect worker [default: ODEON_CONNECT_URL, the profile's odeon.connect.url, or a worker
    /// that the brokers report].
    #[arg(long, value_name = "URL")]
    connect: Option<String>,
    /// A file with a `user:password` line for the registry and the worker [default: the login for the brokers].
    #[arg(long, value_name = "FILE")]
    credentials: Option<PathBuf>,
    #[command(flatten)]
    cluster: ClusterArgs,
}

pub(super) struct Target {
    pub(super) admin: Admin,
    pub(super) config: ClientConfig,
    pub(super) cluster: ClusterArgs,
    /// The caller, for a broker that does not report it.
    pub(super) principal: Option<String>,
    /// An unusable address is an error only if the command needs the service.
    pub(super) registry: Option<Result<Arc<RegistryClient>, Failure>>,
    pub(super) worker: Option<Result<Arc<Api>, Failure>>,
    /// Why there is no worker.
    pub(super) discovery_error: String,
}

impl Target {
    pub(super) async fn connect(args: &TargetArgs, needs_worker: bool) -> Result<Self, Failure> {
        let cluster = args.cluster.clone();
        let (mut settings, timeout, environment) =
            (cluster.settings()?, cluster.timeout(), Environment::of_process());
        let rest = |service: Service, option: Option<&str>, default: Option<&str>| {
            let in_file = settings
                .properties
                .get(service.key())
                .map(|url| url.trim())
                .filter(|url| !url.is_empty());
            let file_wins = cluster.file.profile.is_some() || cluster.file.command_config.is_some();
            let url = option
                .or(in_file.filter(|_| file_wins))
                .or(environment.get(service.variable()))
                .or(in_file);
            // The default port may belong to another cluster than the named brokers.
            let url = url.or(default.filter(|_| settings.address().is_none()))?;
            Some(RestClient::new(url, &settings.properties, args.credentials.as_deref(), timeout))
        };
        let registry = rest(Service::Registry, args.registry.as_deref(), Some(schema::DEFAULT_URL))
            .map(|rest| rest.map(|rest| Arc::new(RegistryClient::new(Arc::new(rest)))));
        let mut worker = rest(Service::Connect, args.connect.as_deref(), None)
            .map(|rest| rest.map(|rest| Arc::new(Api { rest, timeout })));
        let principal = match (&settings.client.sasl, &settings.client.tls) {
            (Some(_), _) => user_name(&settings.properties).map(|name| format!("User:{name}")),
            (None, Some(_)) => None,
            (None, None) => Some("User:ANONYMOUS".to_owned()),
        };
        let config = cluster.config_of(settings.clone())?;
        let admin = diagnosis::connect(config.clone()).await?.admin();
        let mut discovery_error = String::new();
        if needs_worker && worker.is_none() {
            settings.client = config.clone();
            let credentials = args.credentials.clone();
            match Blocking::Pool
                .run(move || Api::of_cluster(&settings, credentials.as_deref(), timeout))
                .await
            {
                Ok(api) => worker = Some(Ok(Arc::new(api))),
                Err(failure) => discovery_error = failure.to_string(),
            }
        }
        Ok(Self { admin, config, cluster, principal, registry, worker, discovery_error })
    }

    pub(super) async fn with_registry<T: Send + 'static>(
        &self,
        work: impl FnOnce(&RegistryClient) -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, Failure> {
        let missing = || Failure::usage("schemas need the registry's address; add --registry");
        let registry = self.registry.clone().ok_or_else(missing)??;
        Blocking::Pool.run(move || work(&registry)).await
    }

    pub(super) async fn with_worker<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Api) -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, Failure> {
        let missing = || Failure::new(&self.discovery_error).hint("Name a worker with --connect.");
        let worker = self.worker.clone().ok_or_else(missing)??;
        // The client's own hint names the options of `odeon connector`.
        Blocking::Pool.run(move || work(&worker)).await.map_err(|failure| failure.hint(""))
    }
}

/// The name in a login with a password.
fn user_name(properties: &ConfigMap) -> Option<String> {
    let in_jaas = || {
        let modules = jaas::parse_modules(properties.get("sasl.jaas.config")?).ok()?;
        let module = modules.first().filter(|module| module.option("tokenauth").is_none())?;
        module.option("username").map(str::to_owned)
    };
    properties.get("sasl.username").map(|name| name.trim().to_owned()).or_else(in_jaas)
}
