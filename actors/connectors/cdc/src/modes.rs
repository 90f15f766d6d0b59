//! The handling modes for decimals and binary data.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE};
use bytes::Bytes;
use odeon_connect::data::{Decimal, Struct};
use odeon_connect::{Schema, Value};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::logical;

/// `decimal.handling.mode`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DecimalMode {
    /// Connect's `Decimal`, or `VariableScaleDecimal` if the column has no scale.
    #[default]
    Precise,
    /// The nearest float64.
    Double,
    /// The digits, without an exponent.
    String,
}

/// How the values of one decimal column are written.
#[derive(Debug, Clone, PartialEq)]
pub enum DecimalFormat {
    /// Connect's `Decimal`.
    Fixed {
        /// The number of digits, if the column's type limits it.
        precision: Option<u32>,
        /// The number of digits after the point.
        scale: i32,
    },
    /// `VariableScaleDecimal`, with the schema of its structs.
    Variable(Arc<Schema>),
    /// A float64.
    Double,
    /// A string.
    String,
}

impl DecimalMode {
    /// The format for a column with this precision and scale.
    pub fn format(self, precision: Option<u32>, scale: Option<i32>) -> DecimalFormat {
        match (self, scale) {
            (Self::Precise, Some(scale)) => DecimalFormat::Fixed { precision, scale },
            (Self::Precise, None) => {
                DecimalFormat::Variable(logical::variable_scale_decimal().into())
            }
            (Self::Double, _) => DecimalFormat::Double,
            (Self::String, _) => DecimalFormat::String,
        }
    }
}

impl DecimalFormat {
    /// The required schema of the values.
    pub fn schema(&self) -> Schema {
        match self {
            Self::Fixed { precision, scale } => match precision {
                Some(precision) => Schema::decimal(*scale)
                    .parameter("connect.decimal.precision", precision.to_string()),
                None => Schema::decimal(*scale),
            },
            Self::Variable(schema) => Schema::clone(schema),
            Self::Double => Schema::float64(),
            Self::String => Schema::string(),
        }
    }

    /// Converts a number such as `-12.50`. `None` means that the text is no number or does not fit the format.
    pub fn value(&self, text: &str) -> Option<Value> {
        match self {
            Self::Fixed { scale, .. } => match decimal(text)? {
                exact if exact.scale() == *scale => Some(exact.into()),
                other => other.with_scale(*scale).map(Value::Decimal),
            },
            Self::Variable(schema) => {
                let number = decimal(text)?;
                let values = vec![number.scale().into(), number.unscaled_bytes().clone().into()];
                Struct::new(Arc::clone(schema), values).ok().map(Value::Struct)
            }
            Self::Double => text.parse().ok().map(Value::Float64),
            Self::String => Some(text.into()),
        }
    }
}

/// Parses a decimal, without the allocations of the general parser if it has at most 18 digits.
fn decimal(text: &str) -> Option<Decimal> {
    let unsigned = text.strip_prefix('-').unwrap_or(text);
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
    let digits = || whole.bytes().chain(fraction.bytes());
    if whole.is_empty() || unsigned.len() > 18 || !digits().all(|digit| digit.is_ascii_digit()) {
        return text.parse().ok();
    }
    let magnitude = digits().fold(0, |sum: i64, digit| sum * 10 + i64::from(digit - b'0'));
    let sign = if unsigned.len() < text.len() { -1 } else { 1 };
    Some(Decimal::new((sign * magnitude).into(), fraction.len() as i32))
}

/// `binary.handling.mode`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum BinaryMode {
    /// Bytes.
    #[default]
    Bytes,
    /// A string in base64.
    Base64,
    /// A string in base64 with `-` and `_`.
    Base64UrlSafe,
    /// A string of lower-case hexadecimal digits.
    Hex,
}

impl BinaryMode {
    /// The required schema of the values.
    pub fn schema(self) -> Schema {
        match self {
            Self::Bytes => Schema::bytes(),
            _ => Schema::string(),
        }
    }

    /// Converts a column's bytes.
    pub fn value(self, bytes: Bytes) -> Value {
        match self {
            Self::Bytes => bytes.into(),
            Self::Base64 => STANDARD.encode(bytes).into(),
            Self::Base64UrlSafe => URL_SAFE.encode(bytes).into(),
            Self::Hex => {
                let nibbles = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
                let digits = nibbles.map(|nibble| char::from(b"0123456789abcdef"[nibble as usize]));
                digits.collect::<String>().into()
            }
        }
    }
}
