//! Schemas: the types of values.

use std::collections::HashSet;
use std::sync::{Arc, LazyLock};

use crate::error::quoted;
use crate::{DataError, Text, Value};

/// The type of a value, with the schemas of its parts. Kafka: `Schema.Type`.
#[derive(Debug, Clone, PartialEq)]
pub enum Type {
    /// True or false.
    Boolean,
    /// An 8-bit signed integer.
    Int8,
    /// A 16-bit signed integer.
    Int16,
    /// A 32-bit signed integer.
    Int32,
    /// A 64-bit signed integer.
    Int64,
    /// A 32-bit floating-point number.
    Float32,
    /// A 64-bit floating-point number.
    Float64,
    /// Unicode text.
    String,
    /// A sequence of bytes.
    Bytes,
    /// An array, with the schema of its items.
    Array(Arc<Schema>),
    /// A map, with the schemas of its keys and values.
    Map(Arc<Schema>, Arc<Schema>),
    /// A struct, with its fields in order.
    Struct(Vec<Field>),
}

impl Type {
    /// Returns a struct type, after checking that the names of its fields are unique and not empty.
    pub(crate) fn checked_struct(fields: Vec<Field>) -> Result<Self, DataError> {
        let mut names = HashSet::with_capacity(fields.len());
        for field in &fields {
            if field.name.is_empty() {
                return Err(DataError::new("a field of a struct has an empty name"));
            } else if !names.insert(&*field.name) {
                return Err(DataError::new(format!(
                    "a struct has two fields named {}",
                    quoted(&field.name)
                )));
            }
        }
        Ok(Self::Struct(fields))
    }

    /// Returns Kafka's name for the type, in lower case.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Boolean => "boolean",
            Self::Int8 => "int8",
            Self::Int16 => "int16",
            Self::Int32 => "int32",
            Self::Int64 => "int64",
            Self::Float32 => "float32",
            Self::Float64 => "float64",
            Self::String => "string",
            Self::Bytes => "bytes",
            Self::Array(_) => "array",
            Self::Map(..) => "map",
            Self::Struct(_) => "struct",
        }
    }
}

/// A logical type: a meaning that a schema's name gives to a primitive type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Logical {
    /// [`Value::Decimal`], stored as bytes.
    Decimal,
    /// [`Value::Date`], stored as int32.
    Date,
    /// [`Value::Time`], stored as int32.
    Time,
    /// [`Value::Timestamp`], stored as int64.
    Timestamp,
}

/// A field of a struct schema.
#[derive(Debug, Clone, PartialEq)]
pub struct Field {
    /// The field's name, unique in its struct.
    pub name: Text,
    /// The schema of the field's values.
    pub schema: Arc<Schema>,
}

impl Field {
    /// Creates a field.
    pub fn new(name: impl Into<Text>, schema: impl Into<Arc<Schema>>) -> Self {
        Self { name: name.into(), schema: schema.into() }
    }
}

impl<N: Into<Text>, S: Into<Arc<Schema>>> From<(N, S)> for Field {
    fn from((name, schema): (N, S)) -> Self {
        Self::new(name, schema)
    }
}

/// The type of a value, and metadata about it. Kafka: `ConnectSchema`.
///
/// Build a schema once and share it as `Arc<Schema>`: converters and transforms cache their work by its address.
///
/// ```
/// use odeon_connect_data::Schema;
///
/// let user = Schema::structure([("id", Schema::int64()), ("email", Schema::string().optional())]).named("User");
/// assert!(user.field("email").unwrap().schema.optional);
/// ```
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Schema {
    /// The type.
    pub kind: Type,
    /// Whether the value may be null.
    pub optional: bool,
    /// The value that replaces null, unless `replace.null.with.default` is false.
    pub default: Option<Value>,
    /// The name of the schema or of its logical type.
    pub name: Option<Text>,
    /// The version of the named schema.
    pub version: Option<i32>,
    /// A description.
    pub doc: Option<Text>,
    /// Further properties in order, such as a decimal's `scale`.
    pub parameters: Vec<(Text, Text)>,
}

macro_rules! primitives {
    ($($function:ident $kind:ident),*) => {$(
        #[doc = concat!("Returns a required schema of [`Type::", stringify!($kind), "`].")]
        pub fn $function() -> Self {
            Self::new(Type::$kind)
        }
    )*};
}

