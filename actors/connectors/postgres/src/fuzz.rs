//! The entry point for fuzzing the parsers of this crate.

use bytes::Bytes;
use odeon_connect::data::Text;
use odeon_connect_cdc::temporal::TimeFormat;
use odeon_connect_cdc::{BinaryMode, DecimalMode, logical};

use crate::config::{HstoreMode, IntervalMode};
use crate::defaults::default_value;
use crate::pgoutput::{self, Logical};
use crate::session::{Frames, Notice};
use crate::types::Codec;

/// Reads the input as every kind of message, and as the text of every type.
///
/// # Panics
/// A decoded value does not have its type's schema.
pub fn decode_anything(input: &[u8]) {
    let mut frames = Frames::default();
    frames.spare().extend_from_slice(input);
    while let Ok(Some(_)) = frames.next() {}
    let bytes = Bytes::copy_from_slice(input);
    drop((Notice::parse(input), pgoutput::frame(bytes.clone()), pgoutput::data_row(bytes.clone())));
    if let Ok(Logical::Row { kind, rest, .. }) = pgoutput::logical(bytes.clone()) {
        drop(pgoutput::row_change(kind, rest));
    }
    let Ok(text) = Text::try_from(bytes) else {
        return;
    };
    let mut codecs = vec![
        Codec::Numeric { format: DecimalMode::Precise.format(None, None), scale: None },
        Codec::Numeric { format: DecimalMode::Precise.format(Some(9), Some(2)), scale: Some(2) },
        Codec::Money { format: DecimalMode::Precise.format(None, Some(2)), digits: 3, scale: 2 },
        Codec::Bytea(BinaryMode::Bytes),
        Codec::Bits(9),
        Codec::TimeTz,
        Codec::TimestampTz(3),
        Codec::Interval(IntervalMode::Numeric),
        Codec::Interval(IntervalMode::String),
        Codec::Hstore(HstoreMode::Map),
        Codec::Point(logical::point().into()),
        Codec::Geometry(logical::geometry().into()),
        Codec::Vector { is_half: true },
        Codec::Array(Codec::Enum(String::new()).into()),
    ];
    for format in [TimeFormat::Millis, TimeFormat::Nanos, TimeFormat::Connect, TimeFormat::Iso] {
        codecs.extend([Codec::Date(format), Codec::Time(format), Codec::Timestamp(format)]);
    }
    for codec in codecs {
        let decoded = codec.decode(text.clone(), &mut None);
        for value in decoded.into_iter().chain(default_value("text", &codec, &text)) {
            assert_eq!(codec.schema().optional().validate(&value), Ok(()));
        }
    }
}
