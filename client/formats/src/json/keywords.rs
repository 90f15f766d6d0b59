//! Compares the keywords that contain no subschema: types, values and bounds.

use super::{TYPES, list};
use crate::ordered::Json;

/// A set of [`TYPES`], one bit each. The bit of `number` stands for the numbers that are not integers.
pub(super) type Types = u8;
pub(super) const ALL: Types = 0x7f;

/// The first incompatibility: its path, a colon and the reason.
pub(super) type Outcome = Result<(), String>;

pub(super) fn require(holds: bool, reason: std::fmt::Arguments<'_>) -> Outcome {
    if holds { Ok(()) } else { Err(format!(": {reason}")) }
}

pub(super) fn values(schema: &Json) -> Option<&[Json]> {
    schema.get("const").map(std::slice::from_ref).or_else(|| schema.get("enum")?.as_array())
}

pub(super) fn named(name: &str) -> Types {
    let bit = TYPES.iter().position(|known| *known == name).map_or(0, |index| 1 << index);
    if name == "number" { bit | named("integer") } else { bit }
}

pub(super) fn type_of(value: &Json) -> Types {
    named(match value {
        Json::Null => "null",
        Json::Bool(_) => "boolean",
        Json::Number(_) if value.as_number::<i128>().is_some() => "integer",
        Json::Number(_) => "number",
        Json::String(_) => "string",
        Json::Array(_) => "array",
        Json::Object(_) => "object",
    })
}

pub(super) fn types_of(schema: &Json) -> Types {
    let declared = match list(schema, "type") {
        [] if *schema != Json::Bool(false) => ALL,
        names => names.iter().filter_map(Json::as_str).fold(0, |all, name| all | named(name)),
    };
    declared
        & values(schema)
            .map_or(ALL, |values| values.iter().fold(0, |all, value| all | type_of(value)))
}

pub(super) fn unchanged(reader: &Json, writer: &Json, keyword: &str) -> Outcome {
    let read = reader.get(keyword).filter(|value| **value != Json::Bool(false));
    require(
        read.is_none() || read == writer.get(keyword),
        format_args!("the reader adds or changes {keyword}"),
    )
}

fn number(schema: &Json, keyword: &str) -> Option<f64> {
    schema.get(keyword)?.as_number()
}

/// Compares `minLength` and `maxLength`, or a pair like them.
pub(super) fn bounds(reader: &Json, writer: &Json, suffix: &str) -> Outcome {
    for (keyword, sign, default) in
        [(format!("min{suffix}"), -1.0, 0.0), (format!("max{suffix}"), 1.0, f64::INFINITY)]
    {
        let [read, written] =
            [reader, writer].map(|schema| sign * number(schema, &keyword).unwrap_or(default));
        require(read >= written, format_args!("the reader's {keyword} is stricter"))?;
    }
    Ok(())
}

pub(super) fn numbers(reader: &Json, writer: &Json) -> Outcome {
    for (keyword, exclusive, sign) in
        [("minimum", "exclusiveMinimum", -1.0), ("maximum", "exclusiveMaximum", 1.0)]
    {
        // The tighter bound, and whether it is included. Draft 4 has a boolean in the exclusive keyword.
        let [read, written] = [reader, writer].map(|schema| {
            let bound =
                |keyword| number(schema, keyword).map_or(f64::INFINITY, |bound| sign * bound);
            let included = bound(keyword) < bound(exclusive)
                && schema.get(exclusive) != Some(&Json::Bool(true));
            (bound(keyword).min(bound(exclusive)), included)
        });
        require(read >= written, format_args!("the reader's {keyword} is stricter"))?;
    }
    let quotient = number(writer, "multipleOf")
        .zip(number(reader, "multipleOf"))
        .map(|(written, read)| written / read);
    // Decimal fractions are not exact in binary.
    match quotient {
        Some(quotient) if (quotient - quotient.round()).abs() <= quotient * 4.0 * f64::EPSILON => {
            Ok(())
        }
        _ => unchanged(reader, writer, "multipleOf"),
    }
}
