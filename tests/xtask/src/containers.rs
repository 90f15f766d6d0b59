//! `cargo xtask containers`: renders the Compose file and the Helm chart with their own tools, and runs the resulting
//! commands, environments, mounts and probes without a container engine. It also upgrades the released charts on a
//! control plane of Kubernetes.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use odeon_launcher::{Process, READY_LIMIT, poll};
use serde_json::Value;

use crate::compat::broker::fresh;
use crate::connectors::install::{self, Server};
use crate::released;
use crate::sh::{self, Result};

mod features;
mod sandbox;

use sandbox::{Container, Network, shell};

/// Set for the second run of this command, which is inside the namespaces.
const INSIDE: &str = "XTASK_CONTAINERS_HOME";

pub(crate) fn run() -> Result<()> {
    let binary = crate::compat::odeon("dev")?;
    let servers = install::directory()?;
    if let Some(home) = std::env::var_os(INSIDE).map(PathBuf::from) {
        let mut network = Network::create(&home, &binary)?;
        let mut upgrades = Command::new(servers.join("kubernetes-schemas/bin/python"));
        upgrades.arg(sh::root().join("tests/xtask/src/containers/upgrades.py"));
        sh::run(
            upgrades
                .args([sh::root(), servers.clone()])
                .args(released::COMMITS),
        )?;
        let _store = features::start_store(&servers, &home)?;
        compose(&mut network, &home)?;
        plain_chart(&mut network, &home)?;
        return secured_chart(&mut network, &home);
    }
    features::check_ignore_files()?;
    ["curl", "openssl", "socat"]
        .into_iter()
        .try_for_each(sh::need)?;
    for server in [
        Server::ContainerTools,
        Server::Kubernetes,
        Server::KubernetesSchemas,
        Server::Minio,
    ] {
        server.install(&servers)?;
    }
    let home = fresh(&std::path::absolute(sh::target().join("containers"))?)?;
    let mut render = Command::new("bash");
    render.arg(sh::root().join("tests/xtask/src/containers/render.sh"));
    sh::run(
        render
            .arg(sh::root().join("broker/packaging"))
            .arg(&servers)
            .current_dir(&home),
    )?;
    println!("the nodes' logs are in {}", home.display());
    let mut inside = Command::new("unshare");
    inside
        .args(["--net", "--mount"])
        .arg(std::env::current_exe()?)
        .arg("containers");
    sh::run(
        inside
            .env(INSIDE, &home)
            .env("ODEON_BINARY", binary)
            .env("ODEON_SERVERS_DIR", servers)
            .current_dir(&home),
    )
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn text(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}

fn compose(network: &mut Network, home: &Path) -> Result<()> {
    let file: Value = serde_json::from_slice(&fs::read(home.join("compose.json"))?)?;
    let (mut containers, mut published) = (Vec::new(), Vec::new());
    for (name, service) in file["services"]
        .as_object()
        .ok_or("there are no services")?
    {
        let mount = |volume: &Value| (home.join(text(&volume["source"])), text(&volume["target"]));
        containers.push(Container {
            name: name.clone(),
            arguments: list(&service["command"]).map(text).collect(),
            environment: serde_json::from_value(service["environment"].clone())?,
            mounts: list(&service["volumes"]).map(mount).collect(),
            is_read_only: service["read_only"] == true,
            probe: list(&service["healthcheck"]["test"])
                .skip(1)
                .map(text)
                .collect(),
        });
        for port in list(&service["ports"]) {
            let [host, from, to] = ["host_ip", "published", "target"].map(|key| text(&port[key]));
            let ends = [
                format!("TCP4-LISTEN:{from},bind={host},fork"),
                format!("TCP4:{name}:{to}"),
            ];
            published.push(Process::start(
                Command::new("socat").args(ends),
                &home.join("socat.log"),
            )?);
        }
    }
    let _nodes = exercise(
        network,
        &containers,
        "-b 127.0.0.1:9092,127.0.0.1:9094,127.0.0.1:9096",
    )?;
    shell(
        "curl -fsS --noproxy '*' http://127.0.0.1:9644/api/v1/topics | grep -q orders",
        &[],
    )?;
    features::registry("http://127.0.0.1:8081", "")?;
    features::registry("http://odeon-2:8081", "")?;
    features::connectors(&containers, "compose", |line| {
        features::exec(&containers[0], line)
    })
}

fn plain_chart(network: &mut Network, home: &Path) -> Result<()> {
    let (pods, _nodes) = chart(network, home, "plain", "")?;
    let service = format!("--connect-to ::{}:", pods[1].name);
    for name in ["plain", "plain.test.svc.cluster.local", "own.example.com"] {
        features::registry(&format!("http://{name}:8081"), &service)?;
    }
    let odeon = |line: &str| features::exec(&pods[0], line);
    features::connectors(&pods, "plain", odeon)?;
    features::tiered_storage(&pods[0])?;
    odeon("profile set local --bootstrap 127.0.0.1:9092").map(drop)
}

fn secured_chart(network: &mut Network, home: &Path) -> Result<()> {
    const LOGIN: &str = "--command-config admin.properties";
    let (pods, _nodes) = chart(network, home, "secured", LOGIN)?;
    let service = format!("--connect-to ::{}: --cacert secrets/ca.crt", pods[1].name);
    let login = format!("{service} --user admin:$(cat secrets/admin-password)");
    features::registry("https://secured:8081", &login)?;
    for path in ["8081/subjects", "8083/connectors"] {
        let status = "--noproxy '*' -o /dev/null -w '%{http_code}'";
        let status = shell(
            &format!("curl -sS {status} {service} https://secured:{path}"),
            &[],
        )?;
        if status != "401" {
            return Err(format!("without a login, port {path} responds with {status}").into());
        }
    }
    let url = format!("https://{}:8083", pods[0].name);
    features::connectors(&pods, "secured", |line| {
        shell(&format!("/run/bin/odeon {line} {LOGIN} --url {url}"), &[])
    })
}

/// Starts and exercises the pods of a release that `render.sh` has rendered.
fn chart(
    network: &mut Network,
    home: &Path,
    release: &str,
    login: &str,
) -> Result<(Vec<Container>, Vec<Process>)> {
    let set: Value = serde_json::from_slice(&fs::read(home.join(format!("{release}.json")))?)?;
    let replicas = set["spec"]["replicas"]
        .as_u64()
        .ok_or("there are no replicas")?;
    let pods = (0..replicas)
        .map(|index| pod(home, &set, index))
        .collect::<Result<Vec<_>>>()?;
    let addresses = Vec::from_iter(pods.iter().map(|pod| format!("{}:9092", pod.name)));
    let nodes = exercise(
        network,
        &pods,
        &format!("-b {} {login}", addresses.join(",")),
    )?;
    Ok((pods, nodes))
}

/// Derives a pod from a stateful set, as Kubernetes does.
fn pod(home: &Path, set: &Value, index: u64) -> Result<Container> {
    let spec = &set["spec"]["template"]["spec"]["containers"][0];
    let host = format!("{}-{index}", text(&set["metadata"]["name"]));
    let name = format!(
        "{host}.{}.test.svc.cluster.local",
        text(&set["spec"]["serviceName"])
    );
    let (ready, live) = (
        &spec["readinessProbe"]["httpGet"],
        &spec["livenessProbe"]["tcpSocket"],
    );
    let probes = format!(
        "socat -u /dev/null TCP4:{name}:{} && curl -sS --fail-with-body http://{name}:{}{}",
        live["port"],
        ready["port"],
        text(&ready["path"])
    );
    let mount = |mount: &Value| {
        let source = match text(&mount["name"]) {
            name if name == "secrets" => name,
            name => format!("{host}-{name}"),
        };
        (home.join(source), text(&mount["mountPath"]))
    };
    let mut pod = Container {
        name,
        arguments: list(&spec["args"]).map(text).collect(),
        mounts: list(&spec["volumeMounts"]).map(mount).collect(),
        is_read_only: spec["securityContext"]["readOnlyRootFilesystem"] == true,
        probe: vec!["sh".to_owned(), "-c".to_owned(), probes],
        ..Container::default()
    };
    for variable in list(&spec["env"]) {
        let value = match variable["valueFrom"]["fieldRef"]["fieldPath"].as_str() {
            Some("metadata.name") => host.clone(),
            Some("metadata.labels['apps.kubernetes.io/pod-index']") => index.to_string(),
            Some(other) => return Err(format!("unknown field {other}").into()),
            None => pod
                .environment
                .iter()
                .fold(text(&variable["value"]), |value, (name, earlier)| {
                    value.replace(&format!("$({name})"), earlier)
                }),
        };
        pod.environment.insert(text(&variable["name"]), value);
    }
    Ok(pod)
}

/// Replaces the containers one by one and then all at once, and checks that a group reads every record.
fn exercise(
    network: &mut Network,
    containers: &[Container],
    connection: &str,
) -> Result<Vec<Process>> {
    let odeon = |line: &str, input: &str| {
        let mut command = Command::new("/run/bin/odeon");
        sh::pipe(
            command
                .args(line.split(' '))
                .args(connection.split_whitespace()),
            input,
        )
    };
    let until_healthy = || {
        for container in containers {
            poll(READY_LIMIT, || {
                sh::pipe(container.enter().args(&container.probe), "")
            })
            .map_err(|error| format!("{} is not ready: {error}", container.name))?;
        }
        odeon("cluster health --wait 1m --ignore disk_almost_full", "")
    };
    let start_all = |network: &mut Network| {
        containers
            .iter()
            .map(|one| network.start(one))
            .collect::<Result<Vec<_>>>()
    };
    let (mut nodes, mut written) = (start_all(network)?, String::new());
    until_healthy()?;
    odeon("topic create orders -p 1", "")?;
    for (container, node) in containers.iter().zip(&mut nodes) {
        if !node.stop("TERM", READY_LIMIT)?.success() {
            return Err(format!("{} did not stop cleanly", container.name).into());
        }
        odeon("produce orders", &container.name)?;
        written += &format!("{}\n", container.name);
        *node = network.start(container)?;
        until_healthy()?;
    }
    drop(nodes);
    let nodes = start_all(network)?;
    until_healthy()?;
    let read = odeon(
        "consume orders --group readers --from beginning --until-end",
        "",
    )?;
    if read != written {
        return Err(format!("wrote {written:?}, but read {read:?}").into());
    }
    print!("these nodes kept all records through restarts at new addresses:\n{read}");
    Ok(nodes)
}
