//! Marked secrets pass through a real process and its commands, and appear in no log, error, response or dump.

#![expect(clippy::disallowed_methods, reason = "the files are the test's own")]

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use base64::prelude::{BASE64_STANDARD, Engine};
use odeon_node::Node;
use odeon_protocol::messages as m;
use odeon_protocol::messages::describe_configs_request::DescribeConfigsResource;
use odeon_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use odeon_sasl::jaas::{PLAIN_MODULE, SCRAM_MODULE};
use odeon_sasl::scram::ScramHash::Sha256;
use odeon_tests::RawConnection;
use odeon_tests::process::binary;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::login::*;
use crate::deadlines::output_of;

/// Every secret contains this.
const MARK: &str = "hunter2";

fn assert_unmarked(what: &str, text: &str) {
    let as_numbers = format!("{:?}", MARK.as_bytes());
    for form in [MARK, as_numbers.trim_matches(['[', ']'])] {
        let line = text.lines().find(|line| line.contains(form));
        assert_eq!(line, None, "a secret in {what}");
    }
}

/// A node process that logs at the most verbose level, with its secrets behind all three config providers.
struct Site {
    _node: odeon_launcher::Process,
    dir: TempDir,
    ready: Value,
}

impl Site {
    fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let provider = "org.apache.kafka.common.config.provider";
        let server = format!(
            "node.id=1\nprocess.roles=broker,controller\ncontroller.quorum.voters=1@127.0.0.1:0\nlog.dirs=data\n\
             listeners=CLIENT://127.0.0.1:0,CONTROLLER://127.0.0.1:0\ncontroller.listener.names=CONTROLLER\n\
             listener.security.protocol.map=CLIENT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT\n\
             inter.broker.listener.name=CLIENT\nsasl.mechanism.inter.broker.protocol=PLAIN\n\
             sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512\n\
             listener.name.controller.sasl.enabled.mechanisms=SCRAM-SHA-256\nconfig.providers=f,d,e\n\
             config.providers.f.class={provider}.FileConfigProvider\n\
             config.providers.d.class={provider}.DirectoryConfigProvider\n\
             config.providers.e.class={provider}.EnvVarConfigProvider\n\
             {JAAS_KEY}={PLAIN_MODULE} required user_alice=\"${{f:secrets:alice}}\" user_bob=\"${{e:BOB}}\";\n\
             delegation.token.secret.key=${{d:.:token-key}}\nplugin.password={MARK}-unknown\n"
        );
        let client = |rest: &str| {
            format!("\u{feff}security.protocol=SASL_PLAINTEXT\r\nsasl.mechanism={rest}\r\n")
        };
        let admin = format!(
            "SCRAM-SHA-256\r\nsasl.jaas.config={SCRAM_MODULE} required username=admin password={MARK}-a;"
        );
        for (name, text) in [
            ("server.properties", server),
            ("secrets", format!("alice={MARK}-alice")),
            ("token-key", format!("{MARK}-key\n")),
            ("first", format!("SCRAM-SHA-256=[name=admin,password={MARK}-a]\r\n")),
            ("admin", client(&admin)),
            (
                "carol",
                client("SCRAM-SHA-512\r\nsasl.username=carol\r\nsasl.password=${env:PASSWORD}"),
            ),
            ("new-password", format!("{MARK}-carol\r\n")),
        ] {
            fs::write(dir.path().join(name), text).unwrap();
        }
        let mut command = Command::new(binary());
        command
            .args("start -c server.properties --add-scram first --request-log --json".split(' '))
            .args(["--console", "127.0.0.1:0", "--connect", "off"])
            .current_dir(&dir)
            .envs([("RUST_LOG", "trace"), ("BOB", &format!("{MARK}-bob"))]);
        let node = odeon_launcher::Process::start(&mut command, &dir.path().join("log")).unwrap();
        Self { dir, ready: node.ready().unwrap(), _node: node }
    }

    fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.dir.path().join("log")).unwrap()).into_owned()
    }

    fn address(&self, key: &str) -> SocketAddr {
        self.ready[key].as_str().unwrap().parse().unwrap()
    }

    /// Runs a command with `password` in the variable PASSWORD. Returns its output, or its errors if it fails.
    fn run(&self, line: &str, password: &str) -> Result<String, String> {
        let line = line.replace("ADDRESS", &self.address("bootstrap").to_string());
        let mut command = Command::new(binary());
        command.args(line.split(' ')).current_dir(&self.dir);
        command.envs([
            ("RUST_LOG", "trace"),
            ("PASSWORD", password),
            ("ODEON_COMMAND_CONFIG", "admin"),
        ]);
        let output = output_of(&mut command);
        let [out, errors] = [output.stdout, output.stderr]
            .map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        assert_unmarked(&line, &format!("{out}{errors}"));
        if output.status.success() { Ok(out) } else { Err(errors) }
    }
}

