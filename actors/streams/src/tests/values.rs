//! Stored values: both forms, rows of version 0.1.0, and rows that cannot be stored.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use proptest::prelude::*;
use serde::{Deserialize, Serialize};

use super::*;
use crate::state::value::{put_value, read_value};
use crate::{JoinWindow, Json, Sessions, Stream, Suppress, Tumbling};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type")]
enum Event {
    Login { ip: IpAddr },
    Call { to: Vec<SocketAddr> },
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Host {
    Address(Ipv4Addr),
    Name(String),
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Visit {
    from: IpAddr,
    #[serde(flatten)]
    event: Event,
}

fn stored(value: &impl crate::Stored) -> Vec<u8> {
    let mut bytes = Vec::new();
    put_value(&mut bytes, value).unwrap();
    bytes
}

#[test]
fn only_a_value_whose_compact_form_is_unreadable_changes_its_bytes() {
    let ip = IpAddr::from([1, 2, 3, 4]);
    assert_eq!(stored(&ip), b"\x81\xa2V4\x94\x01\x02\x03\x04");
    let bytes = stored(&Event::Login { ip });
    assert_eq!(bytes, b"\x82\xa4type\xa5Login\xa2ip\xa71.2.3.4");
    // This is how version 0.1.0 reads.
    assert_eq!(rmp_serde::from_slice::<Event>(&bytes).unwrap(), Event::Login { ip });
}

#[test]
fn an_address_in_a_flattened_option_is_kept() {
    #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
    struct Row {
        #[serde(flatten)]
        event: Option<Event>,
    }
    let ip = Ipv4Addr::LOCALHOST.into();
    let row = Row { event: Some(Event::Login { ip }) };
    assert_eq!(read_value::<Row>(&stored(&row)).unwrap(), row);
}

proptest! {
    #[test]
    fn addresses_are_read_from_old_and_new_rows_and_corrupt_rows_never_panic(
        from: IpAddr, ip: IpAddr, port: u16, at: prop::sample::Index, byte: u8,
    ) {
        for event in [Event::Login { ip }, Event::Call { to: vec![(ip, port).into(); usize::from(byte % 20)] }] {
            let visit = Visit { from, event };
            for mut bytes in [stored(&visit), rmp_serde::to_vec_named(&visit).unwrap()] {
                prop_assert_eq!(&read_value::<Visit>(&bytes).unwrap(), &visit);
                *at.get_mut(&mut bytes) = byte;
                drop(read_value::<Visit>(&bytes));
            }
        }
    }
}

#[test]
fn an_untagged_address_survives_a_repartition_and_a_restart() {
    let (hosts, host) = (Topic::new("a", Json), Host::Address(Ipv4Addr::LOCALHOST));
    let mut driver = driver(|plan| {
        plan.stream(&hosts).repartition("r").to_table("s");
    });
    driver.send(&hosts, 1, host.clone()).unwrap();
    driver.crash().unwrap();
    assert_eq!(driver.get("s", &1).unwrap(), Some(host));
}

#[test]
fn a_value_that_cannot_be_read_back_is_not_written() {
    #[derive(Clone, Serialize, Deserialize)]
    struct Lossy {
        #[serde(skip_serializing_if = "Vec::is_empty")]
        items: Vec<u8>,
    }
    let error = put_value(&mut Vec::new(), &Lossy { items: Vec::new() }).unwrap_err().to_string();
    assert!(
        error.ends_with("Lossy cannot deserialize what it serializes: missing field `items`"),
        "{error}"
    );
}

#[test]
fn some_of_a_null_value_is_written_only_if_its_type_restores_it() {
    #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
    struct Patch {
        #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "present")]
        note: Option<Option<u8>>,
    }
    fn present<'a, D: serde::Deserializer<'a>>(input: D) -> Result<Option<Option<u8>>, D::Error> {
        Option::deserialize(input).map(Some)
    }
    fn is_rejected(value: impl crate::Stored) -> bool {
        let result = put_value(&mut Vec::new(), &value);
        result.is_err_and(|error| error.to_string().contains("which would become `None`"))
    }
    assert!(is_rejected(Some(())));
    assert!(is_rejected(vec![(1, Ok::<_, u8>(Some(None::<u8>)))]));
    assert!(is_rejected(std::collections::BTreeMap::from([(1, Some(serde_json::Value::Null))])));
    assert_eq!(stored(&(None::<Option<u8>>, Some(Some(1)), Some(((),)))), b"\x93\xc0\x01\x91\xc0");
    for patch in [None, Some(None)].map(|note| Patch { note }) {
        assert_eq!(read_value::<Patch>(&stored(&patch)).unwrap(), patch);
    }
}

#[test]
fn some_none_fails_in_a_store_and_in_a_repartition_topic() {
    let operators: [fn(Stream<'_, String, String>); 2] = [
        |stream| _ = stream.map_values(|_| Some(None::<u8>)).to_table("s"),
        |stream| stream.map_values(|_| Some(None::<u8>)).repartition("r").for_each(drop),
    ];
    for operator in operators {
        let mut driver = cached(driver(|plan| operator(plan.stream(&text("a")))));
        let error =
            driver.send(&text("a"), "k".to_owned(), "v".to_owned()).unwrap_err().to_string();
        assert!(error.contains("which would become `None`"), "{error}");
    }
}

#[test]
fn an_error_handler_gets_only_the_record_that_would_store_some_none() {
    let mut driver = cached(driver(|plan| {
        plan.dead_letters("dead");
        _ = plan.stream(&text("a")).map_values(|text| Some(text.parse::<u8>().ok())).to_table("s");
    }));
    for value in ["1", "x"] {
        send(&mut driver, "a", "k", value, 0);
    }
    assert_eq!(driver.read_raw("dead").unwrap().len(), 1);
    assert_eq!(driver.get("s", &"k".to_owned()).unwrap(), Some(Some(Some(1_u8))));
}

fn append(row: &mut String, value: &impl AsRef<str>) {
    row.push_str(value.as_ref());
}

#[test]
fn only_the_record_that_makes_a_row_too_large_is_skipped() {
    let operators: [fn(Stream<'_, String, String>); 8] = [
        |stream| _ = stream.group_by_key().reduce("s", append),
        |stream| _ = stream.to_table("s"),
        |stream| _ = stream.group_by_key().windowed(Tumbling::of(ms(9))).reduce("s", append),
        |stream| _ = stream.group_by_key().windowed(Sessions::with_gap(ms(9))).reduce("s", append),
        |stream| _ = stream.reorder("s", ms(9)),
        |stream| _ = stream.map_values(Some).changes_to_versioned_table("s", ms(9)),
        |stream| {
            _ = stream.join("s", stream.filter(|_, _| false), JoinWindow::of(ms(9)), |_, _| ())
        },
        |stream| {
            let sizes =
                stream.map_values(|value| Some(value.len())).changes_to_versioned_table("t", ms(9));
            _ = sizes.map_values(|size| "x".repeat(*size)).suppress("s", Suppress::for_time(ms(9)));
        },
    ];
    for (index, operator) in operators.into_iter().enumerate() {
        let mut driver = cached(driver(|plan| {
            plan.dead_letters("dead");
            operator(plan.stream(&text("a")));
        }))
        .configure(|config| config.max_record_bytes = 5000);
        driver.pause();
        for value in ["a", &"x".repeat(5000), "b"] {
            send(&mut driver, "a", "k", value, 0);
        }
        driver.resume().unwrap();
        let letters = driver.read_raw("dead").unwrap();
        let offsets =
            Vec::from_iter(letters.iter().map(|letter| letter.header("__streams.errors.offset")));
        assert_eq!(offsets, [Some("1")], "operator {index}");
        if index == 0 {
            assert_eq!(driver.get("s", &"k".to_owned()).unwrap(), Some("ab".to_owned()));
        }
    }
}

#[test]
fn without_a_handler_a_row_that_is_too_large_names_its_store_and_key() {
    let mut driver = cached(driver(|plan| _ = plan.table("s", &text("a"))));
    let error =
        driver.send(&text("a"), "hot".to_owned(), "x".repeat(1 << 20)).unwrap_err().to_string();
    assert!(error.contains("the row \"hot\" of store s takes"), "{error}");
}
