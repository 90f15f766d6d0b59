//! Selects streams in the catalog that a tap prints for `--discover`.

use serde::Deserialize;
use serde_json::{Map, Value as Json, json};

use super::SingerSourceConfig;

/// Whether the output begins with a Singer message, which shows that the tap has ignored `--discover`.
pub(super) fn is_message(output: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct Message {
        #[serde(rename = "type")]
        _kind: String,
    }
    let line = memchr::memchr(b'\n', output).map_or(output, |end| &output[..end]);
    line.trim_ascii_end().ends_with(b"}") && serde_json::from_slice::<Message>(line).is_ok()
}

pub(super) fn parse(output: &[u8]) -> Result<Json, String> {
    let catalog: Json = serde_json::from_slice(output)
        .map_err(|error| format!("the tap's catalog is not JSON: {error}"))?;
    let streams = catalog["streams"].as_array();
    if !streams.is_some_and(|streams| streams.iter().all(Json::is_object)) {
        return Err("the tap's catalog has no array of streams".into());
    }
    Ok(catalog)
}

/// Marks each stream as selected or not, and adds `stream.metadata`.
///
/// # Errors
/// The configuration names a stream that the catalog does not have.
pub(super) fn select(catalog: &mut Json, config: &SingerSourceConfig) -> Result<(), String> {
    let extra = config.stream_metadata().map_err(|it| it.to_string())?;
    let names = |stream: &Json| {
        let names = ["stream", "tap_stream_id"].into_iter();
        let names = names.filter_map(|key| stream[key].as_str().map(String::from));
        names.collect::<Vec<_>>()
    };
    let Some(streams) = catalog["streams"].as_array_mut() else {
        return Ok(());
    };
    let mut known: Vec<_> = streams.iter().flat_map(names).collect();
    let mut wanted = config.streams.iter().chain(extra.keys().filter(|it| *it != "*"));
    if let Some(name) = wanted.find(|name| !known.contains(name)) {
        known.dedup();
        known.truncate(100);
        return Err(format!(
            "streams or stream.metadata names {name:?}, but the tap's streams are {known:?}"
        ));
    }
    for stream in streams {
        let names = names(stream);
        let is_selected =
            config.streams.is_empty() || names.iter().any(|it| config.streams.contains(it));
        let mut root = Map::from_iter([("selected".into(), is_selected.into())]);
        for name in ["*"].into_iter().chain(names.iter().map(String::as_str)) {
            let given = extra.get(name).and_then(Json::as_object);
            root.extend(given.cloned().unwrap_or_default());
        }
        // Taps from before catalog metadata look in the schema, and those of the Meltano SDK at the stream itself.
        if let Some(schema) = stream["schema"].as_object_mut() {
            schema.insert("selected".into(), root["selected"].clone());
        }
        for key in ["replication-method", "replication-key"] {
            if let Some(value) = root.get(key) {
                stream[key.replace('-', "_")] = value.clone();
            }
        }
        let mut entries = match stream["metadata"].take() {
            Json::Array(entries) => entries,
            _ => Vec::new(),
        };
        entries.retain(|entry| entry["metadata"].is_object());
        let is_root = |entry: &Json| entry["breadcrumb"] == json!([]);
        if !entries.iter().any(is_root) {
            entries.push(json!({ "breadcrumb": [], "metadata": {} }));
        }
        for entry in &mut entries {
            let is_root = is_root(entry);
            let is_wanted = entry["metadata"]["inclusion"] != "unsupported"
                && entry["metadata"]["selected-by-default"] != false;
            match entry["metadata"].as_object_mut() {
                Some(metadata) if is_root => metadata.extend(root.clone()),
                Some(metadata) => drop(metadata.entry("selected").or_insert(is_wanted.into())),
                None => {}
            }
        }
        stream["metadata"] = entries.into();
    }
    Ok(())
}
