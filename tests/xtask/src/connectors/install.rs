//! Installs servers into a directory, from conda-forge, Maven Central or Debian. Nothing is installed system-wide.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::sh::{self, Result};

/// Marks a complete installation.
const INSTALLED: &str = ".installed";

#[derive(Debug, Clone, Copy)]
pub(crate) enum Server {
    Postgres,
    /// PostgreSQL with PostGIS, whose libraries are too large for every suite.
    PostGis,
    MySql,
    MariaDb,
    Minio,
    OpenSearch,
    /// The minimal distribution of a major version: 7, 8 or 9.
    Elasticsearch(u8),
    Mosquitto,
    Prometheus,
    Sysbench,
    /// Helm and Docker Compose.
    ContainerTools,
    /// The Docker engine and its client.
    Docker,
    /// The control plane of Kubernetes, kubectl and Helm 3.
    Kubernetes,
    /// A validator that includes the schemas of Kubernetes.
    KubernetesSchemas,
    /// Not a server: it reads the S3 sink's Parquet objects.
    Pyarrow,
    /// Not a server: it reads Avro topics and objects.
    PythonAvro,
    /// The jars of Kafka Connect and Debezium.
    Debezium,
    /// Not a server: text in several scripts.
    ManualPages,
    SingerTap,
}

type Installer = fn(&Path, &str) -> Result<()>;

impl Server {
    /// The server's directory, how it is installed, and its packages.
    fn recipe(self) -> (&'static str, Installer, &'static str) {
        match self {
            Self::Postgres => ("postgresql", conda_forge, "postgresql=18"),
            Self::PostGis => ("postgis", conda_forge, "postgresql=18 postgis=3"),
            Self::MySql => ("mysql", conda_forge, "mysql-server=8.4 mysql-client=8.4"),
            Self::Debezium => ("debezium", maven, "tests/connectors/fixtures/debezium-pom.xml"),
            Self::ManualPages => (
                "manpages",
                debian,
                "manpages-de manpages-el manpages-ja manpages-ru manpages-vi manpages-zh",
            ),
            Self::SingerTap => ("singer", pypi, "tap-jsonfile==0.1.2 singer-sdk==0.54.9"),
            Self::Minio => ("minio", conda_forge, "minio-server"),
            Self::OpenSearch => ("opensearch", opensearch, "opensearch=3"),
            Self::Elasticsearch(..=7) => ("elasticsearch-7", elasticsearch, "7.17.28"),
            Self::Elasticsearch(8) => ("elasticsearch-8", elasticsearch, "8.15.5"),
            Self::Elasticsearch(9..) => ("elasticsearch-9", elasticsearch, "9.1.5"),
            Self::Mosquitto => ("mosquitto", conda_forge, "mosquitto=2"),
            Self::ContainerTools => {
                ("container-tools", conda_forge, "kubernetes-helm=4 docker-compose")
            }
            Self::Docker => ("docker", debian, "docker.io containerd runc"),
            Self::Kubernetes => (
                "kubernetes",
                conda_forge,
                "kubernetes-server=1.33 kubernetes-client=1.33 etcd kubernetes-helm=3",
            ),
            Self::KubernetesSchemas => ("kubernetes-schemas", pypi, "kubernetes-validate==1.33.1"),
            Self::Prometheus => ("prometheus", debian, "prometheus"),
            Self::Pyarrow => ("pyarrow", pypi, "pyarrow==21.0.0"),
            Self::PythonAvro => {
                ("python-avro", pypi, "confluent-kafka[avro]==2.16.1 fastavro[snappy,zstandard]")
            }
            Self::MariaDb => (
                "mariadb",
                debian,
                "mariadb-server mariadb-server-core mariadb-client-core libmariadb3 libaio1 libnuma1 liburing2 \
                 galera-4",
            ),
            Self::Sysbench => (
                "sysbench",
                debian,
                "sysbench libluajit2-5.1-2 libluajit2-5.1-common libmariadb3 libpq5 libaio1",
            ),
        }
    }

    /// Installs the server below `servers`, unless it is there.
    pub(crate) fn install(self, servers: &Path) -> Result<()> {
        let (name, installer, packages) = self.recipe();
        let prefix = servers.join(name);
        fs::create_dir_all(servers)?;
        check_reachable(servers)?;
        let lock = File::create(servers.join(format!("{name}.lock")))?;
        lock.lock()?;
        if prefix.join(INSTALLED).exists() {
            return Ok(());
        }
        eprintln!("installing {packages} in {}", prefix.display());
        installer(&prefix, packages)?;
        Ok(fs::write(prefix.join(INSTALLED), packages)?)
    }
}

