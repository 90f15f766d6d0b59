//! Amazon's addresses are only compared as strings. Requests go to mocks, in a network namespace of the test's own.

use std::io::Write;
use std::process::Command;

use super::*;
use crate::store::mock::Mock;

const ISOLATED: &str = "ODEON_TEST_HAS_OWN_NETWORK";

/// Returns true in a network namespace that has only loopback. Elsewhere, it runs the calling test in one.
fn is_isolated() -> bool {
    if std::env::var_os(ISOLATED).is_some() {
        return true;
    }
    let isolated = || {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--net", "sh", "-c"]);
        command.args(["ip link set lo up && exec \"$@\"", "sh"]);
        command.env_clear().env(ISOLATED, "1");
        command.envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command
    };
    if !isolated().arg("true").output().is_ok_and(|it| it.status.success()) {
        eprintln!("LEFT OUT, this machine does not allow it: a network namespace");
        return false;
    }
    let mut test = isolated();
    test.arg(std::env::current_exe().unwrap());
    test.args(["--exact", std::thread::current().name().unwrap()]);
    let output = String::from_utf8(test.output().unwrap().stdout).unwrap();
    assert!(output.contains("ok. 1 passed"), "{output}");
    false
}

fn variables(pairs: &[(&str, &str)]) -> Variables {
    let pairs = pairs.iter();
    pairs.map(|(name, value)| ((*name).into(), (*value).into())).collect()
}

/// Every service is at the mock. A source with another address fails the test before it has a client.
fn machine(mock: &Mock, pairs: &[(&str, &str)]) -> Machine {
    let mut all = variables(&[(METADATA_URLS[0], &mock.url), (STS_URL, &mock.url)]);
    all.extend(variables(pairs));
    let source = Source::of(&all, "eu-west-1");
    if let Ok(Source::WebIdentity(url) | Source::Container(url) | Source::Instance(url)) = &source {
        assert_eq!(url.origin().ascii_serialization(), mock.url);
    }
    Machine::new(source, &all).unwrap()
}

/// Each service grants a key with its own name.
fn services(head: &str) -> (&'static str, String) {
    let json = |key: &str, year: u32| {
        format!(
            r#"{{"AccessKeyId":"{key}","SecretAccessKey":"s","Token":"t","Expiration":"{year}-01-01T00:00:00Z"}}"#
        )
    };
    let body = match head.split([' ', '?']).nth(1).unwrap() {
        "/container" => json("container", 2200),
        "/expired" => json("container", 2000),
        "/newline" => json("a\\nb", 2200),
        "/latest/meta-data/iam/security-credentials/role" => json("instance", 2200),
        "/" => "<Response><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>web</AccessKeyId>\
            <SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken>\
            <Expiration>2200-01-01T00:00:00Z</Expiration></Credentials></AssumeRoleWithWebIdentityResult></Response>"
            .to_owned(),
        _ => "role".to_owned(),
    };
    ("200 OK", body)
}

fn token_file() -> tempfile::NamedTempFile {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(b"from-file\n").unwrap();
    file
}

#[test]
fn the_variables_select_a_source_and_its_address() {
    let url = |text: &str| Url::parse(text).unwrap();
    let web = variables(&[(IDENTITY_FILE, "f"), (ROLE, "r"), (FULL_URI, "http://a/")]);
    for (region, sts) in [
        ("cn-north-1", "https://sts.cn-north-1.amazonaws.com.cn"),
        ("eu-west-1", "https://sts.eu-west-1.amazonaws.com"),
    ] {
        assert_eq!(Source::of(&web, region), Ok(Source::WebIdentity(url(sts))));
    }
    let of = |pairs: &[(&str, &str)]| Source::of(&variables(pairs), "eu-west-1").unwrap();
    assert_eq!(
        of(&[(RELATIVE_URI, "/v2/x"), (FULL_URI, "http://a/")]),
        Source::Container(url("http://169.254.170.2/v2/x"))
    );
    assert_eq!(
        of(&[(METADATA_DISABLED, "False")]),
        Source::Instance(url("http://169.254.169.254"))
    );
    assert_eq!(of(&[(METADATA_URLS[1], "http://a")]), Source::Instance(url("http://a")));
    assert_eq!(of(&[(ACCESS_KEY, "k"), (SECRET_KEY, "s"), (IDENTITY_FILE, "f")]), Source::Keys);
}

