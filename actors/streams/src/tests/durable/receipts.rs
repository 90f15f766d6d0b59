//! A reply that follows its calls.

use serde_json::{Value, json};

use super::releases::{Partition, asks};
use super::*;
use crate::{Call, CallError};

#[derive(Clone, Default, Serialize, Deserialize)]
struct Customer(u32);

#[derive(Serialize, Deserialize)]
enum Order {
    Place(u32),
    Reserved(u32),
    Charged(Result<String, CallError>),
    Withdraw(u32),
    ChargeTwice,
    ChargeAndReject,
    ChargeDeprecated,
}

const RESERVE: Call<Customer, u32, ()> =
    Call::new("reserve", |cents, _| Order::Reserved(cents)).concurrency(100);
const CHARGE: Call<Customer, u32, String> =
    Call::new("charge", |_, result| Order::Charged(result)).concurrency(100);

impl DurableActor for Customer {
    type Key = String;
    type Command = Order;
    type Reply = String;

    fn handle(
        &mut self,
        order: Order,
        effects: &mut Effects<'_, Self>,
    ) -> Result<String, BoxError> {
        match order {
            Order::Place(cents) => effects.reply_after_call(&RESERVE, cents),
            Order::Reserved(cents) => effects.reply_after_call(&CHARGE, cents),
            Order::ChargeTwice => {
                self.handle(Order::Reserved(1), effects)?;
                self.handle(Order::Reserved(2), effects)?;
            }
            Order::ChargeAndReject => {
                self.handle(Order::Reserved(1), effects)?;
                return Err("over the limit".into());
            }
            #[expect(deprecated, reason = "tests it")]
            Order::ChargeDeprecated => return effects.reply_after(&CHARGE, 1),
            Order::Charged(receipt) => return Ok(receipt.inspect(|_| self.0 += 1)?),
            Order::Withdraw(cents) => effects.cancel_call(&CHARGE, cents),
        }
        self.0 += 1;
        Ok(String::new())
    }
}

fn orders() -> Durable<Customer> {
    Durable::new("n")
        .partitions(1)
        .service(&RESERVE, async |_, _| Ok(()))
        .service(&CHARGE, async |_, _| Ok(String::new()))
}

#[test]
fn a_hundred_overlapping_orders_to_one_actor_each_get_their_own_receipt() {
    let mut driver = Driver::new(orders().topology().unwrap());
    for cents in 0..100_u32 {
        let mut record = asks("a", json!({"Place": cents}));
        record.headers = vec![RecordHeader::new("reply-to", format!("0:{cents}"))];
        record
            .headers
            .extend((cents < 50).then(|| RecordHeader::new("request-id", cents.to_string())));
        driver.send_raw("n-commands", record).unwrap();
    }
    assert_eq!(driver.complete_calls(&RESERVE, |_, _| Ok(())).unwrap(), 100);
    driver.crash().unwrap();
    assert_eq!(read(&mut driver, &text("n-replies")), NOTHING);
    // The later orders end first.
    for paid in [70..100_u32, 0..70] {
        let charged = driver.complete_calls(&CHARGE, |cents, _| match paid.contains(&cents) {
            true => Ok(format!("paid {cents}")),
            false => Err("busy".into()),
        });
        assert_eq!(charged.unwrap(), paid.end as usize);
        let mut expected =
            Vec::from_iter(paid.map(|cents| format!(r#"0:{cents}={{"ok":"paid {cents}"}}"#)));
        let mut replies = read(&mut driver, &text("n-replies"));
        expected.sort();
        replies.sort();
        assert_eq!(replies, expected);
        driver.advance_wall_clock(ms(1000)).unwrap();
    }
    assert_eq!(
        driver.ask_with_id(&orders(), 7.to_string(), "a", Order::Place(7)).unwrap(),
        "paid 7"
    );
    assert_eq!(driver.rows::<String, Customer>("state").unwrap()[0].1.0, 300);
}

#[test]
fn a_request_id_is_a_string_or_what_coerces_to_text() {
    fn _is_send(caller: crate::Caller<Customer>, id: String) -> impl std::marker::Send {
        async move { caller.ask_with_id(&id, "a", Order::Withdraw(0)).await }
    }
    let mut driver = Driver::new(orders().topology().unwrap());
    let (id, shared) = ("i".to_owned(), std::sync::Arc::<str>::from("i"));
    let borrowed = std::borrow::Cow::Borrowed("i");
    macro_rules! ask_with {
        ($($id:expr),*) => {$(
            driver.ask_with_id::<Customer>(&orders(), $id, "a", Order::Withdraw(0)).unwrap();
        )*};
    }
    ask_with!("i", &id, &shared, shared.as_ref(), &borrowed, borrowed.as_ref(), id);
    assert_eq!(driver.rows::<String, Customer>("state").unwrap()[0].1.0, 1);
}

#[test]
fn a_caller_learns_that_the_result_of_its_cancelled_call_was_rejected() {
    let mut driver = Driver::new(orders().topology().unwrap());
    let place = |driver: &mut Driver| driver.ask_with_id(&orders(), "i", "a", Order::Place(1));
    assert!(matches!(place(&mut driver), Err(AskError::OutcomeUnknown(_))));
    driver.complete_calls(&RESERVE, |_, _| Ok(())).unwrap();
    driver.ask(&orders(), "a", Order::Withdraw(1)).unwrap();
    assert!(
        matches!(place(&mut driver), Err(AskError::Unfinished(reason)) if reason.contains("cancelled"))
    );
    // A host of 0.1.3 holds what it cannot decode.
    let letter = driver.read_raw("n-dead-letters").unwrap().remove(0);
    assert!(serde_json::from_slice::<Value>(&letter.value.unwrap()).is_err());
}

#[test]
fn the_handle_in_a_call_of_format_17_keeps_its_layout() {
    let mut partition = Partition::default();
    partition.host(orders(), vec![asks("a", json!({"Place": 7}))]);
    let rows = partition.rows.concat();
    assert!(rows.contains(r#"7\x1e[3260303618,{\"caller\":\"0:t\"}]"#), "{rows}");
}

#[test]
fn the_deprecated_reply_after_still_answers_its_caller() {
    let mut driver = Driver::new(orders().topology().unwrap());
    let ask =
        |driver: &mut Driver| driver.ask_with_id(&orders(), "i", "a", Order::ChargeDeprecated);
    assert!(matches!(ask(&mut driver), Err(AskError::OutcomeUnknown(_))));
    driver.complete_calls(&CHARGE, |_, _| Ok("paid".to_owned())).unwrap();
    assert_eq!(ask(&mut driver).unwrap(), "paid");
}

#[test]
fn a_later_error_or_a_second_reply_after_call_fails_the_command_and_makes_no_call() {
    let mut driver = Driver::new(orders().topology().unwrap());
    let reply = driver.ask(&orders(), "a", Order::ChargeAndReject);
    assert_eq!(reply, Err(AskError::Rejected("over the limit".to_owned())));
    let reply = driver.ask(&orders(), "a", Order::ChargeTwice);
    assert!(matches!(reply, Err(AskError::Failed(reason)) if reason.contains("only once")));
    assert_eq!(driver.complete_calls(&CHARGE, |_, _| Ok(String::new())).unwrap(), 0);
}
