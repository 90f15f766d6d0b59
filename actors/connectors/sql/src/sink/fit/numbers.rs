//! Whether a numeric or boolean column keeps a value.

use odeon_connect::{Schema, Value};

use super::{Check, Misfit, NONE_WIDER, overflow, rounded};
use crate::dialect::{Dialect, Param};
use crate::limit::{Limit, Number};
use crate::table::Class;

impl Check<'_> {
    /// The value as a finite number, if it is one.
    fn number(&self) -> Option<Number> {
        match self.encoder.encode(&Class::Number, self.schema, self.value).ok()? {
            Param::Int(number) => Number::parse(&number.to_string()),
            Param::Text(text) => Number::parse(&text),
            _ => None,
        }
    }

    fn is_float(&self) -> bool {
        matches!(self.value, Value::Float32(_) | Value::Float64(_))
    }

    pub(super) fn integer(&self) -> Option<Misfit> {
        let number: Option<i128> = match (self.column.limit, self.param) {
            // PostgreSQL keeps or rejects anything but an integer.
            (Limit::Boolean, _) => Some(self.value.as_i64()?.into()),
            (_, Some(Param::Int(number))) => Some((*number).into()),
            (_, Some(Param::Text(text))) => text.parse().ok(),
            _ => None,
        };
        let (least, greatest) = match self.column.limit {
            Limit::Integer(least, greatest) => (least, greatest),
            Limit::Year if number != Some(0) => (1901, 2155),
            _ => (0, 1),
        };
        let holds = |bits: u32| {
            let range = -1i128 << (bits - 1)..1 << (bits - 1);
            number.is_some_and(|number| range.contains(&number)) && range.contains(&greatest)
        };
        let wider = match number {
            Some(number) if (least..=greatest).contains(&number) => return None,
            _ if holds(32) && !matches!(self.value, Value::Int64(_)) => {
                Some(self.pick("integer", "INT").into())
            }
            _ if holds(64) => Some(self.pick("bigint", "BIGINT").into()),
            _ if self.is_float() && greatest < 1 << 53 => {
                Some(self.pick("double precision", "DOUBLE").into())
            }
            _ => self.decimal_type(&self.number()?, 20, 0),
        };
        match self.column.limit {
            Limit::Integer(..) => overflow(wider),
            _ => rounded(wider),
        }
    }

    pub(super) fn decimal(&self, precision: i64, scale: i64) -> Option<Misfit> {
        let number = self.number()?;
        let wider = || match &self.column.sql_type {
            name if name.starts_with("float") || name.starts_with("double") => {
                Some("DOUBLE".into())
            }
            _ => self.decimal_type(&number, precision - scale, scale),
        };
        if number.whole_digits() > precision - scale {
            overflow(wider())
        } else if number.scale() > scale
            || (self.column.sql_type.starts_with("float") && !number.fits::<f32>())
        {
            rounded(wider())
        } else if self.column.sql_type.starts_with("double") && !number.fits::<f64>() {
            rounded(NONE_WIDER)
        } else {
            None
        }
    }

    /// A decimal type for `number`, and for a column with these digits before and after the point. MySQL has at most
    /// 65 digits, and 30 after the point. It rejects the change if a row needs more digits before the point.
    fn decimal_type(&self, number: &Number, whole_digits: i64, scale: i64) -> Option<String> {
        if self.encoder.dialect == Dialect::Postgres {
            return Some("numeric".into());
        }
        let most = 30.min(65 - number.whole_digits().max(whole_digits.min(35)));
        let least = scale.max(number.scale());
        let preferred = match self.schema.and_then(Schema::scale) {
            Some(scale) => scale.into(),
            None if number.scale() > scale => most,
            None => scale,
        };
        (least <= most).then(|| format!("DECIMAL(65, {})", preferred.clamp(least, most)))
    }

    pub(super) fn float(&self) -> Option<Misfit> {
        let is_single = self.column.limit == Limit::Float32;
        match *self.value {
            Value::Float32(_) => return None,
            Value::Float64(number) if !is_single || f64::from(number as f32) == number => {
                return None;
            }
            _ => {}
        }
        let number = self.number()?;
        // A `real` prints the double 0.1 as 0.1, but not after the column has been widened for another value.
        let is_double = self.follows_schema && self.schema.is_some() && self.is_float();
        if (is_single && !is_double && number.fits::<f32>()) || (!is_single && number.fits::<f64>())
        {
            return None;
        }
        // MySQL's `DECIMAL` would round the column's smallest values.
        rounded(match self.encoder.dialect {
            Dialect::Postgres if self.is_float() => Some("double precision"),
            Dialect::Postgres => Some("numeric"),
            Dialect::MySql => (is_single && number.fits::<f64>()).then_some("DOUBLE"),
        })
    }
}
