//! The example's bank of durable accounts, under the random faults of hosts and brokers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use odeon_client::{Client, NewTopic, Record};
use odeon_kernel::{Rng, TaskGuard};
use odeon_streams::{AskError, Config, Durable, Error, Guarantee, ResetTo};

use self::example::{Account, Command};
use super::faults::{Run, Workload, seeds};
use super::migration::Migration;
use super::{PARTITIONS, Process, SECOND, Simulation, Site, simulate, text};

#[expect(dead_code, reason = "the simulation replaces `main`")]
#[path = "../../../examples/bank.rs"]
mod example;

const ACCOUNTS: [&str; 4] = ["ann", "bob", "cy", "dee"];
const OPENING_CENTS: u32 = 1_000_000;

fn bank() -> Durable<Account> {
    Durable::new("accounts").partitions(3).output(&example::ledger())
}

pub async fn start_host(site: &Site, config: Config) -> Result<Process, Error> {
    let start = |client, config| async move { bank().configure(|_| config).start(&client).await };
    site.start_with(config.commit_interval(SECOND / 200), start).await
}

async fn create_ledger(simulation: &Simulation) {
    let ledger = NewTopic { partitions: Some(PARTITIONS), ..NewTopic::named("ledger") };
    simulation.client.admin().create_topics(&[ledger], false).await.unwrap();
}

/// Makes transfers of distinct amounts, some by timers. Returns the ledger entries that they must cause.
async fn transfer_until(
    stop: Arc<AtomicBool>,
    client: Client,
    rng: Arc<Rng>,
    first: u32,
) -> Vec<(String, i64)> {
    let (mut entries, mut accounts) = (Vec::new(), bank().connect(&client).await.unwrap());
    for cents in (first..).step_by(2).take_while(|_| !stop.load(Ordering::Relaxed)) {
        let [from, to] = [(); 2].map(|()| ACCOUNTS[rng.below(4) as usize].to_owned());
        let (id, mut command) = (cents.to_string(), Command::Transfer { to: to.clone(), cents });
        if rng.below(3) == 0 {
            command = Command::Schedule {
                name: id.clone(),
                delay_ms: rng.below(2_000),
                command: Box::new(command),
            };
        }
        // A first attempt often ends before its reply, and the caller restarts.
        let mut timeout = [SECOND / 100, SECOND][rng.below(2) as usize];
        while let Err(error) =
            accounts.with_timeout(timeout).ask_with_id(&id, &from, command.clone()).await
        {
            assert!(matches!(error, AskError::OutcomeUnknown(_)), "{error}");
            (accounts, timeout) = (bank().connect(&client).await.unwrap(), 2 * SECOND);
        }
        entries.extend([(from, -i64::from(cents)), (to, cents.into())]);
        client.config().clock.sleep(SECOND / 8).await;
    }
    entries
}

async fn run_bank(simulation: Simulation, faults: usize) {
    create_ledger(&simulation).await;
    let (client, rng) = (simulation.client.clone(), Arc::clone(&simulation.rng));
    let mut run = Run::new(simulation, Workload::Bank, 3, |_| {}).await;
    let (accounts, mut expected) = (bank().connect(&client).await.unwrap(), Vec::new());
    for name in ACCOUNTS {
        accounts.ask(name, Command::Deposit(OPENING_CENTS)).await.unwrap();
        expected.push((name.to_owned(), OPENING_CENTS.into()));
    }
    let stop = Arc::new(AtomicBool::new(false));
    let callers = [1, 2].map(|first| {
        TaskGuard::spawn(transfer_until(Arc::clone(&stop), client.clone(), Arc::clone(&rng), first))
    });
    for _ in 0..faults {
        run.work(200, 400).await;
        run.fault(rng.below(8)).await;
    }
    stop.store(true, Ordering::Relaxed);
    let simulation = &run.simulation;
    for mut caller in callers {
        simulation.until("a caller has its last reply", || async { caller.is_finished() }).await;
        expected.extend(caller.join().await.unwrap());
    }
    let is_complete = || async {
        simulation.clock.sleep(SECOND / 2).await;
        simulation.read("ledger").await.len() >= expected.len()
    };
    simulation.until("all transfers are in the ledger", is_complete).await;
    for name in ACCOUNTS {
        let own = expected.iter().filter(|(account, _)| account == name);
        let balance = accounts.ask(name, Command::Balance).await.unwrap();
        assert_eq!(balance.cast_signed(), own.map(|(_, cents)| cents).sum::<i64>(), "{name}");
    }
    let records = simulation.read("ledger").await.into_iter();
    let mut ledger: Vec<(String, i64)> = records
        .map(|entry| (text(entry.key.as_ref()), text(entry.value.as_ref()).parse().unwrap()))
        .collect();
    ledger.sort();
    expected.sort();
    assert_eq!(ledger, expected);
    println!("{} transfers", (ledger.len() - ACCOUNTS.len()) / 2);
}

#[test]
fn no_seed_loses_or_repeats_a_transfer() {
    let (faults, seeds) = seeds(1);
    for seed in seeds {
        println!("seed {seed}");
        simulate(3, seed, move |simulation| run_bank(simulation, faults));
    }
}

