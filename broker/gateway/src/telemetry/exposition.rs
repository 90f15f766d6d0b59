//! Metrics in Prometheus' text format. Names that it does not allow are changed, never refused.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;

use odeon_actors::client_metrics::ClientInstance;
use odeon_model::ErrorCode;

/// Labels of one sample at most.
const LABELS_MAX: usize = 32;

/// Labels as text, each name once: the first one holds.
#[derive(Debug, Default)]
pub(super) struct Labels {
    names: Vec<String>,
    text: String,
}

impl Labels {
    /// The labels that identify a client.
    pub(super) fn of(client: &ClientInstance<'_>) -> Self {
        let mut labels = Self::default();
        labels.add("client_id", client.client_id);
        labels.add("client_instance_id", &client.instance_id.to_string());
        labels.add("client_software_name", client.software_name);
        labels.add("client_software_version", client.software_version);
        labels
    }

    pub(super) fn add(&mut self, name: &str, value: &str) {
        let name = legal_name(name);
        if self.names.len() >= LABELS_MAX || self.names.contains(&name) {
            return;
        }
        let comma = if self.names.is_empty() { "" } else { "," };
        let _ = write!(self.text, "{comma}{name}=\"");
        for character in value.chars() {
            match character {
                '\\' => self.text.push_str("\\\\"),
                '"' => self.text.push_str("\\\""),
                '\n' => self.text.push_str("\\n"),
                other => self.text.push(other),
            }
        }
        self.text.push('"');
        self.names.push(name);
    }

    /// Runs `work` on these labels and takes away what it added.
    pub(super) fn scoped<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> T {
        let (names, text) = (self.names.len(), self.text.len());
        let outcome = work(self);
        self.names.truncate(names);
        self.text.truncate(text);
        outcome
    }
}

/// Letters, digits and underscores, neither a digit nor two underscores first.
fn legal_name(name: &str) -> String {
    let legal = |character: char| match character.is_ascii_alphanumeric() {
        true => character,
        false => '_',
    };
    let mapped: String = name.chars().map(legal).collect();
    let name = mapped.trim_start_matches('_');
    match name.chars().next() {
        Some(first) if !first.is_ascii_digit() => name.to_owned(),
        _ => format!("_{name}"),
    }
}

/// A metric's type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// The values only grow, unless the client restarts.
    Counter,
    Gauge,
}

#[derive(Debug)]
struct Family {
    kind: Kind,
    lines: String,
}

/// The metrics of one client.
#[derive(Debug, Default)]
pub(super) struct Exposition {
    families: BTreeMap<String, Family>,
    text_bytes: usize,
}

impl Exposition {
    /// The size of the text.
    pub(super) fn text_bytes(&self) -> usize {
        self.text_bytes
    }

    /// Adds a sample.
    ///
    /// # Errors
    /// `TELEMETRY_TOO_LARGE` beyond `max_bytes` of text.
    pub(super) fn add(
        &mut self,
        (name, kind): (&str, Kind),
        labels: &Labels,
        value: f64,
        max_bytes: usize,
    ) -> Result<(), ErrorCode> {
        let name = legal_name(name);
        let line = format!("{name}{{{}}} {value}\n", labels.text);
        self.text_bytes += line.len();
        if self.text_bytes > max_bytes {
            return Err(ErrorCode::TelemetryTooLarge);
        }
        let lines = String::new();
        let family = self.families.entry(name);
        let family = family.or_insert(Family { kind, lines });
        family.lines.push_str(&line);
        Ok(())
    }
}

/// The metrics of all clients, those of one name together.
pub(super) fn text(clients: &[Arc<Exposition>]) -> String {
    let mut families: BTreeMap<&str, (Kind, Vec<&str>)> = BTreeMap::new();
    for (name, family) in clients.iter().flat_map(|client| &client.families) {
        let all = families.entry(name).or_insert((family.kind, Vec::new()));
        all.1.push(&family.lines);
    }
    let mut text = String::new();
    for (name, (kind, lines)) in families {
        let kind = match kind {
            Kind::Counter => "counter",
            Kind::Gauge => "gauge",
        };
        let _ = writeln!(text, "# TYPE {name} {kind}");
        text.extend(lines);
    }
    text
}
