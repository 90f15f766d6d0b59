//! `odeon secure add-node`: the files of a node that joins a secured cluster.
//!
//! The settings are derived from an existing node's, so that they include the operator's changes. No existing file
//! changes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use clap::Args;
use odeon_client::parse_address;
use odeon_model::config::{ConfigMap, HostPort};
use odeon_tls::{Usage, format_time};

use super::templates::data_directory;
use super::{CommonArgs, failed, names_of, nodes, print_json, quoted, templates, write_all};
use crate::cli::{Failure, output, start, text_file};
use crate::internal::{FIRST_USERS, is_every_interface};

const VOTERS: &str = "controller.quorum.voters";
const SERVERS: &str = "controller.quorum.bootstrap.servers";
const LISTENERS: [&str; 2] = ["advertised.listeners", "listeners"];

#[derive(Debug, Args)]
pub(in crate::cli) struct AddNodeArgs {
    /// The id of the new node (node.id), which no node of the cluster may have.
    #[arg(value_parser = clap::value_parser!(i32).range(0..))]
    node: i32,
    /// The node's address for clients (default port: 9092). A voter also uses the next higher port.
    #[arg(long, value_name = "HOST[:PORT]")]
    host: String,
    /// Make the node a voter of the metadata quorum as well as a broker.
    #[arg(long)]
    voter: bool,
    #[command(flatten)]
    common: CommonArgs,
}

pub(super) fn run(args: &AddNodeArgs) -> Result<(), Failure> {
    let (dir, name) = (args.common.directory()?, format!("node-{}", args.node));
    let (authority, validity) = args.common.authority()?;
    let addresses = nodes(&args.host)?;
    let [address] = addresses.as_slice() else {
        return Err(Failure::usage("--host takes one address"));
    };
    let existing = existing_nodes(dir)?;
    let (model_id, model) = existing.first_key_value().ok_or_else(|| {
        Failure::new(format!("{dir} has no directory node-N to take the cluster's settings from"))
            .hint("Copy one back from its machine.")
    })?;
    let mut settings = derive(*model_id, model, args, address)?;
    check_ports(&settings, &existing)?;
    settings.insert(SERVERS.to_owned(), controllers(&existing)?);
    let mut text =
        format!("# Created by `odeon secure add-node` from the settings of node {model_id}.\n");
    text.extend(
        settings.iter().map(|(key, value)| format!("{key}={}\n", templates::escape(value))),
    );
    let issued = authority.issue(&name, &names_of(&[&address.host]), Usage::Node, validity.clone());
    let mut files = vec![
        (format!("{name}/server.properties"), text),
        (format!("{name}/keystore.pem"), issued.map_err(failed)?.key_store()),
    ];
    for file in ["truststore.pem", "cluster.secret"] {
        let text = text_file::read(Path::new(&format!("{dir}/node-{model_id}/{file}")))?;
        files.push((format!("{name}/{file}"), text));
    }
    write_all(dir, &files, "Choose an id that no node has.")?;
    if !settings.contains_key("odeon.connect.security.protocol") {
        output::note(
            "To run connectors on several nodes, give each node's worker credentials (odeon.connect.sasl.*).",
        );
    }
    if model.contains_key("broker.rack") {
        output::note("The cluster uses racks: add broker.rack to the new node's settings.");
    }
    if args.common.json {
        return print_json(dir, &files, validity.end);
    }
    output::line(&format!(
        "Created {dir}/{name}. The node's certificate expires at {}.\n\n\
         Copy the directory to the same path on {}, and start the node:\n  odeon start --config {}",
        format_time(validity.end),
        address.host,
        quoted(&format!("{dir}/{name}/server.properties")),
    ))
}

/// Reads the settings in each directory `node-N`.
fn existing_nodes(dir: &str) -> Result<BTreeMap<i32, ConfigMap>, Failure> {
    let mut nodes = BTreeMap::new();
    for entry in Path::new(dir).read_dir()? {
        let entry = entry?;
        let name = entry.file_name();
        if let Some(id) = name.to_str().and_then(|name| name.strip_prefix("node-")?.parse().ok()) {
            nodes.insert(id, start::read_properties(&entry.path().join("server.properties"))?);
        }
    }
    Ok(nodes)
}

fn list<'a>(settings: &'a ConfigMap, key: &str) -> Vec<&'a str> {
    let entries = settings.get(key).into_iter().flat_map(|text| text.split(','));
    entries.map(str::trim).filter(|entry| !entry.is_empty()).collect()
}

struct Listener<'a> {
    name: &'a str,
    address: HostPort,
    is_controller: bool,
}

