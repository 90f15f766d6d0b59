#![expect(clippy::disallowed_methods, reason = "the tests write real files")]

use std::fs;

use tempfile::TempDir;

use super::*;

fn properties(pairs: &[(&str, &str)]) -> Properties {
    pairs.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect()
}

/// Defines the providers `file`, `dir` and `env`, and `closed` without an allow list.
fn setup() -> (TempDir, Providers) {
    let dir = TempDir::new().unwrap();
    let allowed = dir.path().join("allowed");
    fs::create_dir_all(allowed.join("data")).unwrap();
    fs::write(allowed.join("db"), "\u{feff}password=s3cret\r\nnested=${env:PATH}\r\n").unwrap();
    fs::write(allowed.join("token"), "t0ken\n").unwrap();
    fs::write(allowed.join("large"), vec![b'x'; MAX_FILE_BYTES + 1]).unwrap();
    fs::write(allowed.join("data/db"), "password=s3cret").unwrap();
    fs::write(dir.path().join("outside"), "password=s3cret").unwrap();
    let paths = allowed.to_str().unwrap();
    let worker = properties(&[
        ("config.providers", "file, dir,env,closed"),
        ("config.providers.file.class", &format!("{PACKAGE}FileConfigProvider")),
        ("config.providers.file.param.allowed.paths", paths),
        ("config.providers.dir.class", "DirectoryConfigProvider"),
        ("config.providers.dir.param.allowed.paths", paths),
        ("config.providers.env.class", "EnvVarConfigProvider"),
        ("config.providers.env.param.allowlist.pattern", "CARGO_PKG_NAME|ODEON_UNSET|PAT"),
        ("config.providers.closed.class", "EnvVarConfigProvider"),
    ]);
    let providers = Providers::new(&worker, &[allowed.join("data")]).unwrap();
    (dir, providers)
}

fn resolve(value: &str) -> Result<Resolved, Vec<ConfigError>> {
    let (dir, providers) = setup();
    let value = value.replace("DIR", dir.path().join("allowed").to_str().unwrap());
    providers.resolve(&properties(&[("key", &value)]))
}

#[test]
fn references_are_replaced_once_and_reported_as_secrets() {
    let resolved =
        resolve("{a ${file:DIR/db:password}} ${dir:DIR:token}${env:CARGO_PKG_NAME}").unwrap();
    assert_eq!(resolved.properties["key"], "{a s3cret} t0ken\nodeon-connect");
    assert_eq!(resolved.secrets, ["odeon-connect", "s3cret", "t0ken"]);
    assert!(!format!("{resolved:?}").contains("s3cret"));
    let nested = resolve("${file:DIR/db:nested}").unwrap();
    assert_eq!(nested.properties["key"], "${env:PATH}");
}

#[test]
fn text_that_names_no_provider_stays() {
    let text = "${topic} ${vault:a:b} $1 ${ } ${file";
    assert_eq!(resolve(text).unwrap().properties["key"], text);
}

#[test]
fn reference_that_cannot_be_resolved_names_the_cause() {
    for (value, reason) in [
        ("${file:DIR/../outside:password}", "config.providers.file.param.allowed.paths"),
        ("${file:DIR/data/db:password}", "data directory"),
        ("${file:DIR/db:other}", "has no key"),
        ("${file:DIR/missing:password}", "cannot open"),
        ("${file:DIR/db}", "PATH:KEY"),
        ("${dir:DIR:../outside}", "DIRECTORY:FILE"),
        ("${dir:DIR:large}", "limit"),
        ("${env:PATH}", "allowlist.pattern"),
        ("${env:ODEON_UNSET}", "no variable"),
        ("${closed:PATH}", "config.providers.closed.param.allowlist.pattern"),
        ("${directory:DIR:token}", "config.providers.directory.class"),
        (&"${env:CARGO_PKG_NAME}".repeat(300), "at most 256"),
    ] {
        let error = resolve(value).unwrap_err().remove(0);
        assert!(error.key == "key" && error.message.contains(reason), "{error}");
        assert!(!error.message.contains("s3cret"));
    }
}

#[test]
fn unknown_class_is_an_error() {
    let worker = properties(&[("config.providers", "v"), ("config.providers.v.class", "Vault")]);
    let error = Providers::new(&worker, &[]).unwrap_err();
    assert!(
        error.key == "config.providers.v.class" && error.message.contains("FileConfigProvider")
    );
}
