//! The built-in transforms.

mod cast;
mod extract_field;
mod fields;
mod flatten;
mod headers;
mod hoist_field;
mod insert_field;
mod mask_field;
mod replace_field;
mod routers;
mod set_schema_metadata;
mod timestamp_converter;
mod value_to_key;

use std::sync::Arc;

use crate::{Config, ConfigError, Data, DataError, Factory, Record, Transform, Value};

const PACKAGE: &str = "org.apache.kafka.connect.transforms";

/// Returns the built-in transforms. Those that change a key or a value have two classes, `NAME$Key` and `NAME$Value`.
pub fn transforms() -> Vec<Factory<dyn Transform>> {
    let filter = "Drops every record. Use it with a predicate to drop only some.";
    let mut all = vec![
        whole("Filter", filter, |(): ()| Ok(Filter)),
        headers::drop_headers(),
        headers::insert_header(),
        routers::regex_router(),
        routers::timestamp_router(),
        value_to_key::factory(),
    ];
    let pairs = [
        cast::factories(),
        extract_field::factories(),
        flatten::factories(),
        headers::header_from(),
        hoist_field::factories(),
        insert_field::factories(),
        mask_field::factories(),
        replace_field::factories(),
        set_schema_metadata::factories(),
        timestamp_converter::factories(),
    ];
    all.extend(pairs.into_iter().flatten());
    all.sort_by(|a, b| a.class().cmp(b.class()));
    all
}

/// Returns the factory of a transform that has one class.
fn whole<C: Config, T: Transform + 'static>(
    name: &str,
    documentation: &'static str,
    create: fn(C) -> Result<T, ConfigError>,
) -> Factory<dyn Transform> {
    Factory::<dyn Transform>::new(format!("{PACKAGE}.{name}"), documentation, move |settings| {
        Ok(Box::new(create(settings).map_err(|error| vec![error])?))
    })
}

/// The factories of a transform's `$Key` and `$Value` classes.
type Pair = [Factory<dyn Transform>; 2];

fn pair<C: Config, T: PartTransform + 'static>(
    name: &str,
    documentation: &'static str,
    create: fn(C) -> Result<T, ConfigError>,
) -> Pair {
    [Part::Key, Part::Value].map(|part| {
        Factory::<dyn Transform>::new(
            format!("{PACKAGE}.{name}${part:?}"),
            documentation,
            move |settings| {
                let transform = Box::new(create(settings).map_err(|error| vec![error])?);
                Ok(Box::new(OnPart { part, transform }))
            },
        )
    })
}

/// A transform of either the key or the value.
trait PartTransform: Send {
    /// Returns the new data. `record` is the rest of the record.
    fn apply(&mut self, data: Data, record: &mut Record) -> Result<Data, DataError>;
}

#[derive(Debug, Clone, Copy)]
enum Part {
    Key,
    Value,
}

impl Part {
    fn of(self, record: &mut Record) -> &mut Data {
        match self {
            Self::Key => &mut record.key,
            Self::Value => &mut record.value,
        }
    }
}

struct OnPart {
    part: Part,
    transform: Box<dyn PartTransform>,
}

impl Transform for OnPart {
    fn apply(&mut self, mut record: Record) -> Result<Option<Record>, DataError> {
        let mut data = std::mem::take(self.part.of(&mut record));
        adopt_struct_schema(&mut data);
        *self.part.of(&mut record) = self.transform.apply(data, &mut record)?;
        Ok(Some(record))
    }
}

/// Gives a struct that was passed without a schema its own.
fn adopt_struct_schema(data: &mut Data) {
    if let (None, Value::Struct(value)) = (&data.schema, &data.value) {
        data.schema = Some(Arc::clone(value.schema()));
    }
}

struct Filter;

impl Transform for Filter {
    fn apply(&mut self, _: Record) -> Result<Option<Record>, DataError> {
        Ok(None)
    }
}
