//! CSV files whose delimiter, header or numbers could be read in more than one way.

use serde_json::{Value as Json, json};

use super::formats::{CSV, read};
use super::{Fixture, NONE, Settings};

#[test]
fn remark_beside_any_row_does_not_move_the_header() {
    for (title, marked) in [("", 1), ("", 2), ("", 39), ("", 40), ("Stock,,,\n", 30)] {
        for value in ["7", "red"] {
            let row = |n| format!("item{n},{value},,{}\n", if n == marked { "check" } else { "" });
            let rows: String = (1..=40).map(row).collect();
            let (values, rejections) = read(format!("{title}name,v,,\n{rows}"), &[CSV]);
            assert_eq!((values.len(), rejections), (40, vec![]), "{marked}");
            assert!(values[0].starts_with(r#"{"name":"item1","v""#));
        }
    }
}

#[test]
fn ambiguous_layout_is_rejected_with_the_setting_that_resolves_it() {
    let (header, delimiter) = (("csv.header.line", "1"), ("csv.delimiter", ","));
    for (file, setting, rows) in [
        ("agent\ncurl\nA (X11; Linux)\nB (NT; x64)\n", header, 3),
        ("tags\nred;green\nblue;black\n", header, 2),
        ("k\nplain\nx;y\n", header, 2),
        ("a,b,,\nc,d,e,f\ng,h,i,j\n", header, 2),
        ("a,b,,\nc,1,,\nd,2,,\n,,,\ne,f,g,h\n1,2,3,4\n", header, 4),
        ("Item,,Stock\nid,name,n\n1,a,2\n3,b,4\n", ("csv.header.line", "2"), 2),
        ("bolt,5,2024-01-02\nnut,17,2024-01-03\n", ("csv.columns", "a,b,c"), 2),
        ("A-1,bolt\nA-25,nut\n", ("csv.columns", "a,b"), 2),
        ("ann,a@example.com\nbob,b@example.org\n", ("csv.columns", "a,b"), 2),
        ("name,a|b\nann,red|green\n", delimiter, 1),
    ] {
        let (values, rejections) = read(file, &[CSV]);
        assert_eq!(values, NONE, "{file}");
        assert!(rejections[0].contains(setting.0), "{rejections:?}");
        let (values, rejections) = read(file, &[CSV, setting]);
        assert_eq!((values.len(), rejections), (rows, vec![]), "{file}");
    }
}

#[test]
fn months_above_negative_numbers_are_a_header() {
    let (values, rejections) = read("city,2024-01\nOslo,-5\nRome,n/a\n", &[CSV]);
    assert_eq!((values.len(), rejections), (2, vec![]));
}

#[test]
fn delimiters_inside_values_are_not_taken_for_the_files() {
    for (file, columns, expected) in [
        ("ann,x,red|green\n", "a,b,c", r#"{"a":"ann","b":"x","c":"red|green"}"#),
        ("May 1, 2023;2,5\n", "a,b", r#"{"a":"May 1, 2023","b":"2.5"}"#),
        ("a;b, EUR\nx;2,5\n", "", r#"{"a":"x","b, EUR":"2.5"}"#),
        ("a\tper 1,000\nx\t1,143.27\n", "", r#"{"a":"x","per 1,000":"1,143.27"}"#),
    ] {
        assert_eq!(read(file, &[CSV, ("csv.columns", columns)]).0, [expected]);
    }
}

/// Reads the values, which spaces separate, as a column beside `other`. Returns them and the number of rejections.
fn column(other: &str, values: &str, settings: Settings<'_>) -> (String, usize) {
    let rows: String = values.split(' ').map(|value| [other, ";", value, "\n"].concat()).collect();
    let (values, rejections) = read(format!("k;v\n{rows}"), &[&[CSV], settings].concat());
    assert!(rejections.iter().all(|it| it.contains("csv.decimal.separator")), "{rejections:?}");
    let value = |row: &String| row.parse::<Json>().unwrap()["v"].as_str().unwrap().to_owned();
    (values.iter().map(value).collect::<Vec<_>>().join(" "), rejections.len())
}

#[test]
fn all_numbers_of_a_column_follow_one_rule() {
    for (other, written, sent) in [
        ("x", "12.000 1,234 n/a 1.234,5", "12000 1.234 n/a 1234.5"),
        ("x", "0,125 1.000.000", "0.125 1000000"),
        ("1,5", "1,234", "1.234"),
        ("x", "n/a n/a 2,5", "n/a n/a 2.5"),
    ] {
        assert_eq!(column(other, written, &[]), (sent.into(), 0));
    }
    for same in ["1,234 1,234.50", "3,14 3,14,15", "12.000 1.5", "10.100.200.250", "1,5 a b"] {
        assert_eq!(column("1,5", same, &[]), (same.into(), 0));
    }
    assert_eq!(column("x", "12.000", &[]), ("12.000".into(), 0));
}

#[test]
fn ambiguous_number_is_rejected_until_the_separator_is_set() {
    for (other, written, with_comma) in [("x", "1,234", "1.234"), ("1,5", "12.000", "12000")] {
        assert_eq!(column(other, written, &[]), (String::new(), 1));
        for (separator, sent) in [("comma", with_comma), ("point", written)] {
            let settings = [("csv.decimal.separator", separator)];
            assert_eq!(column(other, written, &settings), (sent.into(), 0));
        }
    }
}

#[test]
fn rule_of_a_column_is_stored_and_a_later_contradiction_is_rejected() {
    let mut fixture = Fixture::new();
    let stored =
        |fixture: &Fixture| fixture.positions.values().next().unwrap().offset["csv"].clone();
    fixture.append("a.log", "k;v\n1;2\n");
    fixture.run(&[CSV]);
    // This is also the form that Odeon 0.1.0 stored.
    assert_eq!(stored(&fixture), json!({"delimiter": ";", "columns": ["k", "v"]}));
    fixture.append("a.log", "2;1,234\n");
    assert_eq!(fixture.run(&[CSV, ("complete.after.ms", "-1")]), NONE);
    fixture.append("a.log", "3;1,5\n");
    assert_eq!(fixture.run(&[CSV])[0], r#"{"k":"2","v":"1.234"}"#);
    assert_eq!(stored(&fixture)["decimal_commas"], json!([null, true]));
    fixture.append("a.log", "4;12.000\n5;1,234.50\n");
    assert_eq!(fixture.run(&[CSV]), [r#"{"k":"4","v":"12000"}"#]);
    assert!(fixture.rejections[0].contains(r#"line 6: 1,234.50 in column "v""#));
}
