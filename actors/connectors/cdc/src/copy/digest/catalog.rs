//! The SQL of digests: a table's columns, the rule for each type, and the expression that prints it.

use super::{Column, Form, Rule, Scalar};
use crate::Flavor;

/// Follows each column's type through domains and arrays.
const POSTGRES_COLUMNS: &str = "WITH RECURSIVE chain AS (
        SELECT attnum, attname, attgenerated, atttypid AS id, atttypmod AS size, 0 AS arrays, 0 AS depth
        FROM pg_attribute WHERE attrelid = to_regclass({table}) AND attnum > 0 AND NOT attisdropped
    UNION ALL SELECT attnum, attname, attgenerated, CASE typtype WHEN 'd' THEN typbasetype ELSE typelem END,
            CASE typtype WHEN 'd' THEN typtypmod ELSE size END, arrays + (typtype <> 'd')::int, depth + 1
        FROM chain JOIN pg_type t ON t.oid = id
        WHERE typtype = 'd' OR typinput = 'array_in'::regproc AND typdelim = ',')
    SELECT DISTINCT ON (attnum) attname::text, CASE typtype WHEN 'b' THEN typname::text ELSE 'text' END,
        size::text, arrays::text, (attgenerated = 'v'
            OR attgenerated = 's' AND current_setting('server_version_num')::int < 180000)::text
    FROM chain JOIN pg_type t ON t.oid = id ORDER BY attnum, depth DESC";

const MYSQL_COLUMNS: &str = "SELECT column_name, data_type,
        CAST(numeric_precision AS CHAR), '0', 'false'
    FROM information_schema.columns WHERE table_schema = {namespace} AND table_name = {table}
    ORDER BY ordinal_position";

/// A column as its server's catalog describes it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Described {
    /// The column's name.
    pub name: String,
    /// The name of the type below all domains and arrays.
    pub sql_type: String,
    /// The length of a bit string.
    size: Option<u32>,
    /// The number of array types above `sql_type`.
    arrays: u32,
    /// Whether it is a generated column that the server cannot publish.
    is_unpublished: bool,
}

/// The settings of the session that the expressions need.
pub fn session(flavor: Flavor) -> &'static str {
    match flavor {
        Flavor::Postgres => {
            "SET timezone = 'UTC'; SET datestyle = 'ISO'; SET intervalstyle = 'postgres'; \
             SET bytea_output = 'hex'; SET extra_float_digits = 3"
        }
        Flavor::MySql | Flavor::MariaDb => "SET time_zone = '+00:00'",
    }
}

/// The query for [`described`]. Without a namespace, the table is in the session's default one.
pub fn catalog_query(flavor: Flavor, namespace: Option<&str>, table: &str) -> String {
    // Hex means the same under every setting for quotes and backslashes.
    let hex = |text: &str| Vec::from_iter(text.bytes().map(|byte| format!("{byte:02x}"))).concat();
    if flavor == Flavor::Postgres {
        let name = Vec::from_iter(namespace.into_iter().chain([table]).map(quote)).join(".");
        return POSTGRES_COLUMNS
            .replace("{table}", &format!("convert_from(decode('{}', 'hex'), 'UTF8')", hex(&name)));
    }
    let literal = |text: &str| format!("_utf8mb4 X'{}'", hex(text));
    let namespace = namespace.map_or("DATABASE()".to_owned(), literal);
    MYSQL_COLUMNS.replace("{namespace}", &namespace).replace("{table}", &literal(table))
}

