use proptest::prelude::*;

use super::*;

/// The source's type and text, the target's type, its text for the same value, and its text for another value.
/// A type is `DIALECT NAME SIZE ARRAYS`.
const CASES: &str = r#"pg bool|t|my tinyint|1|2
pg numeric|-1.5|my decimal|-1.5000|-1.5000000000000000000001
pg numeric|0.00|my decimal|0|0.01
pg int8|100|pg numeric|100.0|10
pg int4|7|pg text|7|007
pg numeric|NaN|pg numeric|NaN|0
pg float4|0.1|my float|0.10000000149011612|0.10000000894069672
pg float4|0.1|pg float8|0.1|0.1000000001
my double|0.10000000149011612|pg float8|0.10000000149011612|0.1
pg float8|1e+300|my double|1e300|1e-300
pg bpchar|é |my longtext|é |é
my bit 1|1|pg bool|t|f
my bit 7|101|pg varbit|0000101|101
pg bit 10|0100000010|my longblob|0201|0102
pg date|2026-01-02|my datetime|2026-01-02 00:00:00.000000|2026-01-02 00:00:00.000001
my date|0000-00-00|my date|0000-00-00|1970-01-01
pg date|0001-01-01 BC|pg date|0001-01-01 BC|0001-01-01
pg timestamptz|2026-01-02 03:04:05.6+00|my datetime|2026-01-02 03:04:05.600000|2026-01-02 03:04:05.060000
my time|-00:00:00.01|my time|-00:00:00.010000|00:00:00.010000
pg timetz|01:00:00+05:30|my time|19:30:00.000000|01:00:00.000000
pg timetz|12:00:00+02|pg timetz|12:00:00+02|10:00:00+00
pg interval|-1 years +3 days -04:05:06.7|my varchar|P-1Y0M3DT-4H-5M-6.7S|P-1Y0M3DT-4H-5M6.7S
pg interval|1 day|pg interval|1 day|24:00:00
pg json| {"b":[1e2,null],"a":"\u00e9"}|my json|{"a": "é", "b": [100.0, null]}|{"a": "é", "b": ["100", null]}
pg jsonb|9007199254740993|my json|9007199254740993|9007199254740992
pg point|(0,2)|my point|00000000010100000000000000000000000000000000000040|00
my geometry|E6100000010700000000000000|pg geometry|0107000020E610000000000000|010700000000000000
pg geometry|0107000020E610000000000000|pg jsonb|{"wkb":"AQcAAAAAAAAA","srid":4326}|{"wkb":"AQcAAAAAAAAA"}
pg text -1 1|{"a,\"",NULL,"NULL",""}|my json|["a,\"", null, "NULL", ""]|["a,\"", null, null, ""]
pg int4 -1 1|{{1},{2}}|pg int4 -1 1|{{1},{2}}|{1,2}
pg int4 -1 1|[0:0]={1}|pg int4 -1 1|[0:0]={1}|{1}
pg jsonb -1 1|{"null"}|pg jsonb|["null"]|[null]
pg bytea -1 1|{"\\x00ff"}|my json|["AP8="]|["AP4="]
pg date -1 1|{1969-12-31}|my json|[-1]|[1]
pg timestamp -1 1|{"1970-01-01 00:00:01.5"}|my json|[1500000]|[1500]
pg time -1 1|{00:00:01}|my json|[1000000]|[1000]
pg numeric -1 1|{-25.60}|my json|[{"scale":1,"value":"/wA="}]|[{"scale":1,"value":"AQA="}]
pg vector|[0.1,2]|pg float8 -1 1|{0.1,2}|{2,0.1}
my vector|CDCCCC3D|pg float4 -1 1|{0.1}|{}"#;

fn table(definition: &str) -> (Flavor, Vec<Described>) {
    let flavor = if definition.starts_with("pg") { Flavor::Postgres } else { Flavor::MySql };
    let row = ["c"].into_iter().chain(definition.split(' ').skip(1)).map(String::from).collect();
    (flavor, described(flavor, vec![row]))
}

fn cases() -> impl Iterator<Item = (Digester, Digester, [&'static str; 3])> {
    CASES.lines().map(|line| {
        let fields = Vec::from_iter(line.split('|'));
        let ((from, source), (to, target)) = (table(fields[0]), table(fields[2]));
        let rules = columns(from, to, &source, &[]);
        (
            Digester::new(from, &rules, &source),
            Digester::new(to, &rules, &target),
            [fields[1], fields[3], fields[4]],
        )
    })
}

#[test]
fn digests_are_equal_only_for_equal_values() {
    for (source, target, [value, same, other]) in cases() {
        let expected = source.digest([Some(value.as_bytes())]);
        assert_eq!(expected, target.digest([Some(same.as_bytes())]), "{value} and {same}");
        assert_ne!(
            expected.row,
            target.digest([Some(other.as_bytes())]).row,
            "{value} and {other}"
        );
    }
}

#[test]
fn a_missing_column_differs_from_null_and_from_empty_text() {
    let (flavor, own) = table("pg text");
    let rules = columns(flavor, flavor, &own, &[]);
    for cell in [None, Some(&b""[..])] {
        let row = |own: &[Described]| Digester::new(flavor, &rules, own).digest([cell]).row;
        assert_ne!(row(&own), row(&[]));
    }
}

#[test]
fn stored_digests_stay_valid() {
    let rows = ["k text", "g int4 -1 0 true", "v text"]
        .map(|row| Vec::from_iter(row.split(' ').map(String::from)));
    let own = described(Flavor::Postgres, rows.into());
    let rules = columns(Flavor::Postgres, Flavor::MySql, &own, &["k".to_owned()]);
    assert_eq!(rules[1].rule, None);
    let digest = Digester::new(Flavor::Postgres, &rules, &own).digest([Some(&b"a"[..]), None]);
    assert_eq!((digest.key, digest.row), (0x3b2f2ce8a7f323a2, 0x0002094fd6381427));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn malformed_text_never_equals_null(at in 0..60usize, noise in r#"[-+09eé:.,"\\{}\[\] ]{0,4}|9{19,40}"#) {
        for (source, target, [value, same, _]) in cases() {
            for (digester, text) in [(source, value), (target, same)] {
                let (head, tail) = text.as_bytes().split_at(at % text.len());
                for cell in [[head, noise.as_bytes(), tail].concat(), [head, noise.as_bytes()].concat()] {
                    prop_assert_ne!(digester.digest([Some(&cell[..])]).row, digester.digest([None]).row);
                }
            }
        }
    }
}
