//! `odeon secure`: the certificates, secrets and settings of a secured cluster.

use std::collections::BTreeSet;
use std::fs::{DirBuilder, OpenOptions};
use std::io::Write;
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

use clap::{Args, Subcommand};
use odeon_client::parse_addresses;
use odeon_kernel::rng::unpredictable;
use odeon_kernel::{Clock, SystemClock};
use odeon_model::config::HostPort;
use odeon_tls::{Authority, KeyStore, TlsError, Usage, format_time};

use super::{Failure, output, text_file};
use crate::internal::is_every_interface;

mod add_node;
mod gitignore;
mod templates;

const DEFAULT_DIRECTORY: &str = "odeon-secure";
const AUTHORITY_CERTIFICATE: &str = "ca.pem";
const AUTHORITY_KEY: &str = "ca.key";
const AUTHORITY_DAYS: u32 = 7_300;
const DAY_SECONDS: i64 = 86_400;

#[derive(Debug, Subcommand)]
pub(super) enum SecureCommand {
    /// Create a certificate authority, the nodes' certificates and settings, and an administrator.
    ///
    /// Clients connect with SASL_SSL and SCRAM, links between nodes use TLS, and ACLs deny by default.
    Init(InitArgs),
    /// Create the certificate and the settings of another node for the cluster that `init` created.
    ///
    /// The settings, the trust store and the cluster secret are those of the node with the lowest id in --dir.
    AddNode(add_node::AddNodeArgs),
    /// Issue a certificate for a client or a node from the authority that `init` created.
    Issue(IssueArgs),
}

#[derive(Debug, Args)]
pub(super) struct InitArgs {
    /// The address of each node for clients (default port: 9092). Its controller uses the next higher port.
    #[arg(long, value_name = "HOST[:PORT],...", default_value = "127.0.0.1")]
    hosts: String,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Debug, Args)]
pub(super) struct IssueArgs {
    /// The common name, which is also the user name: letters, digits, '.', '_', '-' and '@'.
    name: String,
    /// Issue a node's certificate, valid for these host names or IP addresses.
    #[arg(long, value_name = "HOST,...", value_delimiter = ',')]
    hosts: Vec<String>,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Debug, Args)]
struct CommonArgs {
    /// The directory of the files. The settings refer to it by this path.
    #[arg(long, value_name = "DIRECTORY", default_value = DEFAULT_DIRECTORY)]
    dir: String,
    /// How long a certificate is valid, in days (1 to 7300). The authority is valid for 20 years.
    #[arg(long, default_value_t = 730, value_parser = clap::value_parser!(u32).range(1..=7_300))]
    days: u32,
    /// Print the paths of the new files as JSON.
    #[arg(long)]
    json: bool,
}

pub(super) fn run(command: SecureCommand) -> Result<(), Failure> {
    match command {
        SecureCommand::Init(args) => init(&args),
        SecureCommand::AddNode(args) => add_node::run(&args),
        SecureCommand::Issue(args) => issue(&args),
    }
}