fn quote(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Reads the result of [`catalog_query`], in which a null is an empty string.
pub fn described(flavor: Flavor, rows: Vec<Vec<String>>) -> Vec<Described> {
    let column = |row: Vec<String>| {
        let mut cells = row.into_iter();
        let [name, sql_type, size, arrays, unpublished]: [String; 5] =
            std::array::from_fn(|_| cells.next().unwrap_or_default());
        Described {
            name,
            sql_type: if flavor == Flavor::Postgres { sql_type } else { sql_type.to_lowercase() },
            size: size.parse().ok(),
            arrays: arrays.parse().unwrap_or(0),
            is_unpublished: unpublished == "true",
        }
    };
    rows.into_iter().map(column).collect()
}

/// Chooses the rules for a table of a `flavor` source whose copy is in a `target` database.
pub fn columns(
    flavor: Flavor,
    target: Flavor,
    source: &[Described],
    key: &[String],
) -> Vec<Column> {
    let column = |own: &Described| {
        let is_key = key.contains(&own.name);
        let scalar = if flavor == Flavor::Postgres {
            own.postgres_scalar(target)
        } else {
            own.mysql_scalar()
        };
        let arrays = own.arrays + u32::from(matches!(&*own.sql_type, "vector" | "halfvec"));
        let is_compared = is_key || (arrays <= 1 && !own.is_unpublished);
        let rule = is_compared.then_some(Rule { scalar, is_array: arrays > 0 });
        Column { name: own.name.clone(), rule, is_key }
    };
    source.iter().map(column).collect()
}

impl Described {
    fn bits(&self) -> Scalar {
        self.size.and_then(|size| u16::try_from(size).ok()).map_or(Scalar::Text, Scalar::Bits)
    }

    fn postgres_scalar(&self, target: Flavor) -> Scalar {
        match &*self.sql_type {
            "bool" | "int2" | "int4" | "int8" | "oid" | "numeric" | "money" => Scalar::Number,
            "float4" | "halfvec" => Scalar::Float32,
            "float8" | "vector" => Scalar::Float64,
            "bytea" => Scalar::Bytes,
            "bit" => self.bits(),
            "date" => Scalar::Date,
            "timestamp" | "timestamptz" => Scalar::Timestamp,
            "timetz" if target != Flavor::Postgres => Scalar::UtcTime,
            "time" => Scalar::Time,
            "interval" => Scalar::Interval,
            "json" | "jsonb" | "hstore" => Scalar::Json,
            "point" | "geometry" | "geography" => Scalar::Geometry,
            _ => Scalar::Text,
        }
    }

    fn mysql_scalar(&self) -> Scalar {
        match &*self.sql_type {
            "tinyint" | "smallint" | "mediumint" | "int" | "bigint" | "decimal" | "year" => {
                Scalar::Number
            }
            "float" | "vector" => Scalar::Float32,
            "double" => Scalar::Float64,
            "binary" | "varbinary" | "tinyblob" | "blob" | "mediumblob" | "longblob" => {
                Scalar::Bytes
            }
            "bit" => self.bits(),
            "date" => Scalar::Date,
            "datetime" | "timestamp" => Scalar::Timestamp,
            "time" => Scalar::Time,
            "json" => Scalar::Json,
            "geometry" | "point" | "linestring" | "polygon" | "multipoint" | "multilinestring"
            | "multipolygon" | "geomcollection" | "geometrycollection" => Scalar::Geometry,
            _ => Scalar::Text,
        }
    }

    pub(super) fn postgres_expression(&self, rule: Rule) -> (String, Form) {
        let name = quote(&self.name);
        // A cast to text would trim a `char` and add a mask to an `inet`. `IS NULL` is true for a row of nulls.
        let printed = format!("CASE num_nulls({name}) WHEN 0 THEN concat({name}) END");
        let sql = match (&*self.sql_type, self.arrays, rule.scalar) {
            ("bytea", 0, Scalar::Bytes) => format!("encode(sha256({name}), 'hex')"),
            (_, 0, Scalar::Bytes) if !rule.is_array => {
                format!("encode(sha256(convert_to({printed}, 'UTF8')), 'hex')")
            }
            ("bytea", 0, Scalar::Text) => return (format!("encode({name}, 'hex')"), Form::Hex),
            ("money", 0, _) => format!("{name}::numeric::text"),
            ("money", 1, _) => format!("{name}::numeric[]::text"),
            ("hstore", 0, _) => format!("{name}::json::text"),
            ("hstore", 1, _) => format!("{name}::json[]::text"),
            ("float4", ..) => return (printed, Form::Single),
            _ => printed,
        };
        (sql, Form::Plain)
    }

    pub(super) fn mysql_expression(&self, rule: Rule) -> (String, Form) {
        let name = format!("`{}`", self.name.replace('`', "``"));
        let (value, form) = match self.mysql_scalar() {
            _ if rule.scalar == Scalar::Bytes && !rule.is_array => {
                (format!("SHA2({name}, 256)"), Form::Plain)
            }
            _ if self.sql_type == "vector" => (format!("HEX({name})"), Form::Hex),
            Scalar::Bytes | Scalar::Geometry => (format!("HEX({name})"), Form::Hex),
            Scalar::Bits(_) if rule.scalar != Scalar::Number => {
                (format!("BIN({name} + 0)"), Form::Unpadded)
            }
            // The sum has no ZEROFILL.
            Scalar::Number | Scalar::Bits(_) => (format!("{name} + 0"), Form::Plain),
            // Outside JSON, MySQL rounds the text of a computed number to 22 characters.
            Scalar::Float32 | Scalar::Float64 => {
                (format!("JSON_EXTRACT(JSON_ARRAY({name} * 1e0), '$[0]')"), Form::Plain)
            }
            _ => (name.clone(), Form::Plain),
        };
        // A result above `max_allowed_packet` is null. The UUID keeps it from matching anything.
        let text =
            format!("COALESCE(CONVERT({value} USING utf8mb4), CONVERT(UUID() USING utf8mb4))");
        (format!("IF({name} <=> NULL, NULL, {text})"), form)
    }
}
