//! Validation that connects to the server.

use odeon_connect::{ConfigError, TaskContext};
use reqwest::{Method, StatusCode};

use crate::client::{Client, segment};
use crate::config::SearchConfig;
use crate::indices::{TEMPLATE_ADVICE, exists};
use crate::names::{EXTERNAL_MAPPING, Names};

const URL: &str = "connection.url";
/// Earlier versions of Elasticsearch need a mapping type in every action.
const LOWEST_ELASTICSEARCH: u32 = 7;

/// Connects to a node, and checks the login and the kind of server. Tasks start at different nodes.
pub(crate) async fn connect(
    config: &SearchConfig,
    task: &TaskContext,
) -> Result<Client, ConfigError> {
    let mut client = Client::new(config, task.access())?;
    let response = client.connect(task.index() as usize).await.map_err(|error| {
        let error = error.to_string();
        let advice = match error.contains("certificate") {
            true => "the server's certificate must name the host, and elastic.https.ssl.truststore.location its issuer",
            false => "check that the server runs at this URL",
        };
        ConfigError::new(URL, format!("{error}; {advice}"))
    })?;
    let (url, version) = (client.url(), &response.json()["version"]);
    let major =
        version["number"].as_str().and_then(|number| number.split('.').next()?.parse::<u32>().ok());
    let (key, problem) = match (response.status, major) {
        // A user may write without the privilege `monitor`, which this request needs.
        (StatusCode::FORBIDDEN, _) => return Ok(client),
        (StatusCode::UNAUTHORIZED, _) => ("connection.username", response.failure()),
        (StatusCode::OK, None) => {
            (URL, "the server is neither Elasticsearch nor OpenSearch".to_owned())
        }
        (StatusCode::OK, Some(major))
            if major < LOWEST_ELASTICSEARCH && version["distribution"] != "opensearch" =>
        {
            (
                URL,
                format!(
                    "Elasticsearch {major} is not supported; expected {LOWEST_ELASTICSEARCH} or later"
                ),
            )
        }
        (StatusCode::OK, _) => return Ok(client),
        // A minimal distribution has no `GET /`, and a reverse proxy may hide it.
        (StatusCode::BAD_REQUEST | StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED, _)
            if has_cluster(&client).await =>
        {
            return Ok(client);
        }
        _ => (URL, response.failure()),
    };
    Err(ConfigError::new(key, format!("{url}: {problem}")))
}

async fn has_cluster(client: &Client) -> bool {
    let health = client.call(Method::GET, "/_cluster/health", None).await;
    health
        .is_ok_and(|it| it.status == StatusCode::FORBIDDEN || it.json()["cluster_name"].is_string())
}

/// Checks the connection, and the targets that can be known before the first record.
pub(crate) async fn run(
    config: &SearchConfig,
    task: &TaskContext,
) -> Result<Vec<ConfigError>, ConfigError> {
    let (client, names) = (connect(config, task).await?, Names::new(config)?);
    let unreachable = |error: odeon_connect::ConnectError| ConfigError::new(URL, error.to_string());
    let mut errors = Vec::new();
    if let Names::External(targets) = &names {
        for name in targets.values() {
            if !exists(&client, name).await.map_err(unreachable)? {
                errors.push(ConfigError::new(
                    EXTERNAL_MAPPING,
                    format!("{name} does not exist; create it first"),
                ));
            }
        }
    }
    for topic in untransformed_topics(task) {
        match names.of(topic) {
            Err(reason) => errors.push(ConfigError::new("topics", reason)),
            Ok(name)
                if config.data_stream().is_some()
                    && !exists(&client, &name).await.map_err(unreachable)? =>
            {
                let path = format!("/_index_template/_simulate_index/{}", segment(&name));
                let response = client.call(Method::POST, &path, None).await.map_err(unreachable)?;
                if response.status.is_success() && response.json()["template"].is_null() {
                    let problem =
                        format!("the data stream {name} cannot be created; {TEMPLATE_ADVICE}");
                    errors.push(ConfigError::new("data.stream.type", problem));
                }
            }
            Ok(_) => {}
        }
    }
    Ok(errors)
}

/// The listed topics, unless a transform might rename them.
fn untransformed_topics(task: &TaskContext) -> Vec<&str> {
    let property = |key: &str| task.properties().get(key).map_or("", |value| value.trim());
    let topics = property("topics").split(',').map(str::trim);
    topics.filter(|topic| !topic.is_empty() && property("transforms").is_empty()).collect()
}
