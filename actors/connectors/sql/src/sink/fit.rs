//! Whether a column keeps a field's value unchanged, and if not, which wider type would.

use jiff::tz::TimeZone;
use odeon_connect::{Schema, Value};

use super::config::Settings;
use super::ddl::created_as;
use super::encode::Encoder;
use super::kind::{Kind, LONG_TEXT, column_type, item_schema, parameter};
use super::row::RowField;
use super::units;
use crate::dialect::{Dialect, Param, hex};
use crate::limit::{
    Limit, Number, Unit, fraction_digits, has_time_of_day, json_escapes_fit, json_numbers_fit,
};
use crate::table::{Class, Column, Table};
use crate::time;

/// The most characters of `utf8mb4` that an index of MySQL can have.
const MAX_INDEXED_CHARS: usize = 768;

pub(super) enum Fitted {
    Exact(Param),
    /// The database will change the value, as the settings allow.
    Rounded(Param),
    Rejected {
        reason: String,
        /// A type for both the column's values and this one.
        wider: Option<String>,
    },
}

/// A value that its column does not keep.
struct Misfit {
    /// Whether the database would change the value. Otherwise it would reject it.
    is_rounded: bool,
    wider: Option<String>,
}

fn rounded(wider: Option<impl Into<String>>) -> Option<Misfit> {
    let wider = wider.map(Into::into);
    Some(Misfit { is_rounded: true, wider })
}

fn overflow(wider: Option<impl Into<String>>) -> Option<Misfit> {
    let wider = wider.map(Into::into);
    Some(Misfit { is_rounded: false, wider })
}

const NONE_WIDER: Option<&str> = None;

pub(super) fn fit(
    field: &RowField<'_>,
    table: &Table,
    column: &Column,
    settings: &Settings,
) -> Fitted {
    let encoder = Encoder { dialect: table.dialect, zone: &settings.zone };
    // The column's older rows were converted in the same way when it was widened, and a restart repeats such rows.
    let widened;
    let value = match *field.value {
        Value::Float32(number)
            if column.limit == Limit::Float64
                && matches!(created_as(column), Some("real" | "FLOAT")) =>
        {
            widened = Value::Float64(number.into());
            &widened
        }
        Value::Bytes(ref bytes)
            if column.class == Class::Text && created_as(column) == Some("bytea") =>
        {
            widened = format!("\\x{}", hex(bytes)).into();
            &widened
        }
        ref value => value,
    };
    // Older rows may have the digits of another unit.
    let is_duration_text = column.class == Class::Text
        && created_as(column).is_some()
        && Kind::of(field.schema, value) == Kind::MicroDuration;
    let class = if is_duration_text { &Class::Interval } else { &column.class };
    let encoded = encoder.encode(class, field.schema, value);
    let check = Check {
        encoder,
        column,
        follows_schema: settings.evolves && !settings.rounds() && !table.is_view,
        schema: field.schema,
        value,
        param: encoded.as_ref().ok(),
    };
    let misfit = check.misfit(&column.class).map(|misfit| Misfit {
        wider: misfit.wider.filter(|_| !column.is_domain && !table.is_view),
        ..misfit
    });
    let reject = |problem: String, wider| Fitted::Rejected {
        reason: format!(
            "the field {:?} does not fit its column in {}, of the type {}: {problem}",
            field.name, table.name, column.sql_type
        ),
        wider,
    };
    if let Some(problem) = units::mismatch(field, column) {
        return reject(problem, None);
    }
    let is_left_to_database =
        |misfit: &Misfit| settings.rounds() && !(settings.evolves && misfit.wider.is_some());
    match (encoded, misfit) {
        // MySQL compares a `FLOAT` as a double, so the key 0.1 would match no row.
        (Ok(Param::Text(text)), None)
            if table.dialect == Dialect::MySql && column.limit == Limit::Float32 =>
        {
            let stored = text.parse::<f32>().map(|number| format!("{:?}", f64::from(number)));
            Fitted::Exact(stored.map_or(Param::Text(text), Param::text))
        }
        (Ok(param), None) => Fitted::Exact(param),
        (Ok(param), Some(misfit)) if misfit.is_rounded && settings.rounds() => {
            Fitted::Rounded(param)
        }
        (Ok(param), Some(misfit)) if is_left_to_database(&misfit) => Fitted::Exact(param),
        (Ok(_), Some(misfit)) => reject(misfit.describe(settings), misfit.wider),
        (Err(what), Some(misfit @ Misfit { wider: Some(_), .. })) => {
            reject(format!("it is {what}{}", misfit.remedy(settings)), misfit.wider)
        }
        (Err(what), _) => reject(format!("it is {what}"), None),
    }
}

