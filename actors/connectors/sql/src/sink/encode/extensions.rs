//! The values of `hstore` and of spatial columns.

use std::borrow::Cow;
use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine};
use odeon_connect::Value;

use super::{Encoded, quoted};
use crate::dialect::{Param, hex};

/// The flag in the type of PostGIS's extended WKB that announces an SRID.
const HAS_SRID: u32 = 0x2000_0000;

/// Takes a map, a struct, the text of a JSON object, or `hstore`'s own text.
pub(super) fn hstore(value: &Value) -> Encoded {
    let text = |value: &Value| (!value.is_null()).then(|| value.to_string());
    let entries: Vec<(String, Option<String>)> = match value {
        Value::Map(entries) => {
            entries.iter().map(|(key, value)| (key.to_string(), text(value))).collect()
        }
        Value::Struct(row) => {
            row.fields().map(|(field, value)| (field.name.to_string(), text(value))).collect()
        }
        Value::String(json) if json.trim_start().starts_with('{') => {
            let object = serde_json::from_str::<BTreeMap<_, _>>(json);
            Vec::from_iter(object.map_err(|_| "not a JSON object of strings")?)
        }
        Value::String(own) => return Ok(Param::Text(own.clone())),
        _ => return Err("not a map"),
    };
    let entry = |(key, value): &(String, Option<String>)| {
        format!("{}=>{}", quoted(key), value.as_deref().map_or("NULL".into(), quoted))
    };
    Ok(Param::text(entries.iter().map(entry).collect::<Vec<_>>().join(",")))
}

/// Takes Debezium's struct, WKB, or any text that PostGIS parses, such as WKT.
pub(super) fn postgis(value: &Value) -> Encoded {
    Ok(Param::text(match value {
        Value::Bytes(wkb) => hex(wkb),
        _ if value.get("wkb").is_some() => hex(&Shape::read(value)?.wkb(true)),
        _ => value.to_string(),
    }))
}

/// MySQL stores the SRID followed by the WKB.
pub(super) fn mysql_geometry(value: &Value) -> Encoded {
    let shape = Shape::read(value)?;
    Ok(Param::Bytes([&shape.srid.to_le_bytes(), &shape.wkb(false)[..]].concat().into()))
}

/// The parts of WKB or of extended WKB.
struct Shape {
    is_little_endian: bool,
    kind: u32,
    /// 0 if it has none.
    srid: u32,
    coordinates: Vec<u8>,
}

impl Shape {
    /// Reads `{wkb, srid}`. Without a schema, the bytes are in Base64.
    fn read(value: &Value) -> Result<Self, &'static str> {
        const INVALID: &str = "a geometry without valid WKB";
        let wkb = match value.get("wkb") {
            Some(Value::Bytes(bytes)) => Cow::Borrowed(&**bytes),
            Some(Value::String(text)) => {
                BASE64_STANDARD.decode(text.as_bytes()).map_err(|_| INVALID)?.into()
            }
            _ => return Err(INVALID),
        };
        let is_little_endian = wkb.first() == Some(&1);
        let word = |start: usize| -> Result<u32, &str> {
            let bytes = *wkb.get(start..).and_then(<[u8]>::first_chunk).ok_or(INVALID)?;
            Ok(if is_little_endian { u32::from_le_bytes(bytes) } else { u32::from_be_bytes(bytes) })
        };
        let kind = word(1)?;
        let embedded = (kind & HAS_SRID != 0).then(|| word(5)).transpose()?;
        let srid = match value.get("srid").and_then(Value::as_i64) {
            Some(srid) => srid.try_into().map_err(|_| "a geometry with an invalid SRID")?,
            None => embedded.unwrap_or(0),
        };
        Ok(Self {
            is_little_endian,
            kind: kind & !HAS_SRID,
            srid,
            coordinates: wkb[embedded.map_or(5, |_| 9)..].to_vec(),
        })
    }

    fn wkb(&self, is_extended: bool) -> Vec<u8> {
        let header: &[u32] = if is_extended && self.srid != 0 {
            &[self.kind | HAS_SRID, self.srid]
        } else {
            &[self.kind]
        };
        let mut wkb = vec![u8::from(self.is_little_endian)];
        for word in header {
            wkb.extend(if self.is_little_endian { word.to_le_bytes() } else { word.to_be_bytes() });
        }
        wkb.extend(&self.coordinates);
        wkb
    }
}
