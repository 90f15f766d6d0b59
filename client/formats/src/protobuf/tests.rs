use prost_reflect::prost_types::FileDescriptorProto;

use super::*;

fn parse(text: &str) -> Schema {
    Schema::parse(text, &[], true).unwrap()
}

fn proto3(body: &str) -> Result<Schema, Error> {
    Schema::parse(&format!("syntax = 'proto3'; package shop;\n{body}"), &[], true)
}

#[test]
fn the_text_has_confluents_layout_whatever_the_input_has() {
    let text =
        "\u{feff}syntax='proto3';\r\n// }\r\npackage shop; message M{map<string,int32> m=1;}";
    let schema = crate::Schema::parse(crate::Format::Protobuf, text, &[], true).unwrap();
    assert_eq!(
        schema.text(),
        "syntax = \"proto3\";\npackage shop;\n\nmessage M {\n  map<string, int32> m = 1;\n}\n"
    );
}

#[test]
fn printing_keeps_the_whole_descriptor() {
    let text = r#"package p; import public "confluent/meta.proto"; option optimize_for = CODE_SIZE;
        message M {
          required bytes b = 2 [default = "\0\"", json_name = "x"];
          optional string s = 1 [default = "é\n", (confluent.field_meta) = { tags: ["a", "b"] params { key: "k" } }];
          optional double d = 3 [default = -inf]; optional E e = 4 [default = A]; repeated int32 r = 6 [packed = true];
          oneof o { M m = 5; } extensions 100 to max; reserved 7, 8 to 9; reserved "old";
          enum E { option allow_alias = true; B = 1; A = -1 [deprecated = true]; C = 1; reserved 5 to max; }
        }
        extend M { optional int32 more = 100; }
        service S { rpc Get(M) returns (stream M) { option deprecated = true; } }"#;
    let original = Schema::parse(text, &[], false).unwrap();
    for copy in [original.text(), original.serialized()] {
        assert_eq!(parse(&copy).serialized(), original.serialized());
    }
    assert_eq!(parse(&original.normalized()).identity(), original.identity());
}

#[test]
fn indexes_count_only_the_map_entries_that_the_text_has() {
    let implied = proto3("message M { map<int32, int32> m = 1; message N {} }").unwrap();
    let entry = "message MEntry { option map_entry = true; int32 key = 1; int32 value = 2; }";
    let explicit =
        proto3(&format!("message M {{ repeated MEntry m = 1; {entry} message N {{}} }}")).unwrap();
    for (schema, bytes) in [(&implied, [4, 0, 0]), (&explicit, [4, 0, 2])] {
        let copy = parse(&schema.serialized());
        let message = copy.take_indexes(&mut &bytes[..]).unwrap();
        assert_eq!((message.name(), indexes(&message)), ("N", bytes.to_vec()));
        assert_eq!(copy.identity(), schema.identity());
        assert_eq!(copy.text().contains("map<"), schema.text().contains("map<"));
    }
    assert_eq!(implied.normalized(), explicit.normalized());
    assert_ne!(implied.identity(), explicit.identity());
}

#[test]
fn every_built_in_file_compiles() {
    let imports: String =
        built_in::FILES.iter().map(|(name, _)| format!("import '{name}';")).collect();
    assert_eq!(proto3(&imports).unwrap().file.dependencies().len(), built_in::FILES.len());
}