#[test]
fn the_user_commands_manage_who_can_log_in() {
    let site = Site::start();
    let as_carol =
        |password: &str| site.run("topic list -b ADDRESS --command-config carol", password);
    let carol = format!("{MARK}-carol");
    assert!(as_carol(&carol).unwrap_err().contains("invalid credentials"));
    site.run("user add carol -b ADDRESS --password-file new-password", "").unwrap();
    as_carol(&carol).unwrap();
    site.run("user add carol -b ADDRESS --password-env PASSWORD", &format!("{MARK}-2")).unwrap();
    as_carol(&format!("{MARK}-2")).unwrap();
    let random = site
        .run("user add carol -b ADDRESS --mechanism scram-sha-512 --iterations 8192", "")
        .unwrap();
    as_carol(random.trim()).unwrap();
    let listed: Value =
        serde_json::from_str(&site.run("user list -b ADDRESS --json", "").unwrap()).unwrap();
    assert_eq!(listed[0]["user"], "admin");
    assert_eq!(
        listed[2],
        json!({"user": "carol", "mechanism": "SCRAM-SHA-512", "iterations": 8192})
    );
    site.run("user remove carol -b ADDRESS", "").unwrap();
    assert!(as_carol(random.trim()).is_err());
    assert!(site.run("user remove carol -b ADDRESS", "").unwrap_err().contains("no such"));
    assert_unmarked("the log", &site.log());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_secret_leaves_a_node() {
    let site = Site::start();
    let connect = || RawConnection::open(site.address("bootstrap"));
    assert_ne!(plain(&mut connect().await, "bob", &format!("{MARK}-wrong")).await.error_code, 0);
    assert_eq!(plain(&mut connect().await, "bob", &format!("{MARK}-bob")).await.error_code, 0);
    let mut connection = connect().await;
    assert_eq!(plain(&mut connection, "alice", &format!("{MARK}-alice")).await.error_code, 0);
    let token = connection.call(3, &m::CreateDelegationTokenRequest::default()).await;
    assert_eq!(token.hmac.len(), 64);

    let config = |name: &str, value: &str| AlterableConfig {
        name: name.to_owned(),
        value: Some(value.to_owned()),
        ..Default::default()
    };
    let configs =
        vec![config("plugin.token", &format!("{MARK}-dynamic")), config("plugin.user", "${e:BOB}")];
    let resource = AlterConfigsResource {
        resource_type: 4,
        resource_name: "1".to_owned(),
        configs,
        ..Default::default()
    };
    let alter =
        m::IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    assert_eq!(connection.call(1, &alter).await.responses[0].error_code, 0);
    let resource = DescribeConfigsResource {
        resource_type: 4,
        resource_name: "1".to_owned(),
        configuration_keys: None,
        ..Default::default()
    };
    let describe = m::DescribeConfigsRequest {
        resources: vec![resource],
        include_synonyms: true,
        ..Default::default()
    };
    let described = format!("{:?}", connection.call(4, &describe).await);
    assert!(described.contains(JAAS_KEY));
    assert_unmarked("DescribeConfigs", &described);

    for path in ["/", "/metrics", "/tree", "/clients"] {
        let mut stream = RawConnection::open(site.address("console")).await.into_stream();
        let credentials = BASE64_STANDARD.encode(format!("alice:{MARK}-alice"));
        let request = format!(
            "GET {path} HTTP/1.0\r\nhost: localhost\r\nauthorization: Basic {credentials}\r\n\r\n"
        );
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        assert!(response.contains(" 200 OK"), "{response}");
        assert_unmarked(path, &response);
    }

    let metadata = site.dir.path().join("data/__cluster_metadata-0");
    let files: Vec<_> =
        fs::read_dir(&metadata).unwrap().map(|entry| entry.unwrap().path()).collect();
    let stored = files.iter().filter_map(|file| fs::read(file).ok()).collect::<Vec<_>>().concat();
    let stored = String::from_utf8_lossy(&stored);
    assert!(
        stored.contains("${e:BOB}") && !stored.contains("-bob"),
        "a request's reference is not resolved"
    );
    for path in files.iter().chain([&metadata]) {
        assert_eq!(fs::metadata(path).unwrap().permissions().mode() & 0o077, 0, "{path:?}");
        // Only the output matters, which `run` checks.
        let _ = site.run(&format!("dump-log --deep {}", path.display()), "");
    }
    let log = site.log();
    assert!(
        log.contains("a client logged in") && !log.contains(&BASE64_STANDARD.encode(&token.hmac))
    );
    assert_unmarked("the log", &log);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn debug_output_and_provider_errors_hide_secrets() {
    let builder =
        Node::builder().set("delegation.token.secret.key", MARK).set("plugin.password", MARK);
    let shown = format!("{builder:?}");
    let node = builder.start().await.unwrap();
    let login = m::SaslAuthenticateRequest { auth_bytes: MARK.into(), ..Default::default() };
    let mut user = upsertion("alice", Sha256, "pencil");
    user.salted_password = MARK.into();
    let record =
        odeon_schema::metadata::ConfigRecord { value: Some(MARK.to_owned()), ..Default::default() };
    let config =
        odeon_node::NodeOptions::new(odeon_node::BrokerConfig::clone(&node.handle().config));
    assert_unmarked("Debug", &format!("{shown} {node:?} {config:?} {login:?} {user:?} {record:?}"));
    node.stop().await;

    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("secret"), format!("{MARK},x")).unwrap();
    let reference = |name: &str| format!("${{directory:{}:{name}}}", dir.path().display());
    let builder = Node::builder().set("config.providers", "directory").set(
        "config.providers.directory.class",
        "org.apache.kafka.common.config.provider.DirectoryConfigProvider",
    );
    for (key, name) in
        [("num.partitions", "secret"), ("process.roles", "secret"), ("broker.rack", "absent")]
    {
        let error =
            builder.clone().set(key, reference(name)).start().await.unwrap_err().to_string();
        assert!(error.contains(key), "{error}");
        assert_unmarked(key, &error);
    }
    let limited = builder.set(
        "config.providers.directory.param.allowed.paths",
        dir.path().join("other").to_str().unwrap(),
    );
    let error = limited.set("broker.rack", reference("secret")).start().await.unwrap_err();
    assert!(error.to_string().contains("allowed.paths"), "{error}");
}
