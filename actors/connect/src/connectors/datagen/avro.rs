//! Reads an Avro schema with `arg.properties` as a generator. A property that is not implemented is an error.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use odeon_connect_data::{Field, Logical, Schema, Type};
use serde_json::{Value as Json, json};

use super::generator::{Generator, Rule, typed};

pub(super) const ARGUMENTS: &str = "arg.properties";
const KNOWN: [&str; 9] =
    ["options", "range", "iteration", "regex", "length", "odds", "prefix", "suffix", "keys"];

pub(super) fn parse(avro: &Json) -> Result<Generator, String> {
    parse_type(avro, false)
}

/// The JSON parser limits the depth of the recursion.
fn parse_type(avro: &Json, is_optional: bool) -> Result<Generator, String> {
    if let Some(branches) = avro.as_array() {
        let others: Vec<_> = branches.iter().filter(|branch| *branch != "null").collect();
        let [only] = others[..] else {
            return Err("a union must have exactly one type other than null".to_owned());
        };
        let mut generator = parse_type(only, branches.len() > 1)?;
        if generator.schema.optional {
            generator.rule = Rule::Nullable(generator.rule.into());
        }
        return Ok(generator);
    }
    let arguments = &avro[ARGUMENTS];
    let mut names = arguments.as_object().into_iter().flatten().map(|(name, _)| name.as_str());
    if let Some(name) = names.find(|name| !KNOWN.contains(name)) {
        return Err(format!("{ARGUMENTS} has {name:?}; expected {}", KNOWN.join(", ")));
    }
    let (mut schema, mut rule) = schema_and_rule(avro, arguments)?;
    schema.optional = is_optional;
    let schema = Arc::new(schema);
    if let Some(options) = arguments.get("options").or(avro.get("symbols")) {
        let options = options.as_array().filter(|options| !options.is_empty());
        let options = options.ok_or("options must be an array with at least one value")?;
        rule = Rule::Options(
            options.iter().map(|option| typed(option, &schema)).collect::<Result<_, _>>()?,
        );
    } else if let Some(bounds) = arguments.get("iteration") {
        rule = iteration(bounds, &schema)?;
    }
    let [prefix, suffix] =
        ["prefix", "suffix"].map(|name| arguments[name].as_str().unwrap_or_default());
    if !prefix.is_empty() || !suffix.is_empty() {
        rule = Rule::Affixed(prefix.to_owned(), rule.into(), suffix.to_owned());
    }
    Ok(Generator { schema, rule })
}

/// The schema of a type, and its rule unless it has options or an iteration.
fn schema_and_rule(avro: &Json, arguments: &Json) -> Result<(Schema, Rule), String> {
    let range = &arguments["range"];
    let integral = |schema: Schema| {
        integers(range, limits(&schema)).map(|range| (schema, Rule::Integers(range)))
    };
    let floats =
        || Ok::<_, String>(Rule::Floats(float(range, "min", 0.0)?..float(range, "max", 1.0)?));
    let name = avro.as_str().or(avro["type"].as_str()).unwrap_or_default();
    Ok(match (name, avro["logicalType"].as_str()) {
        ("boolean", _) => (Schema::boolean(), Rule::Odds(float(arguments, "odds", 0.5)?)),
        ("int", Some("date")) => integral(Schema::date())?,
        ("int", Some("time-millis")) => integral(Schema::time())?,
        ("int", _) => integral(Schema::int32())?,
        ("long", Some("timestamp-millis")) => integral(Schema::timestamp())?,
        ("long", _) => integral(Schema::int64())?,
        ("float", _) => (Schema::float32(), floats()?),
        ("double", _) => (Schema::float64(), floats()?),
        ("bytes", Some("decimal")) => match integer(avro, "scale", 0)? {
            scale @ 0..=18 => (Schema::decimal(scale as i32), floats()?),
            _ => return Err("the scale of a decimal must be from 0 to 18".to_owned()),
        },
        ("bytes", _) => (Schema::bytes(), pattern(arguments)?),
        ("string" | "enum", _) => (Schema::string(), pattern(arguments)?),
        ("array", _) => {
            let item = parse(&avro["items"])?;
            (Schema::array(item.schema.clone()), Rule::Array(lengths(arguments)?, item.into()))
        }
        ("map", _) => {
            let (key, value) = (
                parse(&json!({"type": "string", ARGUMENTS: arguments["keys"]}))?,
                parse(&avro["values"])?,
            );
            (
                Schema::map(Schema::string(), value.schema.clone()),
                Rule::Map(lengths(arguments)?, [key, value].into()),
            )
        }
        ("record", _) => record(avro)?,
        _ => {
            return Err(format!(
                "the type {name:?} is not supported; expected a primitive, or a record, enum, array or map in full"
            ));
        }
    })
}

