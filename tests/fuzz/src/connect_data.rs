//! Any bytes as a record for every Connect converter, and as the patterns of the transforms that parse one.
//! Nothing may panic, and a header must keep its bytes.

use bytes::Bytes;
use odeon_connect_data::{Properties, Record, converters, transforms};

fn properties(pairs: &[(&str, &str)]) -> Properties {
    let owned = pairs.iter().map(|(key, value)| (key.to_string(), value.to_string()));
    owned.collect()
}

pub(crate) fn check(data: &[u8]) {
    let bytes = Bytes::copy_from_slice(data);
    for factory in converters() {
        for schemas in ["true", "false"] {
            let config = properties(&[("schemas.enable", schemas)]);
            let mut converter = factory.create(&config).expect("a valid configuration");
            let Ok(decoded) = converter.decode("t", Some(bytes.clone())) else {
                continue;
            };
            let encoded = converter.encode("t", &decoded);
            if factory.is_named("SimpleHeaderConverter") {
                assert_eq!(encoded, Ok(Some(bytes.clone())));
            }
        }
    }

    let text = String::from_utf8_lossy(data);
    let (pattern, input) = text.split_once('\n').unwrap_or((&text, ""));
    let config = properties(&[
        ("regex", pattern),
        ("replacement", input),
        ("format", pattern),
        ("target.type", "string"),
        ("spec", pattern),
    ]);
    let names = ["RegexRouter", "TimestampConverter$Value", "Cast$Value"];
    for factory in transforms() {
        if names.iter().any(|name| factory.is_named(name))
            && let Ok(mut transform) = factory.create(&config)
        {
            let _ = transform.apply(Record::to("db.orders").value(input));
        }
    }
}