/// Where servers are installed.
pub(crate) fn directory() -> Result<PathBuf> {
    let default = || sh::target().join("servers");
    let servers = std::env::var_os("ODEON_SERVERS_DIR").map_or_else(default, PathBuf::from);
    Ok(std::path::absolute(servers)?)
}

/// The tests of root run the servers as `nobody`, who must be able to reach their files.
fn check_reachable(servers: &Path) -> Result<()> {
    if !rustix::process::geteuid().is_root() {
        return Ok(());
    }
    for directory in servers.canonicalize()?.ancestors() {
        if directory.metadata()?.permissions().mode() & 0o001 == 0 {
            return Err(format!(
                "the servers run as the user nobody, who cannot enter {}; set ODEON_SERVERS_DIR to another directory",
                directory.display()
            )
            .into());
        }
    }
    Ok(())
}

fn require(program: &str, advice: &str) -> Result<()> {
    match Command::new(program).arg("--version").output() {
        Ok(_) => Ok(()),
        Err(error) => Err(format!("cannot run {program}: {error}. {advice}").into()),
    }
}

fn conda_forge(prefix: &Path, packages: &str) -> Result<()> {
    let advice = "It installs the servers from conda-forge. Put it on the PATH: see https://mamba.readthedocs.io";
    require("micromamba", advice)?;
    let mut micromamba = Command::new("micromamba");
    micromamba.args([
        "create",
        "--yes",
        "--quiet",
        "--override-channels",
        "--channel",
        "conda-forge",
    ]);
    micromamba.arg("--prefix").arg(prefix).args(packages.split(' '));
    sh::run(micromamba.stdin(Stdio::null()))
}

fn pypi(prefix: &Path, packages: &str) -> Result<()> {
    require("python3", "It installs tools from PyPI")?;
    sh::run(Command::new("python3").args(["-m", "venv"]).arg(prefix))?;
    let mut pip = Command::new(prefix.join("bin/pip"));
    pip.args(["install", "--quiet", "--disable-pip-version-check"]);
    sh::run(pip.args(packages.split(' ')))
}

fn maven(prefix: &Path, pom: &str) -> Result<()> {
    require("mvn", "It fetches Debezium, which also needs Java 17")?;
    let mut maven = Command::new("mvn");
    maven.args(["-q", "-B", "dependency:copy-dependencies", "-DincludeScope=runtime", "-f"]);
    maven.arg(sh::root().join(pom));
    sh::run(maven.arg(format!("-DoutputDirectory={}", prefix.display())))
}

fn opensearch(prefix: &Path, packages: &str) -> Result<()> {
    conda_forge(prefix, packages)?;
    // The package lacks these empty directories, and the server does not start without them.
    for directory in ["plugins", "extensions"] {
        fs::create_dir_all(prefix.join("libexec/opensearch").join(directory))?;
    }
    Ok(())
}

fn elasticsearch(prefix: &Path, version: &str) -> Result<()> {
    const ARTIFACT: &str = "org.elasticsearch.distribution.integ-test-zip:elasticsearch";
    require("mvn", "It fetches Elasticsearch")?;
    conda_forge(prefix, "openjdk=21")?;
    let mut maven = Command::new("mvn");
    maven.args(["-q", "-B", "dependency:unpack"]);
    maven.arg(format!("-Dartifact={ARTIFACT}:{version}:zip"));
    maven.arg(format!("-DoutputDirectory={}", prefix.display()));
    sh::run(maven.current_dir(prefix))?;
    let unpacked = prefix.join(format!("elasticsearch-{version}"));
    Ok(fs::rename(unpacked, prefix.join("server"))?)
}

/// Unpacks the packages, because installing them would start a service.
fn debian(prefix: &Path, packages: &str) -> Result<()> {
    require(
        "apt-get",
        "Docker, MariaDB, Prometheus and sysbench come from the packages of Debian 12",
    )?;
    let downloads = prefix.join("downloads");
    fs::create_dir_all(&downloads)?;
    let download = || {
        let mut apt = Command::new("apt-get");
        sh::run(apt.args(["download", "-qq"]).args(packages.split(' ')).current_dir(&downloads))
    };
    download().or_else(|_| {
        sh::run(Command::new("apt-get").args(["update", "-qq"]))?;
        download()
    })?;
    for package in fs::read_dir(&downloads)? {
        sh::run(Command::new("dpkg").arg("-x").arg(package?.path()).arg(prefix))?;
    }
    Ok(fs::remove_dir_all(downloads)?)
}
