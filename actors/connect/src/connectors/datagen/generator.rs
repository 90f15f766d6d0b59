//! Generates the random values of a schema. Every step counts toward a record's size limit, which so bounds time too.

use std::ops::Range;
use std::sync::Arc;

use odeon_connect_data::{Decimal, Logical, Schema, Struct, Type, Value};
use odeon_kernel::Rng;
use regex_syntax::hir::{Class, Hir, HirKind};
use serde_json::{Value as Json, json};

const MAX_RECORD_BYTES: usize = 1 << 20;
/// The most repetitions that `*` and `+` add.
const OPEN_REPETITIONS: u32 = 8;

pub(super) struct Generator {
    pub(super) schema: Arc<Schema>,
    pub(super) rule: Rule,
}

/// No list or range of a rule is empty, except the fields of a struct.
pub(super) enum Rule {
    Options(Vec<Value>),
    Integers(Range<i64>),
    Floats(Range<f64>),
    /// Record `n` has `start + (initial - start + n * step) % (restart - start)`.
    Iteration {
        start: i64,
        initial: i64,
        step: i64,
        restart: i64,
    },
    /// The probability of `true`.
    Odds(f64),
    Pattern(Hir),
    /// A prefix and a suffix around a string.
    Affixed(String, Box<Rule>, String),
    Nullable(Box<Rule>),
    Array(Range<i64>, Box<Generator>),
    Map(Range<i64>, Box<[Generator; 2]>),
    Struct(Vec<Generator>),
}

impl Generator {
    /// The value of the record with this number.
    pub(super) fn record(&self, seed: u64, number: u64) -> Result<Value, String> {
        let rng = Rng::from_seed(Rng::from_seed(seed.wrapping_add(number)).next_u64());
        Generation { rng, number, bytes: 0 }.part(self)
    }
}

/// The state while one record is generated.
struct Generation {
    rng: Rng,
    number: u64,
    bytes: usize,
}

impl Generation {
    fn part(&mut self, generator: &Generator) -> Result<Value, String> {
        self.value(&generator.rule, &generator.schema)
    }

    fn value(&mut self, rule: &Rule, schema: &Arc<Schema>) -> Result<Value, String> {
        self.count(size_of::<Value>())?;
        let json = match rule {
            Rule::Options(values) => {
                let value = self.choose(values)?;
                return self.count(value.size_bytes()).map(|()| value.clone());
            }
            Rule::Integers(range) => json!(self.within(range)),
            Rule::Floats(range) => json!(range.start + (range.end - range.start) * self.fraction()),
            &Rule::Iteration { start, initial, step, restart } => {
                let [start, initial, step, restart] =
                    [start, initial, step, restart].map(i128::from);
                json!(
                    (start + (initial - start + i128::from(self.number) * step) % (restart - start))
                        as i64
                )
            }
            Rule::Odds(odds) => json!(self.fraction() < *odds),
            Rule::Pattern(pattern) => {
                let mut text = String::new();
                self.text(pattern, &mut text)?;
                text.into()
            }
            Rule::Affixed(prefix, rule, suffix) => {
                self.count(prefix.len() + suffix.len())?;
                format!("{prefix}{}{suffix}", self.value(rule, schema)?).into()
            }
            Rule::Nullable(_) if self.fraction() < 0.5 => Json::Null,
            Rule::Nullable(rule) => return self.value(rule, schema),
            Rule::Array(lengths, item) => {
                let items = (0..self.within(lengths)).map(|_| self.part(item));
                return items.collect::<Result<_, _>>().map(Value::Array);
            }
            Rule::Map(lengths, parts) => {
                let mut entries = std::collections::BTreeMap::new();
                for _ in 0..self.within(lengths) {
                    entries.insert(self.part(&parts[0])?.to_string(), self.part(&parts[1])?);
                }
                return Ok(Value::Map(
                    entries.into_iter().map(|(key, value)| (key.into(), value)).collect(),
                ));
            }
            Rule::Struct(fields) => {
                return structure(schema, fields.iter().map(|field| self.part(field)));
            }
        };
        typed(&json, schema)
    }