#[test]
fn an_invalid_schema_is_rejected_with_the_cause() {
    assert!(Schema::parse("YgER", &[], true).unwrap_err().0.contains("syntax"));
    let deep = format!("option (a) = {}", "{ a: /* } */ '}' ".repeat(100_000));
    for (body, cause) in [
        ("message M { Missing a = 1; }", "line 2:13: name 'Missing' is not defined"),
        ("import 'other.proto';", "other.proto"),
        ("message M { option map_entry = true; }", "map entry"),
        (&deep, "nests"),
    ] {
        let error = proto3(body).unwrap_err().0;
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn a_change_in_an_imported_message_is_found() {
    let [reader, writer] = ["int32", "string"].map(|kind| {
        let text = &format!("message P {{ optional {kind} a = 1; }}");
        Schema::parse(
            "import 'p'; message M { optional P p = 1; }",
            &[Import { name: "p", text }],
            true,
        )
        .unwrap()
    });
    let expected = "P.a: the reader's type int32 cannot read the writer's string";
    assert_eq!(reader.incompatibilities(&writer).unwrap(), [expected]);
}

#[test]
fn records_convert_to_and_from_json() {
    let schema = proto3("message M { int32 item_count = 1; string name = 2; }").unwrap();
    assert_eq!(schema.encode(r#"{"item_count": 3}"#).unwrap(), [0, 8, 3]);
    assert_eq!(schema.decode(&[0, 8, 3]).unwrap(), r#"{"item_count":3,"name":""}"#);
    assert!(schema.encode(r#"{"count": 3}"#).is_err());
    for bytes in [&[][..], &[2, 2], &[0, 8]] {
        assert!(schema.decode(bytes).is_err());
    }
}

#[test]
fn deeply_nested_any_values_are_rejected() {
    use prost::Message;
    let schema =
        proto3("import 'google/protobuf/any.proto'; message M { google.protobuf.Any a = 1; }")
            .unwrap();
    let payload = (0..2000).fold(Vec::new(), |value, _| {
        let any = prost_reflect::prost_types::Any {
            type_url: "type.googleapis.com/shop.M".to_owned(),
            value,
        };
        [vec![10], any.encode_length_delimited_to_vec()].concat()
    });
    assert!(schema.decode(&[vec![0], payload].concat()).unwrap_err().0.contains("nests"));
}

#[test]
fn a_descriptor_with_a_long_service_name_is_rejected() {
    let mut file = FileDescriptorProto::default();
    file.service.push(Default::default());
    file.service[0].name = Some("S".repeat(MAX_NAME_BYTES + 1));
    let text = BASE64_STANDARD.encode(prost::Message::encode_to_vec(&file));
    assert!(Schema::parse(&text, &[], false).unwrap_err().0.contains("longer than"));
}

#[test]
fn a_record_of_too_many_messages_is_rejected_before_it_is_built() {
    let schema = proto3("message M { repeated M m = 1; }").unwrap();
    let chain = (0..50).fold(Vec::new(), |inner, _| [vec![10, inner.len() as u8], inner].concat());
    let read = |chains| schema.read(&[vec![0], chain.repeat(chains)].concat()).map(drop);
    assert_eq!(read(10), Ok(()));
    assert!(read(2_500).unwrap_err().0.contains("too many values"));
}

#[test]
fn a_record_without_a_required_field_is_not_written() {
    let schema = parse("message M { required int32 a = 1; repeated M m = 2; }");
    assert_eq!(schema.encode(r#"{"a": 0}"#).unwrap(), [0, 8, 0]);
    let error = schema.encode(r#"{"a": 0, "m": [{}]}"#).unwrap_err();
    assert_eq!(error.0, "the required field M.a is missing");
}

#[test]
fn options_that_print_a_long_name_many_times_are_rejected() {
    let name = "n".repeat(1_000);
    let text = format!(
        "import 'google/protobuf/descriptor.proto'; enum E {{ {name} = 0; }}
         extend google.protobuf.FileOptions {{ repeated E e = 1000; }}"
    );
    let (mut descriptor, mut options) = (parse(&text).file.encode_to_vec(), Vec::new());
    prost::encoding::bytes::encode(1000, &vec![0; 5_000], &mut options);
    prost::encoding::bytes::encode(8, &options, &mut descriptor);
    let error = Schema::parse(&BASE64_STANDARD.encode(descriptor), &[], false).unwrap_err();
    assert!(error.0.contains("the options have more than"), "{error}");
}

#[test]
fn a_shrunk_schema_is_small_and_has_the_same_records() {
    let mut schema = proto3(
        "import 'confluent/meta.proto'; message M { map<int32, int32> m = 1;
         repeated int32 r = 2 [packed = false, (confluent.field_meta).doc = 'kept']; }",
    )
    .unwrap();
    assert!(schema.shrink() < 64 << 10);
    let (json, bytes) = (r#"{"m":{"1":2},"r":[3]}"#, [0, 10, 4, 8, 1, 16, 2, 16, 3]);
    assert_eq!(schema.encode(json).unwrap(), bytes);
    assert_eq!(schema.decode(&bytes).unwrap(), json);
    assert!(schema.text().contains("kept"));

    let text = "import 'google/protobuf/descriptor.proto'; message M { google.protobuf.FileOptions o = 1; }
                extend google.protobuf.FileOptions { int32 e = 1000; }";
    let mut schema = proto3(text).unwrap();
    schema.shrink();
    assert!(schema.encode(r#"{"o": {"deprecated": true}}"#).is_ok());
}

#[test]
fn confluents_options_need_no_import_in_any_package() {
    for package in ["shop", "io.confluent.demo"] {
        let schema = parse(&format!(
            "syntax = 'proto3'; package {package}; option (confluent.file_meta).doc = 'f';
             message M {{ message N {{ int32 a = 1
               [(confluent.field_meta) = {{ params: [{{ key: 'k', value: 'v' }}] }}]; }}
               enum E {{ A = 0 [(confluent.enum_value_meta).doc = 'e']; }} }}"
        ));
        assert!(schema.text().contains(r#"key: "k", value: "v""#));
        assert_eq!(parse(&schema.serialized()).identity(), schema.identity());
    }
}

#[test]
fn a_stored_schema_may_have_undefined_options_and_keeps_them() {
    let text = "syntax = 'proto3'; message M { int32 a = 1 [(rules).min = 1, (confluent.field_meta).doc = 'd']; }";
    let stored = Schema::parse(text, &[], false).unwrap();
    assert_eq!(stored.decode(&[0, 8, 3]).unwrap(), r#"{"a":3}"#);
    assert_eq!([stored.text(), stored.normalized()], [text; 2]);
    assert!(Schema::parse(text, &[], true).unwrap_err().0.contains("rules"));
}