impl Misfit {
    fn remedy(&self, settings: &Settings) -> String {
        match &self.wider {
            Some(_) if settings.is_copy => ", and the target cannot widen the column".into(),
            Some(wider) => {
                format!("; change the column to {wider}, or set {}", settings.vendor.evolution)
            }
            None => String::new(),
        }
    }

    fn describe(&self, settings: &Settings) -> String {
        let remedy = self.remedy(settings);
        if self.is_rounded && settings.is_copy {
            format!("its value would be rounded or truncated{remedy}")
        } else if self.is_rounded {
            format!(
                "its value would be rounded or truncated, which needs allow.rounding=true{remedy}"
            )
        } else {
            format!("its value is out of range{remedy}")
        }
    }
}

struct Check<'a> {
    encoder: Encoder<'a>,
    column: &'a Column,
    /// Whether a wider schema widens the column even for a value that fits.
    follows_schema: bool,
    schema: Option<&'a Schema>,
    value: &'a Value,
    /// The value for the column, unless it cannot be encoded.
    param: Option<&'a Param>,
}

impl Check<'_> {
    fn pick<'s>(&self, postgres: &'s str, mysql: &'s str) -> &'s str {
        match self.encoder.dialect {
            Dialect::Postgres => postgres,
            Dialect::MySql => mysql,
        }
    }

    fn misfit(&self, class: &Class) -> Option<Misfit> {
        if self.value.is_null() {
            return None;
        } else if let Some(wider) = self.outgrown(class) {
            return rounded(Some(wider));
        } else if let Class::Array(class) = class {
            let misfit = self.items(class)?;
            let wider = misfit.wider.map(|item| item + "[]");
            return Some(Misfit { wider, ..misfit });
        }
        let text = match self.param {
            Some(Param::Text(text) | Param::Utc(text)) => text,
            _ => "",
        };
        match self.column.limit {
            Limit::None if *class == Class::Point => {
                let srid = self.value.get("srid").and_then(Value::as_i64);
                srid.filter(|srid| *srid != 0).and(rounded(NONE_WIDER))
            }
            Limit::None => None,
            Limit::Boolean | Limit::Integer(..) | Limit::Year => self.integer(),
            Limit::Decimal(precision, scale) => self.decimal(precision, scale),
            Limit::Float32 | Limit::Float64 => self.float(),
            Limit::Chars(_) | Limit::PaddedChars(_) | Limit::Bytes(_) | Limit::PaddedBytes(_) => {
                self.length(text)
            }
            Limit::Bits(length) => self.bits(length),
            Limit::Date => self.date(),
            Limit::Fraction(digits) => self.time(class, text, digits),
            Limit::Interval(unit) if Unit::smallest(text) > unit => rounded(Some("interval")),
            Limit::Labels
                if text.trim().parse::<u64>().is_ok()
                    && !self.column.sql_type.contains(&format!("'{text}'")) =>
            {
                rounded(NONE_WIDER)
            }
            Limit::Jsonb if !json_escapes_fit(text, false) => overflow(Some("json")),
            Limit::JsonNumbers if !json_escapes_fit(text, true) => {
                overflow(created_as(self.column).map(|_| LONG_TEXT))
            }
            Limit::JsonNumbers if !json_numbers_fit(text) => {
                rounded(created_as(self.column).map(|_| LONG_TEXT))
            }
            Limit::Interval(_) | Limit::Labels | Limit::JsonNumbers | Limit::Jsonb => None,
        }
    }

    fn items(&self, class: &Class) -> Option<Misfit> {
        let item = |value: &Value| {
            let schema = item_schema(self.schema);
            let param = self.encoder.encode(class, schema, value).ok();
            let check = Check { schema, value, param: param.as_ref(), ..*self };
            match value {
                Value::Array(_) => check.items(class),
                _ => check.misfit(class),
            }
        };
        match self.value {
            Value::Array(items) => items.iter().find_map(item),
            // PostgreSQL's own text, as the polling source has it.
            Value::String(text) if *class != Class::Text => {
                let items =
                    text.split(['{', '}', ',', '"']).filter(|text| !matches!(*text, "" | "NULL"));
                items.map(Value::from).find_map(|value| item(&value))
            }
            _ => None,
        }
    }

    /// The type for a column that the sink created from a narrower schema. Such a column would take the text `007`
    /// for 7, and `1` for true.
    fn outgrown(&self, class: &Class) -> Option<String> {
        let created = created_as(self.column).filter(|_| self.follows_schema)?;
        let kind = Kind::of(self.schema, self.value);
        // A copy also has the server's text under the schemas of other types.
        let is_string = self.schema.is_none_or(|schema| schema.kind.name() == "string");
        let string = self.value.as_str().filter(|_| kind == Kind::Plain && is_string);
        let is_wider = match (class, kind, string) {
            // MySQL cannot convert bytes that are not UTF-8.
            (Class::Bytes, _, Some(_)) => created == "bytea" && self.schema.is_some(),
            (Class::Text | Class::Bytes, ..) => false,
            // `decimal.handling.mode=string` gives a numeric column the usual text of numbers.
            (Class::Integer | Class::Number, _, Some(text)) if Number::parse(text).is_some() => {
                let digits = text.strip_prefix('-').unwrap_or(text).as_bytes();
                !matches!(digits, [b'0'] | [b'0', b'.', ..] | [b'1'..=b'9', ..])
                    || !digits.iter().all(|byte| byte.is_ascii_digit() || *byte == b'.')
            }
            _ if self.schema.is_none() => false,
            (_, _, Some(_)) => true,
            (Class::Boolean, Kind::Plain, _) => self.value.as_i64().is_some(),
            (Class::Date, Kind::LocalTimestamp(_) | Kind::Timestamp | Kind::IsoTimestamp, _) => {
                true
            }
            (Class::Date | Class::LocalTimestamp, Kind::ZonedTimestamp, _) => {
                self.encoder.dialect == Dialect::Postgres && self.is_utc()
            }
            _ => {
                *class == Class::Number
                    && self.column.limit == Limit::Float32
                    && matches!(self.value, Value::Float64(_))
            }
        };
        let wider =
            is_wider.then(|| column_type(self.encoder.dialect, self.schema, self.value, None));
        // If the sink created it with that type, the user has chosen the current one.
        wider.filter(|wider| !created.starts_with(wider) && Class::of_new(created) != Class::Text)
    }

    fn is_utc(&self) -> bool {
        self.encoder.zone.iana_name() == TimeZone::UTC.iana_name()
    }

    fn length(&self, text: &str) -> Option<Misfit> {
        let unpadded = text.trim_end_matches(' ');
        let (limit, length, least) = match (self.column.limit, self.param?) {
            (Limit::PaddedBytes(limit), Param::Bytes(bytes)) if bytes.len() < limit => {
                return rounded(Some(format!("VARBINARY({limit})")));
            }
            (Limit::Bytes(limit) | Limit::PaddedBytes(limit), Param::Bytes(bytes)) => {
                (limit, bytes.len(), bytes.len())
            }
            (Limit::Bytes(limit), _) => (limit, text.len(), unpadded.len()),
            (Limit::Chars(limit) | Limit::PaddedChars(limit), _) if text.len() <= limit => {
                return None;
            }
            (Limit::Chars(limit), _) => (limit, text.chars().count(), unpadded.chars().count()),
            (Limit::PaddedChars(limit), _) => {
                (limit, unpadded.chars().count(), unpadded.chars().count())
            }
            _ => return None,
        };
        if length <= limit {
            return None;
        }
        // The column may be in an index, which `LONGTEXT` cannot be. It keeps its character set.
        let is_short =
            !self.column.sql_type.contains("text") && !self.column.sql_type.contains("blob");
        let grown = |most: usize| {
            Some(length.next_power_of_two().min(most)).filter(|size| is_short && *size >= length)
        };
        let wider = Some(match (self.encoder.dialect, &self.column.class) {
            (Dialect::Postgres, _) => "text".into(),
            (_, Class::Bytes) => grown(4 * MAX_INDEXED_CHARS)
                .map_or("LONGBLOB".into(), |size| format!("VARBINARY({size})")),
            _ => grown(MAX_INDEXED_CHARS)
                .map_or("LONGTEXT".into(), |size| format!("VARCHAR({size})")),
        });
        // PostgreSQL's `name` and `"char"` drop any excess, and the other types drop spaces.
        let drops_any = self.encoder.dialect == Dialect::Postgres
            && matches!(self.column.limit, Limit::Bytes(_));
        if least <= limit || drops_any { rounded(wider) } else { overflow(wider) }
    }

    fn bits(&self, limit: usize) -> Option<Misfit> {
        let length = match self.param? {
            Param::Text(digits) => digits.len(),
            Param::Bytes(bytes) => {
                let zeros = bytes.iter().take_while(|byte| **byte == 0).count();
                (bytes.len() - zeros) * 8 - bytes.get(zeros)?.leading_zeros() as usize
            }
            Param::Int(number) => 64 - number.leading_zeros() as usize,
            _ => return None,
        };
        let size = parameter(self.schema, "length").map_or(64, |size| size as usize).max(length);
        match self.encoder.dialect {
            _ if length <= limit => None,
            Dialect::Postgres => overflow(Some("varbit")),
            Dialect::MySql => overflow((size <= 64).then(|| format!("BIT({size})"))),
        }
    }

    /// The value as a timestamp column would get it.
    fn as_timestamp(&self) -> Option<String> {
        match self.encoder.encode(&Class::LocalTimestamp, self.schema, self.value) {
            Ok(Param::Text(text)) => Some(text.to_string()),
            _ => None,
        }
    }

    fn date(&self) -> Option<Misfit> {
        let kind = Kind::of(self.schema, self.value);
        if matches!(kind, Kind::Date | Kind::IsoDate) || !has_time_of_day(&self.as_timestamp()?) {
            return None;
        }
        let is_instant = kind == Kind::ZonedTimestamp && self.is_utc();
        rounded(Some(
            self.pick(if is_instant { "timestamptz" } else { "timestamp" }, "DATETIME(6)"),
        ))
    }

    fn time(&self, class: &Class, text: &str, limit: usize) -> Option<Misfit> {
        const DAY_SECONDS: i64 = 86_400;
        let count = self.value.as_i64().unwrap_or(0);
        let is_time = matches!(class, Class::Time | Class::ZonedTime);
        match Kind::of(self.schema, self.value) {
            // The text has only six digits.
            Kind::Time(1_000_000_000) if count % 1_000 != 0 => return rounded(NONE_WIDER),
            Kind::Time(per_second) => {
                let is_in_day = (0..=DAY_SECONDS * per_second).contains(&count);
                if !is_in_day && *class == Class::Time && self.encoder.dialect == Dialect::Postgres
                {
                    return overflow(Some("interval"));
                }
            }
            _ if is_time => {
                let full = self.as_timestamp().and_then(|text| time::parse(&text));
                if full
                    .is_some_and(|full| time::epoch_ms(full).div_euclid(DAY_SECONDS * 1_000) != 0)
                {
                    return rounded(NONE_WIDER);
                }
            }
            _ => {}
        }
        let wider = match (class, self.encoder.dialect) {
            _ if fraction_digits(text) <= limit => return None,
            _ if fraction_digits(text) > 6 => return rounded(NONE_WIDER),
            (Class::Time, _) => self.pick("time", "TIME(6)"),
            (Class::ZonedTime, _) => "timetz",
            (Class::Interval, _) => "interval",
            (Class::LocalTimestamp, _) => self.pick("timestamp", "DATETIME(6)"),
            _ => self.pick("timestamptz", "TIMESTAMP(6)"),
        };
        rounded(Some(wider))
    }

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

    fn integer(&self) -> Option<Misfit> {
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

    fn decimal(&self, precision: i64, scale: i64) -> Option<Misfit> {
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

    fn float(&self) -> Option<Misfit> {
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
