//! Reads metrics as clients push them: `MetricsData` of OpenTelemetry's protobuf schema, gauges and sums.
//!
//! ```text
//! MetricsData      1 ResourceMetrics*
//! ResourceMetrics  1 Resource (1 KeyValue*)   2 ScopeMetrics*
//! ScopeMetrics     2 Metric*
//! Metric           1 name   5 Gauge   7 Sum
//! Gauge, Sum       1 NumberDataPoint*   Sum: 2 temporality   3 is monotonic
//! NumberDataPoint  4 double   6 sfixed64   7 KeyValue*
//! KeyValue         1 key   2 AnyValue (1 string   2 bool   3 int64   4 double)
//! ```
//!
//! It is read field by field, without a message ever being built: an empty one takes two bytes here and
//! some fifty in memory.

use bytes::Bytes;
use odeon_model::ErrorCode;
use odeon_schema::Decoder;

use super::exposition::{Exposition, Kind, Labels};

/// `AggregationTemporality`: since the client's start, not since its last push.
const CUMULATIVE: u64 = 2;

/// A field's value, by how it is written.
enum Field {
    Varint(u64),
    Fixed(u64),
    Bytes(Bytes),
}

/// The next field and its number; `None` for what is none.
fn next(message: &mut Decoder) -> Option<(u32, Field)> {
    let tag = message.uvarint().ok()?;
    let field = match tag & 7 {
        0 => Field::Varint(message.uvarlong().ok()?),
        1 => Field::Fixed(message.i64().ok()?.cast_unsigned().swap_bytes()),
        2 => {
            let length = message.uvarint().ok()?;
            Field::Bytes(message.take(usize::try_from(length).ok()?).ok()?)
        }
        5 => Field::Fixed(message.u32().ok()?.swap_bytes().into()),
        _ => return None,
    };
    Some((tag >> 3, field))
}

/// Shows every field of a message.
fn each(
    message: &Bytes,
    mut show: impl FnMut(u32, Field) -> Result<(), ErrorCode>,
) -> Result<(), ErrorCode> {
    let mut message = Decoder::new(message.clone());
    while message.remaining() > 0 {
        let (number, field) = next(&mut message).ok_or(ErrorCode::InvalidRecord)?;
        show(number, field)?;
    }
    Ok(())
}

/// Shows every field of one number that holds bytes: texts and messages.
fn each_of(
    message: &Bytes,
    wanted: u32,
    mut show: impl FnMut(Bytes) -> Result<(), ErrorCode>,
) -> Result<(), ErrorCode> {
    each(message, |number, field| match field {
        Field::Bytes(bytes) if number == wanted => show(bytes),
        _ => Ok(()),
    })
}

struct Reader {
    read: Exposition,
    max_bytes: usize,
}

/// Reads what a client with these labels pushed, up to `max_bytes` of text.
///
/// # Errors
/// `INVALID_RECORD` if it is not what it should be, `TELEMETRY_TOO_LARGE`.
pub(super) fn read(
    payload: &Bytes,
    mut labels: Labels,
    max_bytes: usize,
) -> Result<Exposition, ErrorCode> {
    let read = Exposition::default();
    let mut reader = Reader { read, max_bytes };
    each_of(payload, 1, |metrics| labels.scoped(|labels| reader.resource(&metrics, labels)))?;
    Ok(reader.read)
}

impl Reader {
    fn resource(&mut self, message: &Bytes, labels: &mut Labels) -> Result<(), ErrorCode> {
        each_of(message, 1, |resource| {
            each_of(&resource, 1, |attribute| label(&attribute, labels))
        })?;
        each_of(message, 2, |scope| each_of(&scope, 2, |metric| self.metric(&metric, labels)))
    }

    fn metric(&mut self, message: &Bytes, labels: &mut Labels) -> Result<(), ErrorCode> {
        let mut name = String::new();
        each_of(message, 1, |text| {
            name = String::from_utf8_lossy(&text).into_owned();
            Ok(())
        })?;
        each(message, |number, field| match (number, field) {
            (5 | 7, Field::Bytes(data)) => {
                let metric = (&*name, kind(&data)?);
                each_of(&data, 1, |point| self.point(metric, &point, labels))
            }
            _ => Ok(()),
        })
    }

    fn point(
        &mut self,
        metric: (&str, Kind),
        message: &Bytes,
        labels: &mut Labels,
    ) -> Result<(), ErrorCode> {
        let mut value = None;
        each(message, |number, field| {
            match (number, field) {
                (4, Field::Fixed(bits)) => value = Some(f64::from_bits(bits)),
                (6, Field::Fixed(whole)) => value = Some(whole.cast_signed() as f64),
                _ => {}
            }
            Ok(())
        })?;
        let Some(value) = value else { return Ok(()) };
        labels.scoped(|labels| {
            each_of(message, 7, |attribute| label(&attribute, labels))?;
            self.read.add(metric, labels, value, self.max_bytes)
        })
    }
}

/// A sum that only grows since the client's start is a counter; a gauge has neither field.
fn kind(data: &Bytes) -> Result<Kind, ErrorCode> {
    let (mut is_cumulative, mut is_monotonic) = (false, false);
    each(data, |number, field| {
        match (number, field) {
            (2, Field::Varint(temporality)) => is_cumulative = temporality == CUMULATIVE,
            (3, Field::Varint(monotonic)) => is_monotonic = monotonic != 0,
            _ => {}
        }
        Ok(())
    })?;
    Ok(match is_cumulative && is_monotonic {
        true => Kind::Counter,
        false => Kind::Gauge,
    })
}

/// A `KeyValue` as a label; a list or a map has no text.
fn label(message: &Bytes, labels: &mut Labels) -> Result<(), ErrorCode> {
    let (mut name, mut value) = (Bytes::new(), String::new());
    each_of(message, 1, |key| {
        name = key;
        Ok(())
    })?;
    each_of(message, 2, |any| {
        each(&any, |number, field| {
            value = match (number, field) {
                (1, Field::Bytes(text)) => String::from_utf8_lossy(&text).into_owned(),
                (2, Field::Varint(truth)) => (truth != 0).to_string(),
                (3, Field::Varint(whole)) => whole.cast_signed().to_string(),
                (4, Field::Fixed(bits)) => f64::from_bits(bits).to_string(),
                _ => String::new(),
            };
            Ok(())
        })
    })?;
    labels.add(&String::from_utf8_lossy(&name), &value);
    Ok(())
}