#[test]
fn an_incomplete_or_disabled_source_does_not_select_the_instances_role() {
    for (name, value) in [
        (ACCESS_KEY, "k"),
        (SECRET_KEY, "hunter2"),
        (IDENTITY_FILE, "f"),
        (RELATIVE_URI, "@host/x"),
        (FULL_URI, "localhost/x"),
        (TOKEN, "hunter2"),
        (TOKEN_FILE, "f"),
        (METADATA_DISABLED, "TRUE"),
        (METADATA_DISABLED, "1"),
    ] {
        let error = Source::of(&variables(&[(name, value)]), "eu-west-1").unwrap_err();
        assert!(error.contains(name) && !error.contains("hunter2"), "{error}");
    }
}

#[tokio::test]
async fn a_full_uri_works_with_a_token_a_token_file_or_neither() {
    if !is_isolated() {
        return;
    }
    let mock = Mock::start(services).await;
    let file = token_file();
    let path = file.path().to_str().unwrap();
    let uri = format!("{}/container", mock.url);
    for (tokens, sent) in [
        (&[][..], None),
        (&[(TOKEN, "hunter2")], Some("hunter2")),
        (&[(TOKEN, "hunter2"), (TOKEN_FILE, path)], Some("from-file")),
    ] {
        let machine = machine(&mock, &[tokens, &[(FULL_URI, &uri)]].concat());
        for _ in 0..2 {
            assert_eq!(machine.fetch().await.unwrap().key_id, "container");
        }
        let [request] = mock.requests().try_into().unwrap();
        let header = request.lines().find_map(|line| line.strip_prefix("authorization: "));
        assert_eq!(header, sent);
        assert!(!format!("{machine:?}").contains("hunter2"));
    }
    let expired = machine(&mock, &[(FULL_URI, &format!("{}/expired", mock.url))]);
    for _ in 0..2 {
        expired.fetch().await.unwrap();
        assert_eq!(mock.requests().len(), 1);
    }
    let unusable = machine(&mock, &[(FULL_URI, &format!("{}/newline", mock.url))]);
    assert!(unusable.fetch().await.unwrap_err().message.contains("printable"));
}

#[tokio::test]
async fn the_instances_role_is_used_only_as_the_last_source_and_unless_disabled() {
    if !is_isolated() {
        return;
    }
    let mock = Mock::start(services).await;
    let disabled = machine(&mock, &[(METADATA_DISABLED, "true")]);
    assert_eq!(disabled.fetch().await.unwrap_err().key, KEY_ID);
    assert!(mock.requests().is_empty());
    let file = token_file();
    let web = machine(&mock, &[(IDENTITY_FILE, file.path().to_str().unwrap()), (ROLE, "r")]);
    assert_eq!(web.fetch().await.unwrap().key_id, "web");
    assert_eq!(machine(&mock, &[]).fetch().await.unwrap().key_id, "instance");
}

#[tokio::test]
async fn a_failure_names_the_credential_service_and_only_a_rejection_names_a_key() {
    if !is_isolated() {
        return;
    }
    let file = token_file();
    for (status, key) in [("404 Not Found", KEY_ID), ("403 Forbidden", KEY_ID), ("503 Busy", "")] {
        let mock = Mock::start(move |_| (status, String::new())).await;
        let uri = format!("{}/hunter2", mock.url);
        for (pairs, service) in [
            (&[][..], "instance metadata service"),
            (&[(FULL_URI, &*uri)], "container's credential service"),
            (&[(IDENTITY_FILE, file.path().to_str().unwrap()), (ROLE, "r")], "STS"),
        ] {
            let error = machine(&mock, pairs).fetch().await.unwrap_err();
            let start = format!("{service} at {} ({})", mock.url, &status[..3]);
            assert!(error.key == key && error.message.contains(&start), "{error:?}");
            let asked_instance = mock.requests().iter().any(|head| head.contains("/latest/"));
            assert_eq!(asked_instance, pairs.is_empty());
        }
    }
}
