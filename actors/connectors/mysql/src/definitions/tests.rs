use super::*;

#[test]
fn definitions_of_format_1_are_read() {
    let definition = r#"{"columns":[{"name":"id","type":"int","unsigned":true},
            {"name":"size","type":"enum","labels":["s","m"],"nullable":true}],"primary_key":["id"]}"#;
    let positions = [
        Position {
            partition: json!({"server": "p", "database": "shop", "table": "items"}),
            offset: json!({"format": 1, "definition": definition}),
        },
        Position {
            partition: json!({"server": "p", "database": "shop"}),
            offset: json!({"format": 1, "charset": "latin1"}),
        },
    ];
    let loaded = Definitions::load(&positions, "p").unwrap();
    assert_eq!(loaded.databases["shop"], "latin1");
    let table = loaded.table(&TableName::new("shop", "items")).unwrap();
    let (id, size) = (&table.columns[0], &table.columns[1]);
    assert_eq!((&*id.type_name, id.unsigned, table.key()), ("int", true, vec![0]));
    assert_eq!((&*size.name, size.labels.len(), size.nullable), ("size", 2, true));
}

#[test]
fn an_unreadable_definition_is_a_fatal_error_and_an_unknown_one_is_not() {
    let partition = json!({"server": "p", "database": "d", "table": "t"});
    let load =
        |offset| Definitions::load(&[Position { partition: partition.clone(), offset }], "p");
    for offset in [
        json!({"format": 2, "new": true}),
        json!({"format": 1}),
        json!({"format": 1, "definition": "{}"}),
        json!({"format": 1, "definition": "{"}),
    ] {
        assert!(load(offset).unwrap_err().is_fatal());
    }
    assert!(load(json!({"format": 1, "new": true})).unwrap().is_new(&TableName::new("d", "t")));
}
