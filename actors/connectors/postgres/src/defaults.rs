//! A column's default expression as the default of its schema, by Debezium's rules.

use odeon_connect::Value;

use crate::types::Codec;

const CURRENT_TIMES: [&str; 5] =
    ["current_timestamp", "current_time", "current_date", "localtime", "localtimestamp"];

/// The default for a column of the type `type_name`. A constant gives its value, and a function the type's zero. Any
/// other expression gives none, and so do the types that Debezium does not read defaults of.
pub(crate) fn default_value(type_name: &str, codec: &Codec, expression: &str) -> Option<Value> {
    let zero = match type_name {
        _ if matches!(codec, Codec::Enum(_)) => None,
        "bool" => Some("f"),
        "int2" | "int4" | "int8" | "float4" | "float8" | "bit" | "varbit" => Some("0"),
        "numeric" => Some("0.0"),
        "text" | "varchar" | "bpchar" | "xml" => Some(""),
        "json" | "jsonb" => Some("{}"),
        "uuid" => Some("00000000-0000-0000-0000-000000000000"),
        "date" => Some("1970-01-01"),
        "time" | "interval" => Some("00:00:00"),
        "timestamp" | "timestamptz" => Some("1970-01-01 00:00:00"),
        _ => return None,
    };
    let text = match expression {
        "true" => "t".to_owned(),
        "false" => "f".to_owned(),
        _ if is_call(expression) => zero?.to_owned(),
        _ => constant(expression)?,
    };
    let text = match (codec, text.split_once('.')) {
        // The text of a `numeric` has the column's scale, which the expression may lack.
        (Codec::Numeric { scale: Some(scale @ 1..), .. }, parts) => {
            let (whole, fraction) = parts.unwrap_or((&text, ""));
            format!("{whole}.{fraction:0<width$}", width = *scale as usize)
        }
        _ => text,
    };
    let value = codec.decode(text.into(), &mut None)?;
    // Kafka Connect cannot have a struct as a default.
    (!matches!(value, Value::Null | Value::Struct(_))).then_some(value)
}

/// Whether an expression is a function call, whose [`default_value`] is only a stand-in.
pub(crate) fn is_call(expression: &str) -> bool {
    let expression = expression.strip_prefix('(').unwrap_or(expression);
    let is_name =
        |character: char| character.is_ascii_alphanumeric() || matches!(character, '_' | '.');
    let rest = expression.trim_start_matches(is_name);
    (rest.len() < expression.len() && rest.starts_with('('))
        || CURRENT_TIMES.iter().any(|name| expression.eq_ignore_ascii_case(name))
}

/// The text of a number, or of a string with an optional cast: `'it''s'::text`.
fn constant(expression: &str) -> Option<String> {
    let Some(quoted) = expression.strip_prefix('\'') else {
        return expression.parse::<f64>().is_ok().then(|| expression.to_owned());
    };
    let (text, cast) = quoted.rsplit_once('\'')?;
    (cast.is_empty() || cast.starts_with("::")).then(|| text.replace("''", "'"))
}
