//! Schemas and their records. The input is a schema, another schema and a record, separated by tabs.

use odeon_formats::{Format, Import, Schema};

pub(crate) fn check(format: Format, data: &[u8]) {
    let mut parts = data.splitn(3, |&byte| byte == b'\t');
    let [first, second, record] = [(); 3].map(|()| parts.next().unwrap_or_default());
    let [first, second] = [first, second].map(String::from_utf8_lossy);
    let Ok(schema) = Schema::parse(format, &first, &[], true) else {
        // Stored schemas are read with fewer checks.
        let stored = Schema::parse(
            format,
            &first,
            &[Import {
                name: "a",
                text: &second,
            }],
            false,
        );
        return drop(stored.map(|stored| (stored.identity(), stored.decode(record))));
    };
    let stored = Schema::parse(format, &schema.text(), &[], false).expect("the stored text parses");
    // As in Java, an Avro alias can be ambiguous, and one without a namespace gets that of its type when it is printed.
    if !schema.text().contains("aliases") {
        assert_eq!(
            (stored.text(), stored.identity()),
            (schema.text(), schema.identity())
        );
        let problems = schema.incompatibilities(&stored).unwrap_or_default();
        assert!(
            problems.is_empty(),
            "a schema reads its own records: {problems:?}"
        );
    }
    if let Ok(other) = Schema::parse(format, &second, &[], false) {
        drop((
            schema.incompatibilities(&other),
            other.incompatibilities(&schema),
        ));
    }
    let json = schema
        .decode(record)
        .unwrap_or_else(|_| String::from_utf8_lossy(record).into_owned());
    drop(schema.encode(&json));
}
