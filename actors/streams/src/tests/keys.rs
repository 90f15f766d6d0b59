//! The encodings of keys and values.

use std::collections::HashMap;

use proptest::prelude::*;

use super::*;
use crate::key::encoded;
use crate::{Bytes, Format, Json, JsonKey, MessagePack};

type Compound = Windowed<(String, (i64, bool))>;

proptest! {
    #[test]
    fn compound_keys_survive_and_damaged_ones_never_panic(
        key: (String, (i64, bool)), start: i64, end: i64, at: prop::sample::Index, byte: u8, cut: bool,
    ) {
        let key = Windowed { key, start, end };
        let mut bytes = encoded(&key);
        prop_assert_eq!(Compound::decode(&bytes).unwrap(), key);
        let at = at.index(bytes.len());
        if cut { bytes.truncate(at) } else { bytes[at] = byte }
        crate::fuzz::decode(&bytes);
        if let Ok(other) = Compound::decode(&bytes) {
            prop_assert_eq!(encoded(&other), bytes);
        }
    }
}

#[test]
fn equal_json_keys_have_equal_bytes() {
    let map: HashMap<String, u8> = ["d", "b", "a", "c"].map(|name| (name.to_owned(), 1)).into();
    assert_eq!(encoded(&JsonKey(map)), br#"{"a":1,"b":1,"c":1,"d":1}"#);
}

#[test]
fn deep_nesting_is_rejected() {
    let (json, packed) = (
        Bytes::from(vec![b'['; 100_000]),
        Bytes::from(vec![0x91; 100_000]),
    );
    let error = Format::<serde_json::Value>::decode(&Json, &json)
        .unwrap_err()
        .to_string();
    assert!(error.contains("recursion limit"), "{error}");
    let error = Format::<serde_json::Value>::decode(&MessagePack, &packed)
        .unwrap_err()
        .to_string();
    assert!(error.contains("depth limit"), "{error}");
}

#[test]
fn records_are_placed_as_by_javas_producer_and_windows_with_their_key() {
    let mut driver = driver(|plan| {
        let stream = plan.stream(&text("a"));
        stream
            .group_by_key()
            .windowed(crate::Tumbling::of(ms(1)))
            .count("counts")
            .to(&counts());
        stream
            .to(&text("chosen")
                .partitioned_by(|_, value| value.map_or(0, |value| value.len() as u32)));
    })
    .partitions(7);
    for (time, key) in ["a", "b", "c", "d"].into_iter().enumerate() {
        send(&mut driver, "a", key, "ten bytes!", time as i64);
        let expected = odeon_client::partitioner::partition_for_key(key.as_bytes(), 7);
        assert_eq!(driver.read_raw("out").unwrap()[0].partition, Some(expected));
        assert_eq!(driver.read_raw("chosen").unwrap()[0].partition, Some(3));
    }
}
