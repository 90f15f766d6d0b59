use bytes::Bytes;
use odeon_kernel::Rng;
use odeon_records::{Codec, Compression};
use odeon_schema::metadata::ConfigRecord;
use proptest::prelude::*;

use super::*;

const MAX_BYTES: usize = 100_000;
const SECOND: Duration = Duration::from_secs(1);

/// An image with one subscription: these metrics, every ten seconds.
fn image(metrics: &str) -> MetadataImage {
    let mut image = MetadataImage::new("c");
    for (name, value) in [("metrics", metrics), ("interval.ms", "10000")] {
        let record = ConfigRecord {
            resource_type: ConfigResourceType::ClientMetrics.code(),
            resource_name: "all".to_owned(),
            name: name.to_owned(),
            value: Some(value.to_owned()),
            ..Default::default()
        };
        image.apply(&record.into());
    }
    image
}

fn client(instance_id: Uuid, port: u16) -> ClientInstance<'static> {
    ClientInstance {
        instance_id,
        client_id: "app \"1\"",
        software_name: "suite",
        software_version: "1.0",
        address: "10.0.0.1",
        port,
    }
}

fn telemetry() -> Telemetry {
    Telemetry::new(MAX_BYTES as i32, Arc::new(Rng::from_seed(7)))
}

/// A protobuf field that holds bytes; `number` below 16, fewer than 128 of them.
fn field(number: u8, bytes: &[u8]) -> Vec<u8> {
    let length = u8::try_from(bytes.len()).unwrap();
    assert!(number < 16 && length < 128);
    let mut field = vec![(number << 3) | 2, length];
    field.extend_from_slice(bytes);
    field
}

/// A sum that grows, with one point, as Java's client writes it.
fn payload(name: &str, value: f64) -> Bytes {
    let tag = [field(1, b"node-id"), field(2, &field(1, b"7"))].concat();
    let mut point = vec![(4 << 3) | 1];
    point.extend_from_slice(&value.to_le_bytes());
    point.extend(field(7, &tag));
    let mut sum = field(1, &point);
    sum.extend_from_slice(&[2 << 3, 2, 3 << 3, 1]);
    let metric = [field(1, name.as_bytes()), field(7, &sum)].concat();
    let scope = field(2, &metric);
    field(1, &field(2, &scope)).into()
}

fn push(offer: &Offer, metrics: Bytes) -> PushTelemetryRequest {
    PushTelemetryRequest {
        client_instance_id: offer.instance_id,
        subscription_id: offer.subscription_id,
        metrics,
        ..Default::default()
    }
}

#[test]
fn a_client_asks_pushes_and_is_read() {
    let (telemetry, image) = (telemetry(), image("org.apache"));
    let offer = telemetry.ask(&image, client(Uuid::ZERO, 1), SECOND);
    let offer = offer.unwrap();
    assert!(!offer.instance_id.is_zero());
    assert_eq!(offer.demand.interval_ms, 10_000);

    let client = client(offer.instance_id, 1);
    let metrics = payload("org.apache.kafka.sent", 2.5);
    let pushed = telemetry.push(&image, client, &push(&offer, metrics), SECOND);
    assert_eq!(pushed, Ok(()));
    let expected = format!(
        "# TYPE org_apache_kafka_sent counter\norg_apache_kafka_sent{{client_id=\"app \\\"1\\\"\",\
         client_instance_id=\"{}\",client_software_name=\"suite\",client_software_version=\"1.0\",\
         node_id=\"7\"}} 2.5\n",
        offer.instance_id
    );
    assert_eq!(telemetry.prometheus(SECOND), expected);
    let (later, gone) = (SECOND * 60, SECOND * 62);
    assert_eq!(telemetry.prometheus(later), expected);
    assert_eq!(telemetry.prometheus(gone), "", "a silent client is gone");
}