impl Schema {
    /// Returns a required schema of this type, without metadata.
    pub fn new(kind: Type) -> Self {
        Self {
            kind,
            optional: false,
            default: None,
            name: None,
            version: None,
            doc: None,
            parameters: Vec::new(),
        }
    }

    primitives!(boolean Boolean, int8 Int8, int16 Int16, int32 Int32, int64 Int64);
    primitives!(float32 Float32, float64 Float64, string String, bytes Bytes);

    /// Returns the schema of an array.
    pub fn array(items: impl Into<Arc<Self>>) -> Self {
        Self::new(Type::Array(items.into()))
    }

    /// Returns the schema of a map.
    pub fn map(keys: impl Into<Arc<Self>>, values: impl Into<Arc<Self>>) -> Self {
        Self::new(Type::Map(keys.into(), values.into()))
    }

    /// Returns the schema of a struct, from [`Field`]s or pairs of name and schema.
    pub fn structure(fields: impl IntoIterator<Item = impl Into<Field>>) -> Self {
        Self::new(Type::Struct(fields.into_iter().map(Into::into).collect()))
    }

    /// Returns the schema of decimals with `scale` digits after the point.
    pub fn decimal(scale: i32) -> Self {
        Self::bytes()
            .logical_name("org.apache.kafka.connect.data.Decimal")
            .parameter("scale", scale.to_string())
    }

    /// Returns the schema of [`Value::Date`].
    pub fn date() -> Self {
        Self::int32().logical_name("org.apache.kafka.connect.data.Date")
    }

    /// Returns the schema of [`Value::Time`].
    pub fn time() -> Self {
        Self::int32().logical_name("org.apache.kafka.connect.data.Time")
    }

    /// Returns the schema of [`Value::Timestamp`].
    pub fn timestamp() -> Self {
        Self::int64().logical_name("org.apache.kafka.connect.data.Timestamp")
    }

    fn logical_name(self, name: &'static str) -> Self {
        self.named(Text::from_static(name)).version(1)
    }

    /// Allows null.
    #[must_use]
    pub fn optional(mut self) -> Self {
        self.optional = true;
        self
    }

    /// Sets the default value.
    #[must_use]
    pub fn default_value(mut self, value: impl Into<Value>) -> Self {
        self.default = Some(value.into()).filter(|value| !value.is_null());
        self
    }

    /// Sets the name.
    #[must_use]
    pub fn named(mut self, name: impl Into<Text>) -> Self {
        self.name = Some(name.into());
        self
    }

    /// Sets the version.
    #[must_use]
    pub fn version(mut self, version: i32) -> Self {
        self.version = Some(version);
        self
    }

    /// Sets the description.
    #[must_use]
    pub fn doc(mut self, doc: impl Into<Text>) -> Self {
        self.doc = Some(doc.into());
        self
    }

    /// Sets a parameter.
    #[must_use]
    pub fn parameter(mut self, name: impl Into<Text>, value: impl Into<Text>) -> Self {
        let (name, value) = (name.into(), value.into());
        match self.parameters.iter_mut().find(|(known, _)| *known == name) {
            Some((_, old)) => *old = value,
            None => self.parameters.push((name, value)),
        }
        self
    }

    /// Returns the fields of a struct schema; any other schema has none.
    pub fn fields(&self) -> &[Field] {
        match &self.kind {
            Type::Struct(fields) => fields,
            _ => &[],
        }
    }

    /// Returns the field with this name.
    pub fn field(&self, name: &str) -> Option<&Field> {
        self.fields().iter().find(|field| field.name == name)
    }

    pub(crate) fn position(&self, name: &str) -> Option<usize> {
        self.fields().iter().position(|field| field.name == name)
    }

    /// Returns the logical type that the schema's name selects.
    pub fn logical(&self) -> Option<Logical> {
        match self.name.as_ref()?.strip_prefix("org.apache.kafka.connect.data.")? {
            "Decimal" => Some(Logical::Decimal),
            "Date" => Some(Logical::Date),
            "Time" => Some(Logical::Time),
            "Timestamp" => Some(Logical::Timestamp),
            _ => None,
        }
    }

