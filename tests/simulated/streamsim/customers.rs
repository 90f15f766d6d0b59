//! Durable actors that charge each order once, in two releases.

use odeon_client::Client;
use odeon_streams::{BoxError, Call, Caller, Config, Durable, DurableActor, Effects, Stored};
use serde::{Deserialize, Serialize};

use super::{Process, SECOND, Simulation, Site};

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct OldCart {
    pub number: u32,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Cart {
    pub number: u32,
    pub note: Option<String>,
    /// Its default is not `null`.
    pub limit: Option<u32>,
}

impl Default for Cart {
    fn default() -> Self {
        Self { number: 0, note: None, limit: Some(10) }
    }
}

/// A cart is part of the state, the commands, a call's argument and result, and the reply.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Customer<C> {
    pub placed: Vec<C>,
    pub paid: Vec<C>,
}

#[derive(Serialize, Deserialize)]
pub enum Command<C> {
    Place(C),
    Charged(Option<C>),
    Show,
}

impl<C: Stored + Default> DurableActor for Customer<C> {
    type Key = String;
    type Command = Command<C>;
    type Reply = Self;

    fn handle(
        &mut self,
        command: Command<C>,
        effects: &mut Effects<'_, Self>,
    ) -> Result<Self, BoxError> {
        match command {
            Command::Place(cart) => {
                effects.call(&Self::CHARGE, cart.clone());
                self.placed.push(cart);
            }
            Command::Charged(cart) => self.paid.extend(cart),
            Command::Show => {}
        }
        Ok(self.clone())
    }
}

impl<C: Stored + Default> Customer<C> {
    const CHARGE: Call<Self, C, C> =
        Call::new("charge", |_, result| Command::Charged(result.ok())).backoff(SECOND, SECOND);

    fn actors() -> Durable<Self> {
        Durable::new("customers").partitions(2)
    }

    pub async fn connect(client: &Client) -> Caller<Self> {
        Self::actors().connect(client).await.unwrap()
    }

    /// Each first attempt fails, so that calls are pending for a while.
    pub async fn start(site: Site) -> Process {
        let actors = Self::actors().service(&Self::CHARGE, |cart, attempt| {
            std::future::ready(if attempt.number == 1 { Err("busy".into()) } else { Ok(cart) })
        });
        let config = Config::default().session_timeout(2 * SECOND).commit_interval(SECOND / 20);
        let start =
            |client, config| async move { actors.configure(|_| config).start(&client).await };
        site.start_with(config, start).await.unwrap()
    }
}

/// Waits until a customer has placed and paid exactly these carts, which are in the order of their numbers.
pub async fn expect_paid(
    simulation: &Simulation,
    caller: &Caller<Customer<Cart>>,
    key: &str,
    carts: &[Cart],
) {
    let mut found = Customer::default();
    for _ in 0..30 {
        let shown = caller.ask(key, Command::Show).await;
        found = shown.unwrap_or_else(|error| panic!("{key} does not reply: {error}"));
        if found.paid.len() >= carts.len() {
            break;
        }
        simulation.clock.sleep(SECOND / 2).await;
    }
    found.paid.sort_by_key(|cart| cart.number);
    assert_eq!(found, Customer { placed: carts.to_vec(), paid: carts.to_vec() }, "{key}");
}
