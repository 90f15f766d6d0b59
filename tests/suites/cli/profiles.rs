//! Profiles and environment variables, against a node that requires a login.

use std::os::unix::fs::PermissionsExt;

use odeon_tests::process::free_port_pairs;
use tempfile::TempDir;

use super::scale_out::Running;
use super::*;
use crate::deadlines::output_of;

#[test]
fn a_profile_or_the_environment_gives_the_address_and_the_login() {
    let (home, [port]) = (TempDir::new().unwrap(), free_port_pairs());
    let address = format!("127.0.0.1:{port}");
    let command = |line: &str| {
        let mut command = Command::new(binary());
        command.args(line.split_whitespace()).current_dir(&home);
        command.env_clear().env("HOME", home.path());
        command
    };
    let run = |line: &str, variables: &[(&str, &str)]| {
        let output = output_of(command(line).envs(variables.iter().copied()));
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        (output.status.code().unwrap(), text)
    };
    let ok = |line: &str| {
        let (code, text) = run(line, &[]);
        assert_eq!(code, 0, "{line}: {text}");
        text
    };
    ok(&format!("secure init --hosts {address} --dir s --json"));
    let start = "start -c s/node-1/server.properties --console off --connect off";
    let _node = Running::start(command(start));

    ok("profile set admin --from s/admin.properties");
    ok("profile use admin");
    assert_eq!(ok("whoami"), "User:admin\n");
    let added: Value = serde_json::from_str(&ok("user add alice --json")).unwrap();
    let password = added["password"].as_str().unwrap();
    std::fs::write(home.path().join("password"), format!("\u{feff}{password}\r\n")).unwrap();
    ok(&format!(
        "profile set alice -b {address} --user alice --password-file password --ca-file s/ca.pem"
    ));
    assert_eq!(ok("whoami --profile alice"), "User:alice\n");
    let variables = [
        ("ODEON_BOOTSTRAP", &*address),
        ("ODEON_USER", "alice"),
        ("ODEON_PASSWORD", password),
        ("ODEON_CA_FILE", "s/ca.pem"),
    ];
    assert_eq!(run("whoami", &variables).1, "User:alice\n");
    assert_eq!(run("whoami --profile admin", &variables).1, "User:admin\n");

    // A user without rights learns that the health is unknown, and changes no log level.
    let health = ok("cluster health --ignore disk_almost_full");
    assert!(health.starts_with("healthy: 1 live node"), "{health}");
    for line in ["cluster health", "cluster log-level", "cluster log-level debug"] {
        let (code, text) = run(line, &variables);
        assert!(code == 1 && text.contains("CLUSTER_AUTHORIZATION_FAILED"), "{line}: {text}");
    }

    let shown =
        [run("profile show", &variables).1, ok("profile show alice --json"), ok("profile show")]
            .concat();
    assert!(shown.contains("ODEON_PASSWORD") && shown.contains("sasl.jaas.config"), "{shown}");
    assert!(!shown.contains(password) && !shown.contains("password=\""), "{shown}");
    let (code, text) = run("profile set alice --set sasl.password=hunter2", &[]);
    assert!(code == 2 && !text.contains("hunter2"), "{text}");
    let file = home.path().join(".config/odeon/profiles/alice.properties");
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    ok("profile remove admin");
    let listed: Value = serde_json::from_str(&ok("profile list --json")).unwrap();
    assert_eq!(
        listed,
        serde_json::json!([{"profile": "alice", "current": false, "bootstrap": address}])
    );
}