    /// Returns the `scale` parameter of a decimal schema.
    pub fn scale(&self) -> Option<i32> {
        self.parameters.iter().find(|(name, _)| name == "scale")?.1.parse().ok()
    }

    /// Checks that a value and all its parts have this schema. Kafka: `ConnectSchema.validateValue`.
    ///
    /// # Errors
    /// A part has another type, or is null and required.
    pub fn validate(&self, value: &Value) -> Result<(), DataError> {
        match (&self.kind, value) {
            (_, Value::Null) if self.optional => Ok(()),
            (Type::Array(schema), Value::Array(items)) => {
                items.iter().try_for_each(|item| schema.validate(item))
            }
            (Type::Map(keys, values), Value::Map(entries)) => {
                entries.iter().try_for_each(|(key, value)| {
                    keys.validate(key).and_then(|()| values.validate(value))
                })
            }
            (Type::Struct(fields), Value::Struct(value)) if fields == value.schema().fields() => {
                value.fields().try_for_each(|(field, value)| match value {
                    Value::Null if field.schema.default.is_some() => Ok(()),
                    _ => field.schema.validate(value).map_err(|error| error.in_field(&field.name)),
                })
            }
            _ if self.accepts_scalar(value) => Ok(()),
            _ => Err(self.mismatch(value)),
        }
    }

    /// Returns whether the value is of this primitive or logical type.
    pub(crate) fn accepts_scalar(&self, value: &Value) -> bool {
        matches!(
            (self.logical(), &self.kind, value),
            (None, Type::Boolean, Value::Bool(_))
                | (None, Type::Int8, Value::Int8(_))
                | (None, Type::Int16, Value::Int16(_))
                | (None, Type::Int32, Value::Int32(_))
                | (None, Type::Int64, Value::Int64(_))
                | (None, Type::Float32, Value::Float32(_))
                | (None, Type::Float64, Value::Float64(_))
                | (None, Type::String, Value::String(_))
                | (None, Type::Bytes, Value::Bytes(_))
                | (Some(Logical::Decimal), _, Value::Decimal(_))
                | (Some(Logical::Date), _, Value::Date(_))
                | (Some(Logical::Time), _, Value::Time(_))
                | (Some(Logical::Timestamp), _, Value::Timestamp(_))
        )
    }

    /// Returns the name of the logical type, or else of the type.
    pub(crate) fn type_name(&self) -> &'static str {
        match self.logical() {
            Some(Logical::Decimal) => "decimal",
            Some(Logical::Date) => "date",
            Some(Logical::Time) => "time",
            Some(Logical::Timestamp) => "timestamp",
            None => self.kind.name(),
        }
    }

    pub(crate) fn mismatch(&self, value: &Value) -> DataError {
        let found = match (&self.kind, value) {
            (Type::Struct(_), Value::Struct(_)) => "a struct with other fields",
            _ => value.type_name(),
        };
        DataError::new(format!(
            "the schema requires {}, but the value is {found}",
            self.type_name()
        ))
    }

    /// Returns a required schema of another type with this one's name, version, description and parameters.
    pub(crate) fn with_type(&self, kind: Type) -> Self {
        Self {
            name: self.name.clone(),
            version: self.version,
            doc: self.doc.clone(),
            parameters: self.parameters.clone(),
            ..Self::new(kind)
        }
    }

    /// Returns the shared schema of a primitive type.
    pub(crate) fn shared(kind: &Type, optional: bool) -> Arc<Self> {
        static SHARED: LazyLock<[[Arc<Schema>; 2]; 9]> = LazyLock::new(|| {
            use Type::{Boolean, Bytes, Float32, Float64, Int8, Int16, Int32, Int64, String};
            [Boolean, Int8, Int16, Int32, Int64, Float32, Float64, String, Bytes]
                .map(|kind| [Schema::new(kind.clone()).into(), Schema::new(kind).optional().into()])
        });
        let index = match kind {
            Type::Boolean => 0,
            Type::Int8 => 1,
            Type::Int16 => 2,
            Type::Int32 => 3,
            Type::Int64 => 4,
            Type::Float32 => 5,
            Type::Float64 => 6,
            Type::String => 7,
            Type::Bytes => 8,
            _ => {
                return Arc::new(Self { optional, ..Self::new(kind.clone()) });
            }
        };
        Arc::clone(&SHARED[index][usize::from(optional)])
    }
}
