use clap::CommandFactory;

use super::*;

#[test]
fn the_command_line_is_consistent() {
    Cli::command().debug_assert();
}

fn parse(line: &str) -> Result<Command, clap::Error> {
    let cli = super::parse(line.split_whitespace().map(OsString::from).collect())?;
    Ok(cli.command.unwrap_or(Command::Start(cli.start)))
}

#[test]
fn without_a_subcommand_a_node_is_started() {
    for line in ["odeon", "odeon --data x --listen :0", "odeon start --set a=b", "odeon -c file"] {
        assert!(matches!(parse(line), Ok(Command::Start(_))), "{line}");
    }
    assert!(matches!(parse("odeon topic list"), Ok(Command::Topic(_))));
    assert!(matches!(parse("odeon consume t --from -5"), Ok(Command::Consume(_))));
}

#[test]
fn every_command_has_help() {
    fn visit(command: &clap::Command, path: &str) {
        let path = format!("{path} {}", command.get_name());
        assert!(command.get_about().is_some(), "{path} has no help");
        for argument in command.get_arguments() {
            assert!(argument.get_help().is_some(), "{path} {} has no help", argument.get_id());
        }
        for subcommand in command.get_subcommands() {
            visit(subcommand, &path);
        }
    }
    let mut command = Cli::command();
    command.build();
    visit(&command, "");
}

#[test]
fn every_command_has_json_output() {
    fn visit(command: &clap::Command, path: &str) -> usize {
        let path = format!("{path} {}", command.get_name());
        let has_json = command.get_arguments().any(|one| one.get_long() == Some("json"));
        assert!(has_json || command.is_subcommand_required_set(), "{path} has no --json");
        usize::from(has_json)
            + command.get_subcommands().map(|one| visit(one, &path)).sum::<usize>()
    }
    assert!(visit(&Cli::command(), "") > 60);
}

#[test]
fn sizes_have_decimal_and_binary_units() {
    for (text, bytes) in [("7", 7), ("50MB", 50_000_000), ("1.5 kib", 1536), ("2Mi/s", 2 << 20)] {
        assert_eq!(units::parse_bytes(text), Ok(bytes), "{text}");
    }
    for text in ["", "0", "-1", "MB", "1,5MB", "1e3", "1PB", "9999999999GB"] {
        assert!(units::parse_bytes(text).is_err(), "{text}");
    }
}

#[test]
fn mutated_sizes_and_positions_are_rejected_or_in_range() {
    let rng = odeon_kernel::Rng::from_seed(1);
    let pick = |count: usize| rng.below(count as u64) as usize;
    let pieces = ["-", ".", "é", " ", "/s", "h", "years", "GiB", "0", "18446744073709551615"];
    for _ in 0..5_000 {
        let mut text = ["1.5GiB/s", "-1h30m", "-5", "@17"][pick(4)].to_owned();
        text.insert_str(pick(text.len() + 1), pieces[pick(pieces.len())]);
        text.push_str(["", pieces[pick(pieces.len())]][pick(2)]);
        if let Ok(bytes) = units::parse_bytes(&text) {
            assert!((1..=10_u64.pow(15)).contains(&bytes), "{text}");
        }
        if let Ok(offset_spec::Position::Ago(_)) = text.parse() {
            assert!(text.starts_with('-'), "{text}");
        }
    }
}

#[test]
fn invalid_command_lines_are_rejected() {
    for line in [
        "odeon nonsense",
        "odeon topic create",
        "odeon topic create t --partitions 0",
        "odeon topic create t --config x",
        "odeon produce",
        "odeon produce t --acks 2",
        "odeon produce t --compression rar",
        "odeon consume t --format %q",
        "odeon consume t --from yesterday",
        "odeon consume t --group g --partitions 1",
        "odeon group reset-offsets g",
        "odeon group reset-offsets g --to end --shift-by 1",
        "odeon group reset-offsets g --by-duration 5",
        "odeon topic list --profile p --command-config f",
        "odeon partition reassign t",
        "odeon partition reassign --replicas 1",
        "odeon partition elect --execute",
        "odeon quota set producer_byte_rate=1",
        "odeon quota set --user u speed=1",
        "odeon quota unset --all",
        "odeon quota unset --user u",
        "odeon transaction abort --partition t:0",
        "odeon bench --duration 2h",
        "odeon bench --record-size 7",
        "odeon --data x topic list",
    ] {
        assert!(parse(line).is_err(), "{line}");
    }
}
