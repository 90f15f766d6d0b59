//! Uses the features that depend on a container's mounts, ports and variables.

use std::fs;
use std::path::Path;
use std::process::Command;

use odeon_launcher::{Process, READY_LIMIT, poll};

use super::sandbox::{Container, shell};
use crate::sh::{self, Result};

/// The address of MinIO on the bridge. `render.sh` gives it, and the keys, to tiered storage.
const STORE: &str = "192.0.2.1:9000";

/// Starts MinIO with a bucket for the S3 sink and one for tiered storage.
pub(super) fn start_store(servers: &Path, home: &Path) -> Result<Process> {
    fs::create_dir_all(home.join("minio/lake"))?;
    fs::create_dir_all(home.join("minio/tiers"))?;
    let mut minio = Command::new(servers.join("minio/bin/minio"));
    minio.args(["server", "--address", STORE, "minio"]);
    minio.env_clear().env("HOME", home).envs([
        ("MINIO_ROOT_USER", "testkey"),
        ("MINIO_ROOT_PASSWORD", "testsecret"),
        ("MINIO_UPDATE", "off"),
        ("MINIO_BROWSER", "off"),
    ]);
    let store = Process::start(&mut minio, &home.join("minio.log"))?;
    let ready = format!("curl -fsS --noproxy '*' http://{STORE}/minio/health/cluster");
    poll(READY_LIMIT, || shell(&ready, &[]))?;
    Ok(store)
}

/// Runs `odeon` in a container, as `kubectl exec` does.
pub(super) fn exec(container: &Container, line: &str) -> Result<String> {
    sh::pipe(container.enter().arg("odeon").args(line.split(' ')), "")
}

/// Registers a schema from outside the containers. `options` are curl's.
pub(super) fn registry(url: &str, options: &str) -> Result<()> {
    let request = format!(
        r#"curl -sS --fail-with-body --noproxy '*' {options} -H 'Content-Type: application/json' \
           -d '{{"schema": "\"long\""}}' {url}/subjects/counts-value/versions"#
    );
    let response = poll(READY_LIMIT, || shell(&request, &[]))?;
    match response.contains(r#""id":1"#) {
        true => Ok(()),
        false => Err(format!("the registry at {url} responds with {response}").into()),
    }
}

/// Copies the topic `orders` to a file and, below `prefix`, to S3. `odeon` runs a command against Connect's REST API.
pub(super) fn connectors(
    containers: &[Container],
    prefix: &str,
    odeon: impl Fn(&str) -> Result<String>,
) -> Result<()> {
    let input = "--set topics=orders --set value.converter=StringConverter";
    odeon(&format!(
        "connector create copy --class FileStreamSink {input} --set file=out.txt"
    ))?;
    odeon(&format!(
        "connector create archive --class S3 {input} --set s3.bucket.name=lake --set s3.region=us-east-1 \
         --set store.url=http://{STORE} --set aws.access.key.id=testkey --set aws.secret.access.key=testsecret \
         --set format.class=JsonFormat --set flush.size=1 --set topics.dir={prefix}"
    ))?;
    let has_file = || {
        let mut mounts = containers.iter().flat_map(|one| &one.mounts);
        mounts.any(|(source, _)| {
            let text = fs::read_to_string(source.join("odeon-files/out.txt"));
            text.is_ok_and(|text| text.contains(&containers[0].name))
        })
    };
    let has_object = || Path::new("minio/lake").join(prefix).join("orders").exists();
    for (name, is_done) in [
        ("copy", &has_file as &dyn Fn() -> bool),
        ("archive", &has_object),
    ] {
        if poll(READY_LIMIT, || is_done().then_some(()).ok_or(())).is_err() {
            let state = odeon(&format!("connector describe {name}"))?;
            return Err(format!("the connector wrote nothing: {state}").into());
        }
    }
    println!("{prefix}: the file sink and the S3 sink wrote their records");
    Ok(())
}

/// Produces to a tiered topic until a segment is in the store.
pub(super) fn tiered_storage(container: &Container) -> Result<()> {
    exec(
        container,
        "topic create history -p 1 -c remote.storage.enable=true -c segment.ms=100",
    )?;
    poll(READY_LIMIT, || {
        sh::pipe(
            container.enter().args(["odeon", "produce", "history"]),
            "old",
        )?;
        shell("find minio/tiers -name '*.log' | grep .", &[])
    })
    .map_err(|error| format!("tiered storage uploaded no segment: {error}"))?;
    Ok(())
}

/// Checks that neither Git nor the image's build context gets what the manual's commands write into a clone.
pub(super) fn check_ignore_files() -> Result<()> {
    for file in [".gitignore", ".dockerignore"] {
        let rules = fs::read_to_string(sh::root().join(file))?;
        for name in [
            "odeon-data*",
            "odeon-files",
            "odeon-remote",
            "odeon-secure",
            "new-ca",
            ".env",
        ] {
            // In both formats, this prefix matches at every depth.
            if !rules.lines().any(|rule| rule == format!("**/{name}")) {
                return Err(format!("{file} lacks the rule **/{name}").into());
            }
        }
    }
    Ok(())
}
