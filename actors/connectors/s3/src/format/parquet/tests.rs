use odeon_connect::Value;
use odeon_connect::data::{Bytes, Decimal, Struct};
use parquet::file::reader::{FileReader, SerializedFileReader};

use super::*;

fn row(schema: &Arc<Schema>, values: Vec<Value>) -> Data {
    Struct::new(Arc::clone(schema), values).unwrap().into()
}

#[test]
fn nested_values_survive_several_row_groups_whose_bytes_are_taken_away() {
    let lists = Schema::array(Schema::array(Schema::int32().optional())).optional();
    let map = Schema::map(Schema::string(), Schema::int64().optional());
    let schema = Arc::new(Schema::structure([("lists", lists), ("map", map)]));
    let inner: Vec<Value> = vec![
        vec![1.into(), Value::Null].into(),
        Value::Array(Vec::new()),
        vec![Value::from(2)].into(),
    ];
    let rows = [
        row(
            &schema,
            vec![
                inner.into(),
                Value::Map(vec![("a".into(), 1_i64.into()), ("b".into(), Value::Null)]),
            ],
        ),
        row(&schema, vec![Value::Null, Value::Map(Vec::new())]),
    ];
    let mut writer = FileWriter::new(Some(&schema), ParquetCodec::Snappy).unwrap();
    let (mut encoder, mut file) = (RowEncoder::default(), Vec::new());
    for (index, row) in rows.iter().cycle().take(3_000).enumerate() {
        let mut record = Vec::new();
        encoder.encode(row, &mut record).unwrap();
        writer.write(&record).unwrap();
        if index % 1_000 == 0 {
            writer.end_row_group().unwrap();
            file.append(writer.output());
        }
    }
    file.extend(writer.finish().unwrap());

    let reader = SerializedFileReader::new(Bytes::from(file)).unwrap();
    assert_eq!(reader.num_row_groups(), 4);
    let read: Vec<_> =
        reader.get_row_iter(None).unwrap().map(|row| row.unwrap().to_string()).collect();
    let expected = [
        r#"{lists: [[1, null], [], [2]], map: {"a" -> 1, "b" -> null}}"#,
        "{lists: null, map: {}}",
    ];
    assert_eq!(read, expected.repeat(1_500));
}

#[test]
fn a_record_that_parquet_cannot_hold_is_rejected() {
    let price = Schema::decimal(2).parameter("connect.decimal.precision", "4");
    let schema = Arc::new(Schema::structure([("price", price)]));
    let empty = Arc::new(Schema::structure(Vec::<(&str, Schema)>::new()));
    for (data, expected) in [
        (Data::from(odeon_connect::json!({"a": 1})), "needs a schema"),
        (Data::from("text"), "needs a struct"),
        (row(&empty, Vec::new()), "no fields"),
        (row(&schema, vec![Value::Null]), "\"price\" is null"),
        (row(&schema, vec![Decimal::new(10_000, 2).into()]), "does not fit decimal(4,2)"),
        (row(&schema, vec![Decimal::new(1, 3).into()]), "does not fit decimal(4,2)"),
    ] {
        let error = RowEncoder::default().encode(&data, &mut Vec::new()).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}