/// Parses the listeners in `keys`. A whole configuration cannot be parsed here: it may refer to its machine's secrets.
fn listeners<'a>(settings: &'a ConfigMap, keys: &[&str]) -> Result<Vec<Listener<'a>>, Failure> {
    let controllers = list(settings, "controller.listener.names");
    let parse = |entry: &'a str| {
        let (name, address) = entry.split_once("://")?;
        let address = match address.strip_prefix(':') {
            Some(port) => HostPort { host: String::new(), port: port.parse().ok()? },
            None => parse_address(address).ok()?,
        };
        let is_controller = controllers.iter().any(|one| one.eq_ignore_ascii_case(name));
        Some(Listener { name, address, is_controller })
    };
    let entries = keys.iter().flat_map(|key| list(settings, key));
    let invalid =
        |entry| Failure::new(format!("an existing node has the invalid listener {entry}"));
    entries.map(|entry| parse(entry).ok_or_else(|| invalid(entry))).collect()
}

/// Returns `model` with the new node's id, roles, paths and addresses. All ports keep their distance to the first.
fn derive(
    model_id: i32,
    model: &ConfigMap,
    args: &AddNodeArgs,
    address: &HostPort,
) -> Result<ConfigMap, Failure> {
    let (mut settings, id) = (model.clone(), args.node);
    settings.retain(|key, _| {
        ![VOTERS, FIRST_USERS, "broker.id", "broker.rack"].contains(&key.as_str())
    });
    for value in settings.values_mut() {
        *value = value
            .replace(&format!("/node-{model_id}/"), &format!("/node-{id}/"))
            .replace(&data_directory(model_id), &data_directory(id));
    }
    let all = listeners(model, &LISTENERS)?;
    let first_of = |is_controller, kind| {
        let found = all.iter().find(|one| one.is_controller == is_controller);
        found.ok_or_else(|| Failure::new(format!("node {model_id} has no {kind} listener to copy")))
    };
    let first = &first_of(false, "client")?.address;
    if args.voter {
        first_of(true, "controller")?;
    }
    let moved = |old: &Listener<'_>| {
        let port = i32::from(old.address.port) - i32::from(first.port) + i32::from(address.port);
        let port = u16::try_from(port).ok().filter(|port| *port > 0)?;
        // A listener on every interface, or an additional one on loopback, stays there.
        let host = &old.address.host;
        let stays = is_every_interface(host)
            || (*host != first.host && odeon_client::https::is_loopback(host));
        let host = if stays { host } else { &address.host }.clone();
        Some(format!("{}://{}", old.name, HostPort { host, port }))
    };
    for key in LISTENERS.into_iter().filter(|key| model.contains_key(*key)) {
        let old = listeners(model, &[key])?;
        let new: Option<Vec<_>> =
            old.iter().filter(|one| args.voter || !one.is_controller).map(moved).collect();
        let new =
            new.ok_or_else(|| Failure::usage("--host: the node's ports must be from 1 to 65535"))?;
        settings.insert(key.to_owned(), new.join(","));
    }
    let roles = if args.voter { "broker,controller" } else { "broker" };
    settings.extend([
        ("node.id".to_owned(), id.to_string()),
        ("process.roles".to_owned(), roles.to_owned()),
        ("controller.quorum.auto.join.enable".to_owned(), args.voter.to_string()),
    ]);
    Ok(settings)
}

/// Rejects a new node whose first host has another node at one of its ports.
fn check_ports(settings: &ConfigMap, existing: &BTreeMap<i32, ConfigMap>) -> Result<(), Failure> {
    let own = listeners(settings, &LISTENERS)?;
    let host =
        own.first().map(|first| &first.address.host).filter(|host| !is_every_interface(host));
    for (id, other) in existing {
        for Listener { address, .. } in listeners(other, &LISTENERS)? {
            if Some(&address.host) == host && own.iter().any(|one| one.address == address) {
                let failure = Failure::usage(format!("--host: node {id} uses {address}"));
                return Err(failure
                    .hint(format!("If that node has been removed, delete node-{id} from --dir.")));
            }
        }
    }
    Ok(())
}

/// Lists every controller that the existing nodes know or are. One that responds is enough to join.
fn controllers(existing: &BTreeMap<i32, ConfigMap>) -> Result<String, Failure> {
    let mut addresses = BTreeSet::new();
    for settings in existing.values() {
        let known = [list(settings, VOTERS), list(settings, SERVERS)].concat();
        addresses
            .extend(known.iter().filter_map(|entry| entry.rsplit('@').next()).map(str::to_owned));
        let mut own = listeners(settings, &LISTENERS)?.into_iter();
        let own = own.find(|one| one.is_controller && !is_every_interface(&one.address.host));
        addresses.extend(own.map(|one| one.address.to_string()));
    }
    Ok(Vec::from_iter(addresses).join(","))
}
