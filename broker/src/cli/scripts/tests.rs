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
fn every_command_and_flag_that_advice_names_exists() {
    let root = crate::cli::definition();
    let advice = names::MISSING_SCRIPTS.iter().chain(&REPLACEMENTS);
    let quoted = advice.flat_map(|(_, text)| text.split('`').skip(1).step_by(2));
    for line in quoted.chain(KAFKA_SCRIPTS.map(|(_, command)| command)) {
        let mut command = &root;
        for word in line.strip_prefix("odeon ").expect(line).split(' ') {
            match word.strip_prefix("--") {
                None => command = command.find_subcommand(word).expect(line),
                flag => {
                    assert!(command.get_arguments().any(|one| one.get_long() == flag), "{line}")
                }
            }
        }
    }
}

/// Under a name that the binary does not know, a link would start a node.
#[test]
fn the_image_links_exactly_the_scripts_that_the_binary_knows() {
    let mut linked = Vec::from_iter(include_str!("../../../packaging/image/script-names").lines());
    // The image has a script of its own by this name.
    linked.push("kafka-storage");
    let mut known = vec!["kafka-cluster", "kafka-run-class"];
    known.extend(names::MISSING_SCRIPTS.iter().chain(&KAFKA_SCRIPTS).map(|(name, _)| *name));
    linked.sort_unstable();
    known.sort_unstable();
    assert_eq!(linked, known);
}

#[test]
fn every_known_class_is_that_of_a_script() {
    for (_, script) in names::CLASSES {
        let is_included = Script::command().find_subcommand(script).is_some();
        assert_ne!(is_included, names::missing(script).is_some(), "{script}");
    }
}

#[test]
fn another_clusters_zookeeper_does_not_stand_for_the_local_broker() {
    for named in ["a:2181/x", "B/x", "c:2181,b:2181/x", "localhost:2181/x", ":2181/x"] {
        assert!(local_broker::is_same_cluster(named, "a:2181, b:2181/x"), "{named}");
    }
    for named in ["c:2181/x", "a:2182/x", "a:2181", "a:2181/y", "localhost:2182/x"] {
        assert!(!local_broker::is_same_cluster(named, "a:2181, b:2181/x"), "{named}");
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
