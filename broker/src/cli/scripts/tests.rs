use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::producer::reader::LineReader;
use super::properties::Properties;
use super::*;

#[test]
fn the_flags_are_consistent() {
    Script::command().debug_assert();
}

#[test]
fn only_the_name_of_a_script_selects_it() {
    for program in ["odeon", "kafka-topics/odeon", "nc.old", "help", ""] {
        assert!(parse(vec![program.into()]).is_none(), "{program}");
    }
}

#[test]
fn numbers_are_printed_as_in_java() {
    let numbers = [0.0, 1024.0, 1e7, 10_485_760.0, -0.000_5, f64::INFINITY];
    let expected = ["0.0", "1024.0", "1.0E7", "1.048576E7", "-5.0E-4", "Infinity"];
    assert_eq!(numbers.map(java::float), expected);
}

fn read(line: String) -> Result<odeon_client::Record, Failure> {
    let flags = ["parse.key=true", "parse.headers=true", "key.separator=::"].map(str::to_owned);
    LineReader::new(Properties::load(None, &flags)?)?
        .read(line.into(), odeon_client::Record::to("t"))
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn configs_in_brackets_keep_their_values(
        configs in prop::collection::btree_map("[a-z.]{1,5}", "[aé,=]{0,6}", 1..4),
    ) {
        let text = print::join(configs.iter().map(|(key, value)| format!("{key} = [{value}]")), ",");
        prop_assert_eq!(configs::parse_configs(&text).unwrap(), configs);
    }

    #[test]
    fn a_line_is_split_at_its_first_separators(header in "[aé:]{0,4}", key in "[aé,\t]{0,4}", value in "[a:,\t]{0,6}") {
        let record = read(format!("h:{header}\t{key}::{value}")).unwrap();
        prop_assert_eq!(record.headers, [odeon_client::RecordHeader::new("h", header)]);
        prop_assert_eq!(record.key.unwrap(), key);
        prop_assert_eq!(record.value.unwrap(), value);
    }

    #[test]
    fn arbitrary_text_is_rejected_or_parsed_into_its_own_parts(text in r"[é=,:\t\[\] ]{0,16}") {
        for (key, value) in configs::parse_configs(&text).unwrap_or_default() {
            prop_assert!(text.contains(&key) && text.contains(&value));
        }
        if let Ok(record) = read(text.clone()) {
            prop_assert!(text.as_bytes().ends_with(&record.value.unwrap()));
        }
    }
}
