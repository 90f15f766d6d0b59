use std::os::unix::fs::PermissionsExt;

use tempfile::TempDir;

use super::*;

/// A configuration directory with the profiles `prod`, which is current, and `test`.
fn home() -> TempDir {
    let home = TempDir::new().unwrap();
    let store = Store::of(&environment(&home, &[])).unwrap();
    for name in ["prod", "test"] {
        let properties = [
            ("bootstrap.servers", format!("{name}:1")),
            ("security.protocol", "SASL_PLAINTEXT".to_owned()),
            ("sasl.username", format!("{name}-user")),
            ("sasl.password", format!("{name}-secret")),
        ];
        let properties = properties.map(|(key, value)| (key.to_owned(), value));
        store.save(name, &properties.into()).unwrap();
    }
    store.set_current(Some("prod")).unwrap();
    home
}

fn environment(home: &TempDir, variables: &[(&str, &str)]) -> Environment {
    let directory = ("ODEON_CONFIG_DIR", home.path().to_str().unwrap());
    let variables = variables.iter().chain([&directory]);
    Environment::new(variables.map(|(name, value)| ((*name).to_owned(), (*value).to_owned())))
}

/// The address and the user, or the error.
fn resolve(
    home: &TempDir,
    profile: Option<&str>,
    address: Option<&str>,
    variables: &[(&str, &str)],
) -> String {
    let args = ConfigFileArgs { profile: profile.map(str::to_owned), command_config: None };
    match Settings::resolve(&args, Service::Kafka, address, &environment(home, variables)) {
        Ok(settings) => {
            let user = value(&settings.properties, "sasl.username");
            format!("{} {}", settings.address().unwrap(), user.unwrap_or("-"))
        }
        Err(failure) => failure.to_string(),
    }
}

const ADDRESS: (&str, &str) = ("ODEON_BOOTSTRAP", "env:1\r");
const USER: (&str, &str) = ("ODEON_USER", "env-user");
const PASSWORD: (&str, &str) = ("ODEON_PASSWORD", "env-secret");
const PROFILE: (&str, &str) = ("ODEON_PROFILE", "test");

#[test]
fn options_override_variables_which_override_the_current_profile() {
    let home = home();
    let check = |profile, address, variables: &[_], expected: &str| {
        assert_eq!(resolve(&home, profile, address, variables), expected);
    };
    check(None, None, &[], "prod:1 prod-user");
    check(None, None, &[USER, PASSWORD], "prod:1 env-user");
    check(None, None, &[PROFILE], "test:1 test-user");
    check(None, None, &[PROFILE, ADDRESS], "env:1 test-user");
    let all = [PROFILE, ADDRESS, USER, PASSWORD];
    check(Some("prod"), None, &all, "prod:1 prod-user");
    check(Some("prod"), Some("option:1"), &all, "option:1 prod-user");
}

#[test]
fn the_current_profile_is_not_used_for_another_address() {
    let home = home();
    assert_eq!(resolve(&home, None, Some("option:1"), &[]), "option:1 -");
    assert_eq!(resolve(&home, None, None, &[ADDRESS]), "env:1 -");
}

#[test]
fn ambiguous_or_incomplete_settings_are_rejected() {
    let home = home();
    let both = [PROFILE, ("ODEON_COMMAND_CONFIG", "file")];
    assert!(resolve(&home, None, None, &both).contains("both set"));
    assert!(resolve(&home, None, None, &[USER]).contains("ODEON_PASSWORD is not"));
    assert!(resolve(&home, Some("none"), None, &[]).contains("does not exist"));
    assert!(resolve(&home, Some("../prod"), None, &[]).contains("invalid profile name"));
    assert_eq!(resolve(&home, None, Some(""), &[]), "the address is empty");
    let (args, environment) = (ConfigFileArgs::default(), environment(&home, &[]));
    let connect = Settings::resolve(&args, Service::Connect, None, &environment);
    let message = connect.err().unwrap().to_string();
    assert_eq!(message, "profile 'prod' has no odeon.connect.url");
}

#[test]
fn tls_keys_are_not_reported_as_ignored_with_an_https_address() {
    let key = "ssl.truststore.location";
    assert!(is_used_for_http(key, Some("https://worker:8443")));
    assert!(!is_used_for_http(key, Some("http://worker:8083")));
    assert!(!is_used_for_http(key, Some("broker:9092")));
    assert!(!is_used_for_http(key, None));
    assert!(!is_used_for_http("acks", Some("https://worker:8443")));
}

#[test]
fn a_password_without_a_protocol_requires_tls() {
    let mut properties = [("sasl.password".to_owned(), "secret".to_owned())].into();
    complete_login(&mut properties);
    assert_eq!(properties[PROTOCOL], "SASL_SSL");
    assert_eq!(properties["sasl.mechanism"], "SCRAM-SHA-512");
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the test edits a real file")]
fn a_profile_may_have_a_bom_and_crlf_but_must_keep_its_secrets_private() {
    let home = home();
    let path = home.path().join("profiles/test.properties");
    let set_mode = |mode| std::fs::set_permissions(&path, PermissionsExt::from_mode(mode)).unwrap();
    set_mode(0o640);
    let message = resolve(&home, Some("test"), None, &[]);
    assert!(message.contains("other users can read"), "{message}");
    std::fs::write(&path, "\u{feff}bootstrap.servers = edited:1\r\n\r\n").unwrap();
    assert_eq!(resolve(&home, Some("test"), None, &[]), "edited:1 -");
    set_mode(0o646);
    let message = resolve(&home, Some("test"), None, &[]);
    assert!(message.contains("other users can change"), "{message}");
}
