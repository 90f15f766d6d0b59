//! `odeon actor` and `odeon topic redrive`.

use std::collections::BTreeMap;
use std::sync::Barrier;
use std::sync::atomic::{AtomicBool, Ordering};

use odeon_client::{Client, Record};
use odeon_streams::{BoxError, Call, DAY, Durable, DurableActor, Effects};
use odeon_tests::process::NodeProcess;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{Shell, until};

static IS_BROKEN: AtomicBool = AtomicBool::new(true);
static UNBLOCK: Barrier = Barrier::new(2);

const HEALTH: &str = "cluster health --ignore disk_almost_full";

#[derive(Clone, Default, Serialize, Deserialize)]
struct Till {
    coins: BTreeMap<u8, u32>,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Open,
    Add(u32),
    Block,
}

const COUNT: Call<Till, u8, ()> = Call::new("count", |_, _| Command::Add(1000)).backoff(DAY, DAY);

impl DurableActor for Till {
    type Key = u64;
    type Command = Command;
    type Reply = ();

    fn handle(
        &mut self,
        command: Command,
        effects: &mut Effects<'_, Self>,
    ) -> Result<(), BoxError> {
        match command {
            Command::Open => {
                effects.set_timer("close", DAY, Command::Add(0));
                effects.call(&COUNT, 5);
            }
            Command::Block => _ = UNBLOCK.wait(),
            Command::Add(count) => {
                assert!(!IS_BROKEN.load(Ordering::Relaxed), "broken");
                *self.coins.entry(2).or_default() += count;
            }
        }
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_sees_an_actor_skips_a_held_command_and_sends_each_dead_letter_once() {
    let node = NodeProcess::start(&[
        ("transaction.state.log.num.partitions", "1"),
        ("transaction.state.log.replication.factor", "1"),
        ("transaction.state.log.min.isr", "1"),
    ]);
    let bootstrap = node.address().to_string();
    let (shell, directory) = (Shell { node, bootstrap }, tempfile::tempdir().unwrap());
    let client = Client::connect(&shell.bootstrap).await.unwrap();
    let tills = Durable::<Till>::new("tills")
        .partitions(2)
        .configure(|config| config.state_dir(directory.path()))
        .service(&COUNT, async |_, _| Err("closed".into()));
    let (host, caller) =
        (tills.start(&client).await.unwrap(), tills.connect(&client).await.unwrap());
    caller.tell(7_u64, Command::Add(1)).await.unwrap();
    caller.tell(8_u64, Command::Add(10)).await.unwrap();
    caller.ask(7_u64, Command::Add(100)).await.unwrap_err();
    for key in [7_u64, 8] {
        caller.ask(key, Command::Open).await.unwrap();
    }
    IS_BROKEN.store(false, Ordering::Relaxed);

    let redrive =
        |options: &str| shell.json(&format!("topic redrive tills-dead-letters --json {options}"));
    let preview = redrive("");
    assert_eq!(preview["count"], 2);
    assert_eq!(preview["left_out"], json!({"answered to a caller (see --answered)": 1}));
    for (options, count) in
        [("--key 7 --key-type u64 --execute", 1), ("--execute", 1), ("--execute", 0)]
    {
        assert_eq!(redrive(options)["count"], count, "{options}");
    }
    let id = client.topic("tills-dead-letters", false).await.unwrap().id;
    let marks =
        shell.ok("consume tills-dead-letters-redriven --from beginning -e --format %k\\n", "");
    assert_eq!(
        marks.lines().filter(|key| key.starts_with(&format!("{id}:0:"))).count(),
        2,
        "{marks}"
    );

    let unknown =
        Record::to("tills-commands").key(7_u64.to_be_bytes().to_vec()).value(r#""Audit""#);
    let producer = client.producer(Default::default()).unwrap();
    producer.send(unknown.header("odeon-hold", "")).await.unwrap();
    caller.tell(7_u64, Command::Add(2)).await.unwrap();
    let show = || shell.json("actor show tills 7 --key-type u64 --json");
    until("two commands are held", || show()["held"][1]["command"] == r#"{"Add":2}"#);
    until("an attempt has failed", || show()["calls"][0]["last_error"] == "closed");
    let actor = show();
    assert_eq!(actor["state"], json!({"coins": {"2": 1}}));
    assert_eq!(actor["timers"][0]["name"], "close");
    assert!(
        shell
            .ok("actor show tills 0x0000000000000007 --key-type hex", "")
            .contains("unknown variant `Audit`")
    );
    let list = |options: &str| shell.json(&format!("actor list {options} --json"));
    until("both calls fail", || list("")[0]["failing"] == 2);
    let first = list("tills --limit 1");
    assert!(first["total"] == 4 && first["items"][0]["content"] == r#""Audit""#, "{first}");
    shell.ok("actor skip tills 7 --key-type u64 --execute", "");
    until("the actor continues", || show()["state"]["coins"]["2"] == 3);
    assert!(shell.fails("actor skip tills 7 --key-type u64", 1).contains("holds no command"));
    assert!(shell.fails("actor show tills x --key-type u64", 2).contains("--key-type"));
    assert!(shell.fails("actor show nope ann", 1).contains("`odeon actor list`"));

    shell.fails("actor cancel tills --execute", 2);
    assert!(shell.ok("actor cancel tills --all", "").contains("would cancel 2 calls"));
    shell.ok("actor retry tills --key 7 --key-type u64 --execute", "");
    until("the call was retried", || show()["calls"][0]["failures"] == 2);
    let id = actor["calls"][0]["idempotency_key"].as_str().unwrap();
    let cancel = format!("actor cancel tills --id {id} --execute");
    shell.ok(&cancel, "");
    until("the actor has a result", || {
        show()["state"]["coins"]["2"] == 1003 && list("tills")["total"] == 1
    });
    assert!(shell.fails(&cancel, 1).contains("no pending call"));
    host.stop().await.unwrap();
    Box::pin(accept_a_torn_state(&shell, &client, &tills)).await;
    Box::pin(report_a_command_that_waits(&shell, &client, &tills)).await;
    Box::pin(report_a_held_command(&shell, &client, &tills)).await;
}

async fn report_a_held_command(shell: &Shell, client: &Client, tills: &Durable<Till>) {
    let old = Record::to("tills-commands").key(7_u64.to_be_bytes().to_vec()).timestamp_ms(1);
    let unknown = old.value(r#""Audit""#).header("odeon-hold", "");
    client.producer(Default::default()).unwrap().send(unknown).await.unwrap();
    let is_reported =
        || degraded(shell).is_some_and(|text| text.contains("`odeon actor list tills`"));
    let host = tills.start(client).await.unwrap();
    until("health reports the held command", is_reported);
    host.stop().await.unwrap();

    let (host, caller) = (tills.start(client).await.unwrap(), tills.connect(client).await.unwrap());
    caller.tell(7_u64, Command::Add(0)).await.unwrap();
    until("the next host has committed", || {
        shell.json("actor show tills 7 --key-type u64 --json")["held"][1].is_object()
    });
    until("health still reports it", is_reported);
    assert!(shell.ok("actor list tills", "").contains("Audit"));
    shell.ok("actor skip tills 7 --key-type u64 --execute", "");
    until("the actor has resumed", || degraded(shell).is_none());
    host.stop().await.unwrap();
}

/// What a health check prints if it finds the cluster degraded.
fn degraded(shell: &Shell) -> Option<String> {
    let output = shell.run(HEALTH, "");
    (output.status.code() == Some(3)).then(|| String::from_utf8(output.stdout).unwrap())
}

async fn report_a_command_that_waits(shell: &Shell, client: &Client, tills: &Durable<Till>) {
    shell.ok("topic alter tills-commands --set message.timestamp.type=CreateTime", "");
    let old = Record::to("tills-commands").key(7_u64.to_be_bytes().to_vec()).timestamp_ms(1);
    client.producer(Default::default()).unwrap().send(old.json(&Command::Block)).await.unwrap();
    assert!(shell.ok(HEALTH, "").contains("no host is running"));
    let host = tills.start(client).await.unwrap();
    until("health names the actors", || {
        degraded(shell).is_some_and(|text| text.contains("tills have waited"))
    });
    UNBLOCK.wait();
    let caller = tills.connect(client).await.unwrap();
    caller.ask(7_u64, Command::Add(0)).await.unwrap();
    until("the problem has ended", || degraded(shell).is_none());
    host.stop().await.unwrap();
    caller.tell(7_u64, Command::Add(0)).await.unwrap();
    assert!(!shell.ok(HEALTH, "").contains("tills"), "a recent command is not overdue");
}

async fn accept_a_torn_state(shell: &Shell, client: &Client, tills: &Durable<Till>) {
    assert!(shell.ok("actor accept tills --execute", "").contains("no task waits"));
    assert!(shell.fails("actor accept tils", 1).contains("no actors"));
    // A change that no commit includes.
    let deletion = Record::to("tills-state-changelog").key(7_u64.to_be_bytes().to_vec());
    client.producer(Default::default()).unwrap().send(deletion).await.unwrap();
    let (host, caller) = (tills.start(client).await.unwrap(), tills.connect(client).await.unwrap());
    caller.tell(7_u64, Command::Add(5)).await.unwrap();
    let report = || shell.json("actor accept tills --json")["tasks"][0].clone();
    until("the task has reported", || report()["keys"][0] == "0x0000000000000007");
    assert!(format!("{:?}", host.status()).contains("`odeon actor accept tills`"));
    assert!(shell.ok("actor accept tills", "").contains("would accept the state of 1 task"));
    let unaccepted = report();
    assert_eq!(unaccepted["is_accepted"], false);
    for list in ["actor list", "actor list tills"] {
        assert!(shell.ok(list, "").contains("`odeon actor accept tills`"));
    }
    assert_eq!(shell.json("actor list --json")[0]["torn_tasks"], 1);
    assert!(degraded(shell).unwrap().contains("`odeon actor accept tills`"));
    assert!(shell.ok("actor accept tills --execute", "").contains("accepted the state of 1 task"));
    assert_eq!(shell.json("actor list tills --json")["torn_tasks"], 0);
    caller.ask(7_u64, Command::Add(1)).await.unwrap();
    assert_eq!(shell.json("actor show tills 7 --key-type u64 --json")["state"]["coins"]["2"], 6);
    assert!(!shell.ok(HEALTH, "").contains("tills"));
    host.stop().await.unwrap();

    let task = unaccepted["task"].as_str().unwrap().to_owned();
    let outdated = Record::to("tills-torn").key(task).json(&unaccepted);
    client.producer(Default::default()).unwrap().send(outdated).await.unwrap();
    assert!(shell.ok(HEALTH, "").contains("no host is running"));
    let host = tills.start(client).await.unwrap();
    caller.ask(7_u64, Command::Add(0)).await.unwrap();
    assert!(!shell.ok(HEALTH, "").contains("tills"), "a clean start withdraws the report");
    host.stop().await.unwrap();
}
