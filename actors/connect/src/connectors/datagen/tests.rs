use futures_util::FutureExt;
use odeon_connect_data::{JavaRegex, config};

use super::*;
use crate::api::Position;

fn poll(settings: &[(&str, &str)], offset: Option<Json>) -> Result<Vec<Record>> {
    let base =
        [("kafka.topic", "t"), ("max.interval", "0"), ("iterations", "5"), ("random.seed", "1")];
    let pairs = base.iter().chain(settings).map(|&(key, value)| (key.into(), value.into()));
    let task = TaskContext::new("c", 0, 1);
    let position = offset.map(|offset| Position { partition: partition(&task), offset });
    let task = task.with_positions(position.into_iter().collect());
    let polled = async {
        DatagenSource::open(config::parse(&pairs.collect()).unwrap(), &task).await?.poll().await
    };
    Ok(polled.now_or_never().unwrap()?.records().cloned().collect())
}

fn values(kind: &str, arguments: Json) -> Result<Json> {
    let kind = json!({"type": kind, "items": "int", "values": ["null", "long"], "arg.properties": arguments});
    let schema = json!({"type": "record", "name": "r", "fields": [{"name": "a", "type": kind}]});
    let records = poll(&[("schema.string", &schema.to_string())], None)?;
    Ok(records.iter().map(|record| json!(record.value.value.get("a"))).collect())
}

#[test]
fn every_quickstart_gives_valid_records_and_resumes_at_its_position() {
    for ([name, key, _], _) in quickstarts::all() {
        let settings = [("quickstart", &*name.to_uppercase())];
        let records = poll(&settings, None).unwrap();
        assert_eq!(records.len(), 5);
        for Record { key: own, value, .. } in &records {
            value.schema.as_ref().unwrap().validate(&value.value).unwrap();
            assert_eq!(value.value.get(key), Some(&own.value), "{name}");
        }
        assert_eq!(poll(&settings, Some(json!({ITERATION: 3}))).unwrap(), records[3..]);
    }
}

#[test]
fn the_properties_of_a_schema_decide_its_values() {
    let cycle = json!({"iteration": {"start": 3, "restart": 0}, "prefix": "n"});
    assert_eq!(values("string", cycle).unwrap(), json!(["n3", "n2", "n1", "n3", "n2"]));
    assert_eq!(
        values("int", json!({"range": {"min": 7, "max": 8}})).unwrap(),
        json!([7, 7, 7, 7, 7])
    );
    assert_eq!(values("array", json!({"options": [[1, 2]]})).unwrap()[0], json!([1, 2]));
    let pattern = r"^[a-zA-Z0-9]{16}-(é|ü|xy)\d+.$";
    for text in values("string", json!({"regex": pattern})).unwrap().as_array().unwrap() {
        assert!(JavaRegex::new("", pattern).unwrap().matches(text.as_str().unwrap()), "{text}");
    }
}

#[test]
fn an_invalid_schema_key_field_or_position_is_named() {
    let users = ("quickstart", "users");
    for (error, expected) in [
        (poll(&[], None).err(), "one of users, pageviews"),
        (poll(&[users, ("schema.keyfield", "id")], None).err(), "no such field"),
        (poll(&[users], Some(json!({}))).err(), "stored position"),
        (poll(&[("schema.filename", "a.avsc")], None).err(), "file.dirs"),
        (values("int", json!({"options": ["a"]})).err(), "does not fit"),
        (values("int", json!({"ranges": 1})).err(), "\"ranges\""),
        (values("array", json!({"length": i64::MAX})).err(), "more than 1048576 bytes"),
    ] {
        assert!(error.as_ref().unwrap().to_string().contains(expected), "{error:?}");
    }
}

#[test]
fn random_properties_give_records_or_an_error() {
    let rng = Rng::from_seed(1);
    let word = |words: &'static str| words.split(' ').cycle().nth(rng.below(72) as usize).unwrap();
    let leaf = || {
        word("0 3 -1 1e308 -9223372036854775808 9223372036854775807 null [0] \"(\"")
            .parse::<Json>()
            .unwrap()
    };
    for _ in 0..300 {
        let bounds = json!({word("min start initial"): leaf(), word("max step restart"): leaf()});
        let arguments = json!({word("range iteration"): bounds, word("options regex odds prefix keys"): leaf()});
        match values(word("int long double string boolean bytes array map"), arguments) {
            Ok(values) => assert_eq!(values.as_array().unwrap().len(), 5),
            Err(error) => assert!(error.is_fatal()),
        }
    }
}