fn record(avro: &Json) -> Result<(Schema, Rule), String> {
    let (mut names, mut fields, mut generators) = (BTreeSet::new(), Vec::new(), Vec::new());
    for field in avro["fields"].as_array().ok_or("a record needs an array of fields")? {
        let name = field["name"].as_str().filter(|name| !name.is_empty() && names.insert(*name));
        let name = name.ok_or("each field of a record needs a name of its own")?;
        let generator =
            parse(&field["type"]).map_err(|reason| format!("field {name:?}: {reason}"))?;
        fields.push(Field::new(name, generator.schema.clone()));
        generators.push(generator);
    }
    let name = avro["name"].as_str().ok_or("a record needs a name")?;
    let namespace = avro["namespace"].as_str().filter(|_| !name.contains('.'));
    let name = namespace.map_or(name.to_owned(), |namespace| format!("{namespace}.{name}"));
    Ok((Schema::structure(fields).named(name), Rule::Struct(generators)))
}

/// The default range of a number. Dates are from 1970 to about 2050.
fn limits(schema: &Schema) -> Range<i64> {
    const DAY_MS: i64 = 86_400_000;
    match (schema.logical(), &schema.kind) {
        (Some(Logical::Date), _) => 0..30_000,
        (Some(Logical::Time), _) => 0..DAY_MS,
        (Some(Logical::Timestamp), _) => 0..30_000 * DAY_MS,
        (_, Type::Int32) => i32::MIN.into()..i32::MAX.into(),
        _ => i64::MIN..i64::MAX,
    }
}

fn integer(object: &Json, name: &str, default: i64) -> Result<i64, String> {
    object
        .get(name)
        .map_or(Some(default), Json::as_i64)
        .ok_or_else(|| format!("{name} must be an integer"))
}

fn float(object: &Json, name: &str, default: f64) -> Result<f64, String> {
    object
        .get(name)
        .map_or(Some(default), Json::as_f64)
        .ok_or_else(|| format!("{name} must be a number"))
}

fn integers(bounds: &Json, default: Range<i64>) -> Result<Range<i64>, String> {
    let range = integer(bounds, "min", default.start)?..integer(bounds, "max", default.end)?;
    Some(range)
        .filter(|range| !range.is_empty())
        .ok_or_else(|| "min must be less than max".to_owned())
}

fn lengths(arguments: &Json) -> Result<Range<i64>, String> {
    let length = &arguments["length"];
    match length.as_i64() {
        Some(exact) => Ok(exact..exact.saturating_add(1)),
        None if length.is_null() => Ok(8..16),
        None => integers(length, 0..integer(length, "min", 0)?.saturating_add(16)),
    }
}

fn pattern(arguments: &Json) -> Result<Rule, String> {
    let Range { start, end } = lengths(arguments)?;
    let letters = format!("[a-z]{{{start},{}}}", end - 1);
    let mut parser =
        regex_syntax::ParserBuilder::new().unicode(false).utf8(false).nest_limit(50).build();
    let parsed = parser.parse(arguments["regex"].as_str().unwrap_or(&letters));
    parsed.map(Rule::Pattern).map_err(|error| error.to_string())
}

fn iteration(bounds: &Json, schema: &Schema) -> Result<Rule, String> {
    let (start, limits) = (integer(bounds, "start", 0)?, limits(schema));
    let restart = integer(
        bounds,
        "restart",
        if integer(bounds, "step", 1)? < 0 { limits.start } else { limits.end },
    )?;
    let direction = restart.cmp(&start) as i64;
    let (initial, step) = (integer(bounds, "initial", start)?, integer(bounds, "step", direction)?);
    match step != 0 && step.signum() == direction {
        true => Ok(Rule::Iteration { start, initial, step, restart }),
        false => Err("the step of an iteration must lead from start toward restart".to_owned()),
    }
}
