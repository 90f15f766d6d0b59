//! `odeon actor list`, `retry` and `cancel`: the pending calls and held commands of all actors of a type.

use clap::{ArgGroup, Args};
use odeon_client::Client;
use odeon_streams::inspect::{Action, Item, Listing, Query, STATES, actor_types};
use serde_json::{Value, json};

use super::accept::announce_torn;
use super::{KeyType, with_dates};
use crate::cli::{ClusterArgs, Failure, output};

/// The most memory for the work of one partition.
const MAX_BYTES: usize = 1 << 30;
/// How many of the calls that a command changes it prints as text.
const PREVIEW: usize = 20;
const COLUMNS: [&str; 8] =
    ["key", "state", "call", "id", "due", "failures", "interruptions", "reason"];

#[derive(Debug, Args)]
struct Selector {
    /// Only the actor with this key.
    #[arg(long, allow_negative_numbers = true)]
    key: Option<String>,
    /// The type of --key.
    #[arg(long, value_enum, default_value = "text", value_name = "TYPE", requires = "key")]
    key_type: KeyType,
    /// Only the calls with this name, as given to `Call::new`.
    #[arg(long, value_name = "NAME")]
    call: Option<String>,
    /// Only the call with this idempotency key.
    #[arg(long)]
    id: Option<String>,
    /// Only what is in this state.
    #[arg(long, value_parser = STATES, requires = "name")]
    state: Option<String>,
    /// Print the result as JSON, with the start of each argument.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct ListArgs {
    /// The name of the actors, as given to `Durable::new` [default: only the counts of every type].
    name: Option<String>,
    /// The most calls and commands to list.
    #[arg(long, default_value_t = 100, value_name = "COUNT")]
    limit: usize,
    #[command(flatten)]
    selector: Selector,
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("calls").required(true).multiple(true).args(["key", "call", "id", "state", "all"])))]
pub(in crate::cli) struct ChangeArgs {
    /// The name of the actors, as given to `Durable::new`.
    name: String,
    /// Select every pending call of these actors.
    #[arg(long, conflicts_with_all = ["key", "call", "id", "state"])]
    all: bool,
    /// Send the request to the calls' hosts.
    #[arg(long)]
    execute: bool,
    #[command(flatten)]
    selector: Selector,
}

impl Selector {
    async fn read(&self, client: &Client, name: &str, limit: usize) -> Result<Listing, Failure> {
        let key = self.key.as_ref().map(|key| self.key_type.encode(key)).transpose()?;
        let query = Query {
            partition: None,
            key: key.as_deref(),
            call: self.call.as_deref(),
            id: self.id.as_deref(),
            state: self.state.as_deref(),
            limit,
            max_bytes: MAX_BYTES,
        };
        let spinner = output::spinner();
        spinner.set_message("reading the changelog");
        let listing = Box::pin(query.run(client, name)).await;
        spinner.finish_and_clear();
        let listing = listing
            .map_err(|error| Failure::new(format!("failed to read the actors {name}: {error}")))?;
        if !listing.is_complete {
            output::note(&format!(
                "warning: some work of {name} is left out, because it exceeded 1 GiB; use --key, --call or --id"
            ));
        }
        Ok(listing)
    }
}

fn print(items: &[Item], total: usize) -> Result<(), Failure> {
    let rows = with_dates(items.iter().map(Item::to_json).collect());
    if !rows.is_empty() {
        output::objects(false, &COLUMNS, rows)?;
    }
    match total - items.len() {
        0 => Ok(()),
        more => output::line(&format!("and {more} more")),
    }
}

pub(super) async fn list(ListArgs { name, limit, selector }: ListArgs) -> Result<(), Failure> {
    let client = selector.cluster.connect().await?;
    let Some(name) = name else {
        let mut types = Vec::new();
        for name in actor_types(&client).await? {
            let mut counts = json!(selector.read(&client, &name, 0).await?.counts);
            let torn = announce_torn(&client, &name, selector.json).await?;
            counts["torn_tasks"] = json!(torn);
            counts["name"] = name.into();
            types.push(counts);
        }
        let columns = [&["name"][..], &STATES].concat();
        return output::objects_or(selector.json, &columns, types, "no durable actors");
    };
    let listing = selector.read(&client, &name, limit).await?;
    let torn = announce_torn(&client, &name, selector.json).await?;
    if selector.json {
        let mut listing = listing.to_json();
        listing["torn_tasks"] = json!(torn);
        return output::json(&listing);
    }
    print(&listing.items, listing.total)?;
    let counts = STATES.map(|state| format!("{} {state}", listing.counts[state]));
    output::line(&counts.join(", "))
}

pub(super) async fn change(args: ChangeArgs, action: Action) -> Result<(), Failure> {
    let ChangeArgs { name, execute, selector, .. } = args;
    if selector.state.as_deref() == Some("held") {
        return Err(Failure::usage("a held command is not a call; see `odeon actor skip`"));
    }
    let client = selector.cluster.connect().await?;
    let mut calls = selector.read(&client, &name, usize::MAX).await?.items;
    calls.retain(|item| item.state() != "held");
    if calls.is_empty() {
        return Err(Failure::new("no pending call matches"));
    }
    if execute {
        let (producer, mut deliveries) = (client.producer(Default::default())?, Vec::new());
        for call in &calls {
            deliveries.push(Box::pin(producer.enqueue(call.request(&name, action))).await?);
        }
        for mut delivery in deliveries {
            delivery.wait().await?;
        }
    }
    if calls.iter().any(|call| call.state() == "waiting") {
        output::note(match action {
            Action::Retry => "a waiting call is attempted only by a host that can read it",
            Action::Cancel => "a waiting call ends only on a host that can read it; see --discard",
            Action::Discard => "a waiting call becomes a dead letter, and its actor gets no result",
        });
    }
    if selector.json {
        let calls = Value::from_iter(calls.iter().map(Item::to_json));
        return output::json(&json!({"calls": calls, "executed": execute}));
    }
    print(&calls[..calls.len().min(PREVIEW)], calls.len())?;
    let count = output::count(calls.len(), "call");
    let verb = if action == Action::Retry { "retry" } else { "cancel" };
    output::line(&match execute {
        true => {
            format!("requested that the hosts {verb} {count}; a host of Odeon 0.1.2 ignores this")
        }
        false => format!("would {verb} {count}; add --execute"),
    })
}
