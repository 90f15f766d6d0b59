//! The template engine, with the console's filters and functions.

use std::cell::Cell;
use std::sync::LazyLock;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use minijinja::syntax::SyntaxConfig;
use minijinja::value::{Kwargs, Serde, ValueKind};
use minijinja::{
    AutoEscape, Environment, Error, ErrorKind, HtmlEscape, Output, State, UndefinedBehavior, Value,
};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::{chart, diff, embedded, payload, units};

/// Stands for a number that is unknown.
const UNKNOWN: &str = "–";
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// The most text that rendering one page may build. A macro's output counts again where it is inserted.
const MAX_RENDERED_BYTES: usize = 64 << 20;

thread_local! {
    /// The text that the current rendering has built. A limit on the output would miss the buffers of macros.
    static RENDERED_BYTES: Cell<usize> = const { Cell::new(0) };
}

static ENVIRONMENT: LazyLock<Environment<'static>> = LazyLock::new(environment);

pub(super) fn render(template: &str, context: Value) -> Result<String, Error> {
    RENDERED_BYTES.set(0);
    ENVIRONMENT.get_template(template)?.render(context)
}

fn environment() -> Environment<'static> {
    let mut environment = Environment::new();
    if let Ok(syntax) = SyntaxConfig::builder().trim_blocks(true).lstrip_blocks(true).build() {
        environment.set_syntax(syntax);
    }
    environment.set_loader(|name| Ok(embedded::template(name).map(str::to_owned)));
    environment.set_auto_escape_callback(|_| AutoEscape::Html);
    environment.set_undefined_behavior(UndefinedBehavior::Chainable);
    environment.set_formatter(write_value);

    environment.add_filter("number", |value: Value| or_unknown(integer(&value).map(units::count)));
    environment.add_filter("short", |value: Value| or_unknown(float(&value).map(units::short)));
    environment.add_filter("bytes", |value: Value| or_unknown(float(&value).map(units::bytes)));
    environment
        .add_filter("duration", |value: Value| or_unknown(float(&value).map(units::duration)));
    environment.add_filter("utc", |value: Value, pattern: String| {
        or_unknown(integer(&value).map(|millis| units::utc(millis, &pattern)))
    });
    environment.add_filter("exact", |text: String| exact(&text));
    environment.add_filter("json", |value: Value| {
        exact(&serde_json::to_string(&value).unwrap_or_default())
    });
    environment
        .add_filter("formatted", |text: String| Value::from_safe_string(payload::text_html(&text)));
    environment.add_filter("hex", |base64: String| payload::hex(&decode(&base64)));
    environment.add_filter("hex_dump", |base64: String| payload::hex_dump(&decode(&base64)));
    environment.add_function("diff", |old: String, new: String| {
        Value::from_safe_string(diff::diff_html(&old, &new))
    });
    environment.add_global("call_states", Value::from_iter(odeon_streams_pending::STATES));
    environment.add_function("url", url);
    environment.add_function("plot", plot);
    environment
}

/// Writes the value of a `{{ ... }}`: escaped, with hidden characters made visible, and `none` as nothing.
fn write_value(
    output: &mut Output<'_>,
    state: &mut State<'_, '_>,
    value: &Value,
) -> Result<(), Error> {
    // Escaping turns a byte into at most six.
    let growth = if value.is_safe() { 1 } else { 6 };
    RENDERED_BYTES.set(RENDERED_BYTES.get() + growth * value.as_str().map_or(0, str::len));
    if RENDERED_BYTES.get() > MAX_RENDERED_BYTES {
        let message = "the page is too large; request fewer entries, or use the API";
        return Err(Error::new(ErrorKind::InvalidOperation, message));
    }
    let shown = match value.as_str() {
        Some(text) if !value.is_safe() => Value::from(&*payload::reveal(text)),
        None if value.is_none() => Value::UNDEFINED,
        None if value.kind() == ValueKind::Bool => Value::from(value.is_true().to_string()),
        _ => value.clone(),
    };
    minijinja::escape_formatter(output, state, &shown)
}

/// Escapes text and keeps its hidden characters, for an attribute or field whose value is sent back.
fn exact(text: &str) -> Value {
    Value::from_safe_string(HtmlEscape(text).to_string().replace('\r', "&#13;"))
}

/// A number, or the text of one as in a config.
fn float(value: &Value) -> Option<f64> {
    value.to_string().parse().ok()
}

fn integer(value: &Value) -> Option<i64> {
    value.to_string().parse().ok()
}

fn or_unknown(text: Option<String>) -> String {
    text.unwrap_or_else(|| UNKNOWN.to_owned())
}

