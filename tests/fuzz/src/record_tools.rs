//! Any bytes as an exported line, as a JSON array, and as a search with a value after a line feed.

use bytes::Bytes;
use odeon_record_tools::array::Splitter;
use odeon_record_tools::filter::{Filter, Query};
use odeon_record_tools::{Fields, lines};

pub(crate) fn check(data: &[u8]) {
    let value = Bytes::copy_from_slice(data);
    let record = Fields { value: Some(&value), ..Fields::default() };
    let _ = lines::parse(data, "t".into());
    let line = lines::to_json("t", 0, 0, record).to_string();
    let imported = lines::parse(line.as_bytes(), "t".into()).map(|line| line.record.value);
    assert_eq!(imported, Ok(Some(value.clone())));

    let (array, mut splitter) = ([&b"["[..], data, b"]"].concat(), Splitter::new(usize::MAX));
    let split = array.iter().try_for_each(|byte| splitter.push(*byte).map(drop));
    let is_valid = serde_json::from_slice::<&serde_json::value::RawValue>(&array).is_ok();
    assert_eq!(split.and_then(|()| splitter.finish()).is_ok(), is_valid);

    let end = data.iter().position(|byte| *byte == b'\n').unwrap_or(data.len());
    let Ok(text) = String::from_utf8(data[..end].to_vec()) else { return };
    let finds = |query: Query, value: Bytes| {
        let record = Fields { value: Some(&value), ..Fields::default() };
        Filter::new(&query)
            .is_ok_and(|mut filter| matches!(filter.matches(record, |_| None), Ok(true)))
    };
    let by_text = Query { text: Some(text.clone()), ..Query::default() };
    finds(Query { fields: vec![text], ..Query::default() }, value.slice(end..));
    finds(by_text.clone(), value.slice(end..));
    assert!(finds(by_text, value));
}