#[test]
fn commands_wait_for_a_host_and_lost_group_offsets_repeat_none() {
    simulate(1, 0, async |simulation| {
        create_ledger(&simulation).await;
        let (client, site) = (&simulation.client, simulation.site("host"));
        let host = start_host(&site, Config::default()).await.unwrap();
        let accounts = bank().connect(client).await.unwrap();
        assert_eq!(accounts.ask("ann", Command::Deposit(1)).await, Ok(1));
        let too_large = accounts.ask("x".repeat(1 << 20), Command::Balance).await;
        assert!(matches!(too_large, Err(AskError::NotSent(_))), "{too_large:?}");
        host.application.stop().await.unwrap();

        let waiting = accounts.with_timeout(SECOND / 10).ask("ann", Command::Deposit(10)).await;
        assert!(matches!(waiting, Err(AskError::OutcomeUnknown(_))), "{waiting:?}");
        accounts.tell("ann", Command::Deposit(100)).await.unwrap();
        client.admin().delete_group("accounts").await.unwrap();
        let host = start_host(&site, Config::default()).await.unwrap();
        assert_eq!(accounts.ask("ann", Command::Balance).await, Ok(111));
        host.application.stop().await.unwrap();
    });
}

#[test]
fn added_partitions_strand_no_state_and_only_a_reset_changes_their_number() {
    simulate(1, 0, async |simulation| {
        create_ledger(&simulation).await;
        let (client, site) = (&simulation.client, simulation.site("host"));
        let weaker = Config::default().guarantee(Guarantee::AtLeastOnce);
        assert!(matches!(start_host(&site, weaker).await, Err(Error::Usage(_))));
        let config = Config::default().maintenance_interval(SECOND / 2).session_timeout(SECOND);
        let host = start_host(&site, config.clone()).await.unwrap();
        let accounts = bank().connect(client).await.unwrap();
        assert_eq!(accounts.ask("ann", Command::Deposit(1)).await, Ok(1));
        client.admin().create_partitions("accounts-commands", 4).await.unwrap();
        // Other clients place keys by the new number.
        let producer = client.producer(Default::default()).unwrap();
        let deposit =
            Record::to("accounts-commands").partition(3).key("ann").value(r#"{"Deposit":10}"#);
        producer.send(deposit).await.unwrap();
        let accounts = bank().connect(client).await.unwrap();
        let has_both = || async { accounts.ask("ann", Command::Balance).await == Ok(11) };
        simulation.until("the deposit is forwarded", has_both).await;
        assert_eq!(
            host.application.status().tasks.values().map(|task| task.counters.misplaced_keys).max(),
            Some(1)
        );
        host.application.stop().await.unwrap();
        let wider = |client, config| async move {
            bank().partitions(4).configure(|_| config).start(&client).await
        };
        assert!(matches!(
            site.start_with(config.clone(), wider).await,
            Err(Error::Incompatible(_))
        ));

        let is_empty = || async {
            client.admin().describe_group("accounts").await.unwrap().members.is_empty()
        };
        simulation.until("the host has left its group", is_empty).await;
        let reset = bank().topology().unwrap().plan_reset(client, ResetTo::Earliest).await;
        reset.unwrap().apply(client).await.unwrap();
        let _host = site.start_with(config, wider).await.unwrap();
        let accounts = bank().connect(client).await.unwrap();
        assert_eq!(accounts.ask("ann", Command::Deposit(5)).await, Ok(5));
    });
}

#[test]
fn migrated_accounts_keep_their_balances_timers_commands_and_request_ids() {
    simulate(1, 0, async |mut simulation| {
        create_ledger(&simulation).await;
        let site = simulation.site("host");
        let host = start_host(&site, Config::default()).await.unwrap();
        let accounts = bank().connect(&simulation.client).await.unwrap();
        let transfer = |cents| Command::Transfer { to: "bob".to_owned(), cents };
        assert_eq!(accounts.ask("ann", Command::Deposit(1_111)).await, Ok(1_111));
        let migration = Migration::start(&simulation, "accounts").await;
        let later = Command::Schedule {
            name: "later".to_owned(),
            delay_ms: 3_000,
            command: Box::new(transfer(100)),
        };
        accounts.ask("ann", later).await.unwrap();
        assert_eq!(accounts.ask_with_id("once", "ann", transfer(1)).await, Ok(1_110));
        host.application.stop().await.unwrap();
        accounts.tell("ann", transfer(10)).await.unwrap();
        drop(accounts);

        let site = migration.finish(&mut simulation, site).await;
        let _host = start_host(&site, Config::default()).await.unwrap();
        let accounts = bank().connect(&simulation.client).await.unwrap();
        assert_eq!(accounts.ask_with_id("once", "ann", transfer(1)).await, Ok(1_110));
        let has_all = || async { accounts.ask("bob", Command::Balance).await == Ok(111) };
        simulation.until("all transfers arrive", has_all).await;
        assert_eq!(accounts.ask("ann", Command::Balance).await, Ok(1_000));
        assert_eq!(simulation.read("ledger").await.len(), 7);
    });
}