    /// Appends text that matches `pattern`.
    fn text(&mut self, pattern: &Hir, out: &mut String) -> Result<(), String> {
        self.count(1)?;
        match pattern.kind() {
            HirKind::Empty | HirKind::Look(_) => {}
            HirKind::Literal(literal) => {
                self.count(literal.0.len())?;
                out.push_str(&String::from_utf8_lossy(&literal.0));
            }
            HirKind::Class(Class::Bytes(class)) => {
                let printable =
                    class.iter().flat_map(|range| range.start().max(b' ')..=range.end().min(b'~'));
                out.push(char::from(*self.choose(&printable.collect::<Vec<_>>())?));
            }
            HirKind::Class(Class::Unicode(class)) => {
                let range = self.choose(class.ranges())?;
                let mut letters = range.start()..=range.end();
                out.extend(letters.nth(self.rng.below(letters.size_hint().0 as u64) as usize));
            }
            HirKind::Repetition(repeated) => {
                let most = repeated.max.unwrap_or(repeated.min.saturating_add(OPEN_REPETITIONS));
                for _ in 0..self.within(&(repeated.min.into()..i64::from(most) + 1)) {
                    self.text(&repeated.sub, out)?;
                }
            }
            HirKind::Capture(group) => self.text(&group.sub, out)?,
            HirKind::Concat(parts) => parts.iter().try_for_each(|part| self.text(part, out))?,
            HirKind::Alternation(choices) => self.text(self.choose(choices)?, out)?,
        }
        Ok(())
    }

    fn count(&mut self, bytes: usize) -> Result<(), String> {
        self.bytes += bytes;
        match self.bytes {
            ..=MAX_RECORD_BYTES => Ok(()),
            _ => Err(format!("the schema gives a record of more than {MAX_RECORD_BYTES} bytes")),
        }
    }

    fn choose<'a, T>(&self, choices: &'a [T]) -> Result<&'a T, String> {
        let chosen = choices.get(self.rng.below(choices.len() as u64) as usize);
        chosen
            .ok_or_else(|| "a character class of the schema has no printable character".to_owned())
    }

    fn within(&self, range: &Range<i64>) -> i64 {
        range.start.wrapping_add_unsigned(self.rng.below(range.end.abs_diff(range.start)))
    }

    fn fraction(&self) -> f64 {
        self.rng.below(1 << 53) as f64 / (1_u64 << 53) as f64
    }
}

fn structure(
    schema: &Arc<Schema>,
    values: impl Iterator<Item = Result<Value, String>>,
) -> Result<Value, String> {
    let value = Struct::new(Arc::clone(schema), values.collect::<Result<_, _>>()?);
    value.map(Value::Struct).map_err(|error| error.to_string())
}

/// Converts JSON to a value of `schema`.
pub(super) fn typed(json: &Json, schema: &Arc<Schema>) -> Result<Value, String> {
    let int = || i32::try_from(json.as_i64()?).ok();
    let decimal = || {
        let scale = schema.parameters.first()?.1.parse().ok()?;
        Some(Decimal::new((json.as_f64()? * 10_f64.powi(scale)).round() as i128, scale).into())
    };
    let value = match (schema.logical(), &schema.kind, json) {
        (_, _, Json::Null) => schema.optional.then_some(Value::Null),
        (Some(Logical::Date), ..) => int().map(Value::Date),
        (Some(Logical::Time), ..) => int().map(Value::Time),
        (Some(Logical::Timestamp), ..) => json.as_i64().map(Value::Timestamp),
        (Some(Logical::Decimal), ..) => decimal(),
        (_, Type::Boolean, _) => json.as_bool().map(Value::Bool),
        (_, Type::Int32, _) => int().map(Value::Int32),
        (_, Type::Int64, _) => json.as_i64().map(Value::Int64),
        (_, Type::Float32, _) => json.as_f64().map(|number| Value::Float32(number as f32)),
        (_, Type::Float64, _) => json.as_f64().map(Value::Float64),
        (_, Type::String, Json::Number(number)) => Some(number.to_string().into()),
        (_, Type::String, _) => json.as_str().map(Value::from),
        (_, Type::Bytes, _) => json.as_str().map(|text| text.as_bytes().into()),
        (_, Type::Array(schema), Json::Array(items)) => Some(Value::Array(
            items.iter().map(|item| typed(item, schema)).collect::<Result<_, _>>()?,
        )),
        (_, Type::Map(_, schema), Json::Object(entries)) => {
            let entries =
                entries.iter().map(|(key, value)| Ok((key.as_str().into(), typed(value, schema)?)));
            Some(Value::Map(entries.collect::<Result<_, String>>()?))
        }
        (_, Type::Struct(fields), Json::Object(entries)) if entries.len() >= fields.len() => {
            Some(structure(
                schema,
                fields.iter().map(|field| typed(&json[&*field.name], &field.schema)),
            )?)
        }
        _ => None,
    };
    value.ok_or_else(|| {
        format!("{:.100} does not fit its {} schema", json.to_string(), schema.kind.name())
    })
}
