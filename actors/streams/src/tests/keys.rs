//! The encodings of keys and values.

use std::collections::HashMap;

use proptest::prelude::*;

use super::*;
use crate::key::encoded;
use crate::{Bytes, Format, Json, JsonKey, MessagePack};

type Compound = Windowed<(String, (i64, bool))>;

proptest! {
    #[test]
    fn compound_keys_round_trip_and_corrupt_ones_never_panic(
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
    let (json, packed) = (Bytes::from(vec![b'['; 100_000]), Bytes::from(vec![0x91; 100_000]));
    let error = Format::<serde_json::Value>::decode(&Json, &json).unwrap_err().to_string();
    assert!(error.contains("recursion limit"), "{error}");
    let error = Format::<serde_json::Value>::decode(&MessagePack, &packed).unwrap_err().to_string();
    assert!(error.contains("depth limit"), "{error}");
}

#[test]
fn records_are_placed_as_by_javas_producer_and_windows_with_their_key() {
    let mut driver = driver(|plan| {
        let stream = plan.stream(&text("a"));
        stream.group_by_key().windowed(crate::Tumbling::of(ms(1))).count("counts").to(&counts());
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

#[test]
fn a_uuid_key_has_the_bytes_of_javas_serde_and_no_other_spelling() {
    let text = "67e55044-10b1-426f-9247-bb680e5fe0c8";
    let key = uuid::Uuid::decode(text.as_bytes()).unwrap();
    assert_eq!(encoded(&key), text.as_bytes());
    for other in [text.to_uppercase(), text.replace('-', "")] {
        assert!(uuid::Uuid::decode(other.as_bytes()).is_err());
    }
}

#[test]
fn a_query_uses_the_declared_partitioner() {
    let plan = Plan::new("test");
    plan.table("s", &text("a").partitioned_by_crc32());
    let topology = plan.build().unwrap();
    let counts = topology.partition_counts(&|_| Some(1000)).unwrap();
    let query = topology.key_value_store::<String, String>("s").unwrap();
    // The check value of CRC-32 is 3,421,780,262.
    assert_eq!(query.partition(&"123456789".to_owned(), &counts), 262);
}
