//! A durable actor that charges an order, and answers its caller with the receipt.
//!
//! It places one order. With the argument `host`, it hosts the actors until SIGINT or SIGTERM.
//! It needs a broker on `localhost:9092`. Its test needs none.

use odeon_streams::{BoxError, Call, CallError, Client, Durable, DurableActor, Effects};
use serde::{Deserialize, Serialize};

/// The state of one actor. Give each field that you add `#[serde(default)]`.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Customer {
    paid_orders: u64,
}

#[derive(Serialize, Deserialize)]
enum Step {
    Place(u64),
    Charged(Receipt),
}

type Receipt = Result<String, CallError>;

const CHARGE: Call<Customer, u64, String> = Call::new("charge", |_, result| Step::Charged(result));

impl DurableActor for Customer {
    type Key = String;
    type Command = Step;
    type Reply = Receipt;
    // In a deploy, an actor waits for a newer host if its state uses a field that this one lacks.
    const STRICT_STATE: bool = true;

    fn handle(&mut self, step: Step, effects: &mut Effects<'_, Self>) -> Result<Receipt, BoxError> {
        match step {
            Step::Place(cents) => {
                effects.reply_after_call(&CHARGE, cents);
                Ok(Ok(String::new())) // discarded, because the caller waits for `Charged`
            }
            // This reply goes to the caller of `Place`.
            Step::Charged(receipt) => Ok(receipt.inspect(|_| self.paid_orders += 1)),
        }
    }
}

fn orders() -> Durable<Customer> {
    // Call your payment service here, and send it `_attempt.idempotency_key`.
    Durable::new("orders").service(&CHARGE, async |cents, _attempt| Ok(format!("paid {cents}")))
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let client = Client::connect("localhost:9092").await?;
    if std::env::args().any(|argument| argument == "host") {
        return Ok(orders().run(&client).await?);
    }
    let host = orders().start(&client).await?;
    let caller = orders().connect(&client).await?;
    println!("{}", caller.ask_with_id("order-1", "ann", Step::Place(100)).await??);
    Ok(host.stop().await?)
}

#[cfg(test)]
mod tests {
    use odeon_streams::{AskError, Driver};

    use super::*;

    #[test]
    fn an_order_gets_its_receipt_after_a_crash() -> Result<(), BoxError> {
        let mut driver = Driver::new(orders().topology()?);
        let place = |driver: &mut Driver| driver.ask_with_id(&orders(), "1", "ann", Step::Place(5));
        assert!(matches!(place(&mut driver), Err(AskError::OutcomeUnknown(_))));
        driver.crash()?;
        driver.complete_calls(&CHARGE, |cents, _| Ok(format!("receipt for {cents}")))?;
        assert_eq!(place(&mut driver)??, "receipt for 5");
        Ok(())
    }
}