fn decode(base64: &str) -> Vec<u8> {
    STANDARD.decode(base64).unwrap_or_default()
}

/// `url("/groups/{}/offsets", id, page=2)`: a path with a name in place of `{}`, and the parameters that are not empty.
fn url(pattern: String, name: Option<String>, parameters: Kwargs) -> Result<String, Error> {
    let encode = |text: &str| utf8_percent_encode(text, RESERVED).to_string();
    let mut query = Vec::new();
    let mut url = match name.as_deref() {
        // Browsers remove these segments, even if they are percent-encoded. Proxies decode or reject a slash.
        Some(name) if matches!(name, "" | "." | "..") || name.contains('/') => {
            query.push(format!("name={}", encode(name)));
            pattern.replace("{}", "-")
        }
        Some(name) => pattern.replace("{}", &encode(name)),
        None => pattern,
    };
    for key in parameters.args() {
        let value: Option<String> = parameters.get(key)?;
        if let Some(value) = value.filter(|value| !value.is_empty()) {
            query.push(format!("{key}={}", encode(&value)));
        }
    }
    if !query.is_empty() {
        url = format!("{url}?{}", query.join("&"));
    }
    Ok(url)
}

/// `plot(history, ["lag"], false)`: the chart of some fields of samples that have a `time_ms`.
fn plot(samples: Vec<Value>, fields: Vec<String>, is_binary: bool) -> Value {
    let column = |field: &str| -> Vec<_> {
        let value = |sample: &Value| float(&sample.get_attr(field).ok()?);
        samples.iter().map(value).collect()
    };
    let times: Vec<_> = column("time_ms").into_iter().flatten().collect();
    let series: Vec<_> = fields.iter().map(|field| column(field)).collect();
    Value::from(Serde(chart::plot(&times, &series, is_binary)))
}

#[cfg(test)]
mod tests {
    use minijinja::context;

    use super::*;

    fn rendered(source: &str, name: &str) -> String {
        let html = ENVIRONMENT.render_str(source, context! { name }).unwrap();
        html.replace("&#x2f;", "/")
    }

    #[test]
    fn text_in_a_macro_counts_against_the_limit_of_a_page() {
        let source = "{% macro m() %}{% for _ in range(99) %}{{ text|safe }}{% endfor %}{% endmacro %}{{ m()|length }}";
        let result = ENVIRONMENT.render_str(source, context! { text => "x".repeat(1 << 20) });
        RENDERED_BYTES.set(0);
        assert!(result.unwrap_err().to_string().contains("too large"));
    }

    #[test]
    fn every_template_compiles_and_none_turns_escaping_off() {
        for (name, source) in embedded::TEMPLATES {
            ENVIRONMENT.get_template(name).unwrap();
            for forbidden in ["|safe", "| safe", "autoescape", " style="] {
                assert!(!source.contains(forbidden), "{name} contains {forbidden}");
            }
        }
    }

    #[test]
    fn no_template_has_a_link_that_would_leave_a_proxys_path() {
        for (name, source) in embedded::TEMPLATES {
            for absolute in ["href=\"/", "src=\"/", "href=\"{{ url("] {
                assert!(!source.contains(absolute), "{name}: {absolute} needs `root`");
            }
        }
    }

    #[test]
    fn every_way_to_write_a_name_escapes_it() {
        let name = "\"<\u{202e}";
        assert_eq!(rendered("{{ name }}", name), "&quot;&lt;⟨U+202E⟩");
        assert_eq!(rendered("{{ [name, 1]|join }}", name), "&quot;&lt;⟨U+202E⟩1");
        assert_eq!(rendered("{{ name|exact }}", name), "&quot;&lt;\u{202e}");
        assert_eq!(rendered("{{ [name]|json }}", "<"), "[&quot;&lt;&quot;]");
    }

    #[test]
    fn a_name_stays_one_segment_of_a_url() {
        let source = "{{ url('/groups/{}/offsets', name, page=2, search=none, sort=missing) }}";
        assert_eq!(rendered(source, "b?c %"), "/groups/b%3Fc%20%25/offsets?page=2");
        assert_eq!(rendered(source, "a/&"), "/groups/-/offsets?name=a%2F%26&amp;page=2");
        assert_eq!(rendered(source, ".."), "/groups/-/offsets?name=..&amp;page=2");
    }

    #[test]
    fn an_unknown_number_is_a_dash() {
        assert_eq!(
            rendered("{{ none|number }} {{ missing|bytes }} {{ name|duration }}", "60000"),
            "– – 1 min"
        );
    }
}
