//! `odeon schema`, and records that are encoded and decoded with its schemas.

use super::{NodeProcess, Shell, odeon};

#[test]
fn records_are_decoded_across_a_schema_change_and_failures_skip_none() {
    let node = NodeProcess::start(&[("odeon.registry.listener", "127.0.0.1:0")]);
    let registry = format!("--registry {}", node.ready()["registry"].as_str().unwrap());
    let bootstrap = node.address().to_string();
    let shell = Shell { node, bootstrap };
    let schema = |line: &str, input: &str, code: i32| {
        let line = format!("schema {line} {registry}");
        let output = odeon(&line.split(' ').collect::<Vec<_>>(), input);
        assert_eq!(output.status.code(), Some(code), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let old = r#"{"type":"record","name":"R","fields":[{"name":"id","type":"int"}]}"#;
    let new = old.replace(']', r#",{"name":"note","type":"string"}]"#);
    let register = "register t-value - --type avro";
    for text in [old.to_owned(), format!("\u{feff}{old}\r\n")] {
        assert_eq!(schema(register, &text, 0), "t-value: version 1, id 1\n");
    }
    let produce = format!("produce t -p 0 --encode {registry}");
    let (first, second) = ("{\"id\":1}\n", "{\"id\":2,\"note\":\"x\"}\n");
    let output = shell.run(&produce, &format!("{first} \n{{}}\n"));
    assert!(
        String::from_utf8_lossy(&output.stderr).contains("line 3: the value does not match"),
        "{output:?}"
    );
    assert_eq!(shell.ok("consume t --from beginning -n 1", ""), "\0\0\0\0\x01\x02\n");

    assert!(schema("check t-value - --type avro", &new, 1).contains("note"));
    assert_eq!(schema("compatibility t-value --set forward", "", 0), "FORWARD\n");
    assert_eq!(schema(register, &new, 0), "t-value: version 2, id 2\n");
    assert!(schema("describe t-value --version 1", "", 0).contains(old));
    shell.ok("produce t -p 0", "plain");
    shell.ok(&produce, &format!("{second}\n"));
    let found = shell.ok(&format!("consume t -e --field id=2 --decode --json {registry}"), "");
    shell.ok("topic create copy -p 1", "");
    let output = shell.run("produce copy --import", &found);
    assert!(String::from_utf8_lossy(&output.stderr).contains("Add --encode"), "{output:?}");
    shell.ok(&format!("produce copy --import --encode=t-value {registry}"), &found);
    assert_eq!(shell.ok("consume copy --from beginning -e", ""), "\0\0\0\0\x02\x04\x02x\n");
    let from_console = r#"{"value":"stored","value_decoded":{"id":3,"note":"y"}}"#;
    shell.ok(&format!("produce copy --import --encode=t-value {registry}"), from_console);
    shell.ok("produce copy --import", from_console);
    assert_eq!(shell.ok("consume copy --from 1 -e", ""), "\0\0\0\0\x02\x06\x02y\nstored\n");
    assert_eq!(schema("list", "", 0), "SUBJECT\nt-value\n");
    assert_eq!(schema("delete t-value", "", 0), "t-value: deleted 2 versions\n");

    let consume = "consume t --from beginning --until-end --decode";
    assert!(shell.fails(consume, 2).contains("--registry"));
    assert!(shell.fails(&format!("{consume} {registry}"), 1).contains("offset 1 of t-0"));
    let skipping = format!("{consume} --skip-undecodable {registry}");
    assert!(shell.fails(&format!("{skipping}/wrong"), 1).contains("status 404"));
    assert_eq!(shell.ok(&skipping, ""), format!("{first}{second}"));
}