/// Each step has the time in seconds, the request and its expected result.
#[test]
fn clients_may_send_once_per_interval_and_after_a_subscription_change() {
    let (telemetry, mut image) = (telemetry(), image("a"));
    let instance_id = Uuid([7; 16]);
    let ask = |image: &MetadataImage, port, second| {
        let asked = telemetry.ask(image, client(instance_id, port), SECOND * second);
        asked.map_err(|code| code.name())
    };
    let push = |image: &MetadataImage, offer: &Offer, port, second, terminating| {
        let request = PushTelemetryRequest { terminating, ..push(offer, Bytes::new()) };
        let pushed = telemetry.push(image, client(instance_id, port), &request, SECOND * second);
        pushed.map_err(|code| code.name())
    };
    let throttled = "THROTTLING_QUOTA_EXCEEDED";
    let offer = ask(&image, 1, 100).unwrap();
    assert_eq!(ask(&image, 1, 101), Err(throttled));
    assert_eq!(push(&image, &offer, 1, 102, false), Ok(()), "it has asked");
    assert_eq!(push(&image, &offer, 1, 111, false), Err(throttled));
    assert_eq!(push(&image, &offer, 1, 112, false), Ok(()));

    // The subscription changes. The client learns that from its next push, and requests the new one immediately.
    image = self::image("b");
    let unknown = "UNKNOWN_SUBSCRIPTION_ID";
    assert_eq!(push(&image, &offer, 1, 122, false), Err(unknown));
    let offer = ask(&image, 1, 122).unwrap();
    assert_eq!(ask(&image, 1, 122), Err(throttled));
    assert_eq!(push(&image, &offer, 1, 123, false), Ok(()));

    assert_eq!(push(&image, &offer, 1, 124, true), Ok(()), "the last one");
    let ended = "INVALID_REQUEST";
    assert_eq!(push(&image, &offer, 1, 150, false), Err(ended));
    assert_eq!(ask(&image, 2, 150).unwrap(), offer, "on a new connection");
    assert_eq!(push(&image, &offer, 2, 150, false), Ok(()));
}

#[test]
fn what_cannot_be_kept_is_refused_with_a_reason() {
    let (telemetry, image) = (telemetry(), image("*"));
    let (too_large, invalid) = (ErrorCode::TelemetryTooLarge, ErrorCode::InvalidRecord);
    let codecs = Compression::ALL.map(|codec| (codec, MAX_BYTES + 1, too_large));
    let others = [
        (Compression::None, 0, ErrorCode::None),
        (Compression::None, 3, invalid),
        (Compression::Zstd, 3, invalid),
    ];
    for (number, (codec, zeros, expected)) in codecs.into_iter().chain(others).enumerate() {
        let client = client(Uuid([number as u8 + 1; 16]), 1);
        let offer = telemetry.ask(&image, client, SECOND).unwrap();
        let mut packed = Vec::new();
        let zeros = vec![0; zeros];
        Codec::from(codec).compress_into(&zeros, &mut packed).unwrap();
        let mut request = push(&offer, packed.into());
        request.compression_type = codec.id().cast_signed();
        let pushed = telemetry.push(&image, client, &request, SECOND);
        let code = pushed.err().unwrap_or(ErrorCode::None);
        assert_eq!(code, expected, "{codec:?} {}", zeros.len());
    }
    let client = client(Uuid([99; 16]), 1);
    let offer = telemetry.ask(&image, client, SECOND).unwrap();
    let mut request = push(&offer, Bytes::new());
    request.compression_type = 9;
    let pushed = telemetry.push(&image, client, &request, SECOND);
    assert_eq!(pushed, Err(ErrorCode::UnsupportedCompressionType));
    assert!(telemetry.ask(&image, client, SECOND).is_ok(), "to learn it");
}

#[test]
fn names_become_what_prometheus_allows_and_each_label_is_there_once() {
    let mut labels = Labels::default();
    for (name, value) in [("a-b", "1"), ("a.b", "2"), ("__name__", "x\\y\nz"), ("7", "")] {
        labels.add(name, value);
    }
    let payload = payload("9.metric", f64::NAN);
    let read = otlp::read(&payload, labels, 1_000).unwrap();
    let expected = "# TYPE _9_metric counter\n\
        _9_metric{a_b=\"1\",name__=\"x\\\\y\\nz\",_7=\"\",node_id=\"7\"} NaN\n";
    assert_eq!(exposition::text(&[Arc::new(read)]), expected);
}

proptest! {
    #[test]
    fn whatever_is_pushed_is_read_or_refused_within_its_bound(
        bytes in prop::collection::vec(any::<u8>(), 0..60),
        flips in prop::collection::vec((0..62usize, any::<u8>()), 0..4),
    ) {
        let mut damaged = payload("a", 1.0).to_vec();
        for (at, byte) in flips {
            if let Some(old) = damaged.get_mut(at) {
                *old = byte;
            }
        }
        for payload in [bytes, damaged] {
            if let Ok(read) = otlp::read(&payload.into(), Labels::default(), 100) {
                prop_assert!(read.text_bytes() <= 100);
            }
        }
    }
}