fn init(args: &InitArgs) -> Result<(), Failure> {
    let (nodes, dir) = (nodes(&args.hosts)?, args.common.directory()?);
    // A name of its own keeps this authority apart from that of another cluster in the same trust store.
    let name = format!("Odeon CA {}", random_hex::<4>());
    let authority = Authority::generate(&name, validity(AUTHORITY_DAYS)).map_err(failed)?;
    let secret = random_hex::<32>();
    let passwords = templates::Passwords { admin: random_hex::<16>(), connect: random_hex::<16>() };
    let validity = validity(args.common.days);
    let mut files = vec![
        (AUTHORITY_KEY.to_owned(), authority.key().to_owned()),
        (AUTHORITY_CERTIFICATE.to_owned(), authority.certificate().to_owned()),
        (
            "admin.properties".to_owned(),
            templates::java_admin(&nodes, &authority, &passwords.admin),
        ),
        (
            "admin.librdkafka.conf".to_owned(),
            templates::librdkafka_admin(&nodes, dir, &passwords.admin),
        ),
    ];
    let mut commands = String::new();
    for (number, node) in (1..).zip(&nodes) {
        let name = format!("node-{number}");
        let issued =
            authority.issue(&name, &names_of(&[&node.host]), Usage::Node, validity.clone());
        let settings = templates::node(&nodes, number, &format!("{dir}/{name}"), &passwords);
        let settings =
            settings.ok_or_else(|| Failure::usage("--hosts: ports must be from 1 to 65534"))?;
        files.extend([
            (format!("{name}/server.properties"), settings),
            (format!("{name}/keystore.pem"), issued.map_err(failed)?.key_store()),
            (format!("{name}/truststore.pem"), authority.certificate().to_owned()),
            (format!("{name}/cluster.secret"), format!("{secret}\n")),
        ]);
        let config = quoted(&format!("{dir}/{name}/server.properties"));
        commands += &format!("  odeon start --config {config}    # on {}\n", node.host);
        let data = templates::data_directory(number);
        if Path::new(&data).exists() {
            commands += &format!(
                "    {data} has an earlier node's data. For a new cluster, add --data NEW_DIRECTORY.\n"
            );
        }
    }
    let hint = "To add a node to this cluster, run `odeon secure add-node`. For another cluster, choose another --dir.";
    write_all(dir, &files, hint)?;
    if args.common.json {
        return print_json(dir, &files, validity.end);
    }
    let copy = if nodes.len() > 1 {
        "Copy each node's directory to the same path on its machine. "
    } else {
        ""
    };
    output::line(&format!(
        "Created {dir}. The nodes' certificates expire at {}.\n\
         Keep {dir}/{AUTHORITY_KEY} private: it can issue a certificate for any user.\n\n\
         {copy}Start the cluster:\n{commands}\n\
         Connect as the administrator:\n  odeon topic list -b {} --command-config {}",
        format_time(validity.end),
        nodes.first().map(ToString::to_string).unwrap_or_default(),
        quoted(&format!("{dir}/admin.properties")),
    ))
}

fn issue(args: &IssueArgs) -> Result<(), Failure> {
    let (name, dir) = (&args.name, args.common.directory()?);
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-@".contains(c);
    if !(1..=64).contains(&name.len()) || !name.chars().all(is_allowed) {
        return Err(Failure::usage("NAME must have 1 to 64 letters, digits, '.', '_', '-' or '@'"));
    }
    let (authority, validity) = args.common.authority()?;
    let hosts: Vec<HostPort> = match args.hosts.is_empty() {
        true => Vec::new(),
        false => parse_addresses(&args.hosts.join(","))?,
    };
    let hosts: Vec<&String> = hosts.iter().map(|address| &address.host).collect();
    let usage = if hosts.is_empty() { Usage::Client } else { Usage::Node };
    let issued =
        authority.issue(name, &names_of(&hosts), usage, validity.clone()).map_err(failed)?;
    let mut files = vec![(format!("issued/{name}.pem"), issued.key_store())];
    if usage == Usage::Client {
        files.extend([
            (format!("issued/{name}.properties"), templates::java_user(&authority, &issued)),
            (format!("issued/{name}.librdkafka.conf"), templates::librdkafka_user(dir, name)),
        ]);
    }
    write_all(dir, &files, "Remove the old files if they are no longer in use.")?;
    if args.common.json {
        return print_json(dir, &files, validity.end);
    }
    let paths: String = files.iter().map(|(file, _)| format!("\n  {dir}/{file}")).collect();
    output::line(&format!(
        "Issued a certificate for CN={name}, which expires at {}:{paths}",
        format_time(validity.end)
    ))
}

fn print_json(dir: &str, files: &[(String, String)], expires: i64) -> Result<(), Failure> {
    let paths: Vec<_> = files.iter().map(|(file, _)| format!("{dir}/{file}")).collect();
    output::json(
        &serde_json::json!({"directory": dir, "files": paths, "expires_ms": expires * 1000}),
    )
}

