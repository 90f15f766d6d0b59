//! The same requests to Kafka Connect's worker and to Odeon's must give the same status codes and JSON shapes.

use std::collections::BTreeSet;

use super::*;

/// A line has a method, paths, and optionally ` < ` and a body. `~` is `/connectors`. `WAIT` polls for a text.
const STEPS: &str = r#"GET / /health ~ /connector-plugins /connector-plugins/FileStreamSource/config
GET ~/in/nothing ~/in ~/in/status /connector-plugins/Nothing/config /admin/loggers
PUT /connector-plugins/FileStreamSink/config/validate < {"connector.class": "FileStreamSink"}
POST ~ < {"name": "in", "config": {"connector.class": "FileStreamSink"}}
PUT /connector-plugins/Nothing/config/validate < {"connector.class": "Nothing"}
POST ~ < {"name": "in", "config": {"connector.class": "Nothing"}}
POST ~ < {"name": "in", "config": {$SOURCE}}
WAIT ~/in/offsets < position
POST ~ < {"name": "in", "config": {$SOURCE}}
PUT ~/in/config < {$SOURCE}
PUT ~/in/config < {$SOURCE, "name": "other"}
GET ~/in/config ~/in ~/in/status ~/in/tasks ~/in/tasks/0/status ~/in/tasks/9/status ~/in/offsets ~/in/topics
GET ~?expand=status&expand=info
PUT ~/out/config < {$SINK}
WAIT ~/out/status < FAILED
GET ~/out/status
POST ~/out/restart?includeTasks=true&onlyFailed=true
PATCH ~/out/config < {"errors.tolerance": "all"}
WAIT ~/out/offsets < "kafka_offset":2
GET ~/out/offsets
POST ~/out/restart ~/out/tasks/0/restart ~/out/tasks/9/restart
DELETE ~/out/offsets
PUT ~/out/pause ~/out/resume ~/out/topics/reset ~/out/stop
WAIT ~/out/status < "tasks":[]
GET ~/out/status
PATCH ~/out/offsets < {"offsets": [{"partition": {$PARTITION}, "offset": {"kafka_offset": 1}}]}
PATCH ~/out/offsets < {"offsets": []}
PATCH ~/out/offsets < {"offsets": [{"partition": {"kafka_topic": "t"}, "offset": null}]}
DELETE ~/out/offsets ~/in ~/out ~/out"#;

/// Adds every path in a JSON value. A null stands for any scalar, so scalars' types are listed apart. The keys of an
/// object named `config` are data.
fn shape(value: &Value, path: &str, paths: &mut BTreeSet<String>) {
    let suffixes: &[&str] = match value {
        Value::Object(_) if path.ends_with(".config") => &["", ": map"],
        Value::Object(keys) => {
            (keys.iter()).for_each(|(key, inner)| shape(inner, &format!("{path}.{key}"), paths));
            &["{}"]
        }
        Value::Array(items) => {
            (items.iter()).for_each(|inner| shape(inner, &format!("{path}[]"), paths));
            &["[]"]
        }
        Value::Null => &[""],
        Value::Bool(_) => &["", ": boolean"],
        Value::Number(number) if number.is_f64() => &["", ": float"],
        Value::Number(_) => &["", ": integer"],
        Value::String(text) if path.is_empty() && text.is_empty() => &[""],
        Value::String(_) => &["", ": string"],
    };
    paths.extend(suffixes.iter().map(|suffix| format!("{path}{suffix}")));
}

/// Returns each request with the status and the shape of its response.
async fn walk(broker: &Odeon, name: &str) -> Vec<(String, u16, BTreeSet<String>)> {
    let (files, worker) = (Scratch::new(), workers(1, &broker.bootstrap, name).await);
    let input = files.write("in.txt", "{\"a\":1}\nnot JSON\n");
    let source = strings("FileStreamSource", json!({"file": input, "topic": name}));
    let sink = json!({
        "connector.class": "FileStreamSink", "file": files.file("out.txt"), "topics": name,
        "value.converter": "JsonConverter", "value.converter.schemas.enable": "false",
        "consumer.override.group.id": format!("{name}-out"),
    });
    let first = json!({"kafka_topic": name, "kafka_partition": 0});
    let (mut steps, mut results) = (STEPS.replace('~', "/connectors"), Vec::new());
    for (variable, keys) in [("$SOURCE", source), ("$SINK", sink), ("$PARTITION", first)] {
        steps = steps.replace(variable, keys.to_string().trim_matches(['{', '}']));
    }
    for step in steps.lines() {
        let (request, text) = step.split_once(" < ").unwrap_or((step, ""));
        let (method, paths) = request.split_once(' ').unwrap();
        if method == "WAIT" {
            let get = async || worker.rest("GET", paths, None).await.1.to_string();
            wait_until(step, async || get().await.contains(text)).await;
            continue;
        }
        let body: Option<Value> = (!text.is_empty()).then(|| text.parse().unwrap());
        for path in paths.split(' ') {
            let (url, mut found) = (format!("{}{path}", worker.urls[0]), BTreeSet::new());
            let response = request_json(&worker.http, method, &url, body.as_ref()).await;
            let (status, response) = response.unwrap();
            let is_map =
                matches!(path, "/admin/loggers" | "/connectors/in/config") && method == "GET";
            shape(&response, if is_map { ".config" } else { "" }, &mut found);
            // Kafka lists no tasks in the response to a creation, because it has not started them yet.
            found.retain(|path| status != 201 || !path.starts_with(".tasks[]"));
            results.push((format!("{method} {path}"), status, found));
        }
    }
    results
}

#[tokio::test]
#[ignore = "needs servers"]
async fn responses_match_those_of_kafka_connect() {
    let broker = Odeon::start().await;
    let (kafka, odeon) = (walk(&broker, "kafka").await, walk(&broker, "odeon").await);
    for ((request, expected, theirs), (_, status, ours)) in kafka.iter().zip(&odeon) {
        let differing = theirs ^ ours;
        if status != expected || !differing.is_empty() {
            println!("{request}: Kafka {expected}, Odeon {status}; only one has {differing:?}");
        }
    }
    assert!(kafka == odeon, "responses differ");
    println!("{} responses have the same status and shape", kafka.len());
}
