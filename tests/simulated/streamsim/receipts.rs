//! Callers that await a durable actor's later reply while its hosts are killed.

use std::time::Duration;

use odeon_streams::{BoxError, Call, Config, Durable, DurableActor, Effects, HOUR, ReplyHandle};
use serde::{Deserialize, Serialize};

use super::{Process, SECOND, Site, simulate};

const KILLS: u32 = 10;

/// Pays one instalment for each `Pay`, through a timer and a call.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Order {
    buyer: ReplyHandle,
    placed: u32,
    paid: u32,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Place,
    Pay(u32),
    Due,
    Charged,
}

const CHARGE: Call<Order, (), ()> = Call::new("charge", |(), _| Command::Charged);

impl DurableActor for Order {
    type Key = String;
    type Command = Command;
    type Reply = (u32, u32);

    fn handle(
        &mut self,
        command: Command,
        effects: &mut Effects<'_, Self>,
    ) -> Result<(u32, u32), BoxError> {
        match command {
            Command::Place => (self.buyer, self.placed) = (effects.reply_later(), self.placed + 1),
            Command::Pay(number) => {
                effects.set_timer(&number.to_string(), SECOND / 20, Command::Due)
            }
            Command::Due => effects.call(&CHARGE, ()),
            Command::Charged => self.paid += 1,
        }
        if self.paid > KILLS {
            effects.reply(&self.buyer, (self.placed, self.paid));
        }
        Ok((0, 0))
    }
}

fn orders() -> Durable<Order> {
    Durable::new("orders").partitions(1).service(&CHARGE, async |(), _| Ok(()))
}

async fn start_host(site: Site) -> Process {
    let config = Config::default().session_timeout(SECOND).commit_interval(SECOND / 200);
    let start = |client, config| async move { orders().configure(|_| config).start(&client).await };
    site.start_with(config, start).await.unwrap()
}

/// Passes a command on to the order with its key, and replies when that has.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Agent(());

const ASK: Call<Agent, (String, Command), (u32, u32)> =
    Call::new("ask", |_, _| None).concurrency(1).timeout(HOUR);

impl DurableActor for Agent {
    type Key = String;
    type Command = Option<Command>;
    type Reply = ();

    fn handle(
        &mut self,
        command: Option<Command>,
        effects: &mut Effects<'_, Self>,
    ) -> Result<(), BoxError> {
        let key = effects.key().clone();
        if let Some(command) = command {
            effects.reply_after_call(&ASK, (key, command));
        }
        Ok(())
    }
}

#[test]
fn asks_that_wait_for_later_replies_hold_no_slot() {
    simulate(1, 0, async |simulation| {
        let _orders = start_host(simulation.site("orders")).await;
        let agents = || Durable::<Agent>::new("agents").partitions(1).asks(&ASK, &orders());
        let start = move |client, config| async move {
            agents().configure(|_| config).start(&client).await
        };
        let config = Config::default().commit_interval(SECOND / 200);
        let _agents = simulation.site("agents").start_with(config, start).await.unwrap();
        let caller = agents().connect(&simulation.client).await.unwrap();
        for key in ["a", "b", "c"] {
            caller.tell(key, Some(Command::Place)).await.unwrap();
        }
        assert_eq!(caller.ask("c", Some(Command::Charged)).await, Ok(()));
    });
}

#[test]
fn one_ask_gets_its_receipt_through_ten_kills_and_so_does_a_caller_that_reconnects() {
    simulate(1, 0, async |simulation| {
        let mut host = start_host(simulation.site("host")).await;
        let caller = orders().connect(&simulation.client).await.unwrap().with_timeout(HOUR);
        let kills = async {
            for number in 0..KILLS {
                simulation.until_running(&host, 1).await;
                caller.tell("a", Command::Pay(number)).await.unwrap();
                simulation.clock.sleep(Duration::from_millis(simulation.rng.below(200))).await;
                host = start_host(host.kill()).await;
            }
            let other = orders().connect(&simulation.client).await.unwrap().with_timeout(HOUR);
            let (receipt, paid) = futures_util::future::join(
                other.ask_with_id("place", "a", Command::Place),
                other.tell("a", Command::Pay(KILLS)),
            )
            .await;
            paid.unwrap();
            (receipt, host)
        };
        let place = || caller.ask_with_id("place", "a", Command::Place);
        let (first, (second, _host)) = futures_util::future::join(place(), Box::pin(kills)).await;
        assert_eq!([first, second, place().await].map(Result::unwrap), [(1, KILLS + 1); 3]);
    });
}