impl CommonArgs {
    /// Reads the authority that `init` created. Returns it with the validity of a new certificate.
    fn authority(&self) -> Result<(Authority, Range<i64>), Failure> {
        let dir = self.directory()?;
        let read = |file: &str| {
            let bytes = text_file::read_bytes(&Path::new(dir).join(file));
            bytes.map_err(|failure| {
                failure.hint("Pass the directory that `odeon secure init` created as --dir.")
            })
        };
        let store = KeyStore::from_pem(&read(AUTHORITY_KEY)?, &read(AUTHORITY_CERTIFICATE)?, None);
        let store = store.map_err(|error| {
            Failure::new(format!("the certificate authority in {dir}: {error}"))
        })?;
        let (authority, mut validity) = (Authority::of(&store), validity(self.days));
        validity.end = validity.end.min(store.certificate().not_after);
        Ok((authority, validity))
    }

    fn directory(&self) -> Result<&str, Failure> {
        let dir = self.dir.trim_end_matches('/');
        if dir.is_empty() || dir.trim() != dir || dir.contains(char::is_control) {
            return Err(Failure::usage(
                "--dir must name a directory, without control characters or outer spaces",
            ));
        }
        Ok(dir)
    }
}

fn nodes(hosts: &str) -> Result<Vec<HostPort>, Failure> {
    let nodes = parse_addresses(hosts)?;
    let mut taken = BTreeSet::new();
    for node in &nodes {
        if is_every_interface(&node.host) {
            return Err(Failure::usage(format!(
                "--hosts: clients cannot connect to {node}; name the machine"
            )));
        }
        if !taken.insert((&node.host, node.port))
            || !taken.insert((&node.host, node.port.wrapping_add(1)))
        {
            let failure =
                Failure::usage(format!("--hosts: the ports of {node} overlap with another node's"));
            return Err(failure.hint("Each node uses its port and the next higher one."));
        }
    }
    Ok(nodes)
}

/// The names in a node's certificate. A loopback address is reached by several.
fn names_of<'a>(hosts: &[&'a String]) -> Vec<&'a str> {
    const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "::1"];
    let mut names: BTreeSet<&str> = hosts.iter().map(|host| host.as_str()).collect();
    if LOOPBACK.iter().any(|name| names.contains(name)) {
        names.extend(LOOPBACK);
    }
    names.into_iter().collect()
}

/// Starts a day early, in case another machine's clock is behind.
fn validity(days: u32) -> Range<i64> {
    let now = SystemClock::new().now_ms() / 1000;
    now - DAY_SECONDS..now + i64::from(days) * DAY_SECONDS
}

fn random_hex<const BYTES: usize>() -> String {
    unpredictable::<BYTES>().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Quotes a path for a shell, if it needs that.
pub(super) fn quoted(path: &str) -> String {
    match path.chars().all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c)) {
        true => path.to_owned(),
        false => format!("'{}'", path.replace('\'', r"'\''")),
    }
}

fn failed(error: TlsError) -> Failure {
    Failure::new(error.to_string())
}

/// Writes files that only their owner can read, and makes Git ignore their secrets. Writes none if one of them exists,
/// and then gives `hint`.
fn write_all(dir: &str, files: &[(String, String)], hint: &str) -> Result<(), Failure> {
    let paths = files.iter().map(|(file, _)| Path::new(dir).join(file));
    if let Some(existing) = paths.clone().find(|path| path.symlink_metadata().is_ok()) {
        let failure =
            Failure::new(format!("{} exists already, so nothing was written", existing.display()));
        return Err(failure.hint(hint));
    }
    gitignore::protect(Path::new(dir))?;
    for (path, (_, text)) in paths.zip(files) {
        let write = || {
            DirBuilder::new().recursive(true).mode(0o700).create(path.parent().unwrap_or(&path))?;
            let mut file =
                OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path)?;
            file.write_all(text.as_bytes())?;
            file.sync_all()
        };
        write()
            .map_err(|error| Failure::new(format!("cannot write {}: {error}", path.display())))?;
    }
    Ok(())
}
