//! A source and a sink, each one function, in a Connect worker without a broker.
//!
//! Start a node with `odeon`, and run this program. Then, in another terminal:
//!
//! ```text
//! odeon connector create tickets --class Tickets --set topic=tickets --set limit=3
//! odeon connector create printer --class Printer --set topics=tickets
//! ```
//!
//! The program prints `ticket 0` to `ticket 2`. Its `--help` shows how to select another cluster.

use odeon_connect::{Plugin, Result};

#[derive(serde::Serialize, serde::Deserialize)]
struct Ticket {
    number: u64,
}

/// Writes numbered tickets.
#[derive(serde::Deserialize, schemars::JsonSchema)]
struct Config {
    /// How many tickets to write.
    limit: u64,
}

/// `next` commits with the returned records, so each ticket is written exactly once.
async fn tickets(config: &Config, next: &mut u64) -> Result<Vec<Ticket>> {
    let numbers = *next..config.limit.clamp(*next, *next + 10);
    *next = numbers.end;
    Ok(numbers.map(|number| Ticket { number }).collect())
}

/// This sink has no settings. After a crash, it may receive a ticket again.
async fn print(_: &(), tickets: Vec<Ticket>) -> Result<()> {
    for ticket in tickets {
        println!("ticket {}", ticket.number);
    }
    Ok(())
}

fn main() -> std::process::ExitCode {
    let source = Plugin::source_fn("Tickets", tickets);
    odeon_connect::run([source, Plugin::sink_fn("Printer", print)])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_source_resumes_at_its_position_and_ends_at_the_limit() -> Result<()> {
        let (config, mut next) = (Config { limit: 3 }, 1);
        let polled = tickets(&config, &mut next).await?;
        assert!(polled.iter().map(|ticket| ticket.number).eq([1, 2]));
        assert!(tickets(&config, &mut next).await?.is_empty());
        Ok(())
    }
}
