//! Rolling deploys and rollbacks of a release that adds fields.

use std::collections::BTreeMap;
use std::time::Duration;

use super::customers::{Cart, Command, Customer, OldCart, expect_paid};
use super::faults::seeds;
use super::{Simulation, simulate};

async fn deploy_and_roll_back(simulation: Simulation) {
    let rng = &simulation.rng;
    let mut hosts = Vec::new();
    for name in ["a", "b"] {
        hosts.push(Box::pin(Customer::<Cart>::start(simulation.site(name))).await);
    }
    let caller = Customer::<Cart>::connect(&simulation.client).await;
    let old_caller = Customer::<OldCart>::connect(&simulation.client).await;
    let mut expected = BTreeMap::<String, Vec<Cart>>::new();
    for number in 0..4 {
        let unset = Cart { number, ..Cart::default() };
        for key in ["unset".to_owned(), format!("unset-{}", rng.below(4))] {
            let placed = caller.ask(&key, Command::Place(unset.clone())).await;
            assert!(placed.is_ok(), "an unset field stopped {key}: {placed:?}");
            let shown = old_caller.ask(&key, Command::Show).await;
            assert!(shown.is_ok(), "an unset field stopped an old caller: {shown:?}");
            expected.entry(key).or_default().push(unset.clone());
        }
        if number == 2 {
            // Both hosts are old, and make the calls that new ones have left.
            expect_paid(&simulation, &caller, "unset", &expected["unset"]).await;
        }
        for cart in [
            Cart { note: Some("gift".to_owned()), ..unset.clone() },
            Cart { limit: None, ..unset.clone() },
            unset,
        ] {
            let key = format!("mixed-{}", rng.below(3));
            let carts = expected.entry(key.clone()).or_default();
            let cart = Cart { number: carts.len() as u32, ..cart };
            carts.push(cart.clone());
            caller.tell(key, Command::Place(cart)).await.unwrap();
        }
        simulation.clock.sleep(Duration::from_millis(rng.below(1_200))).await;

        let host = hosts.remove(0);
        if rng.below(2) == 0 {
            host.application.stop().await.unwrap();
        }
        hosts.push(match number {
            0 | 1 => Box::pin(Customer::<OldCart>::start(host.kill())).await,
            _ => Box::pin(Customer::<Cart>::start(host.kill())).await,
        });
    }
    for (key, carts) in &expected {
        expect_paid(&simulation, &caller, key, carts).await;
    }
}

#[test]
fn no_seed_stops_at_an_unset_field_or_drops_a_set_one() {
    for seed in seeds(0).1 {
        println!("seed {seed}");
        simulate(1, seed, deploy_and_roll_back);
    }
}
