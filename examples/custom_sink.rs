//! A sink connector in a binary of its own. The binary is the whole `odeon` command line with one more plugin, so it
//! runs as a node, or with `connect` as a worker without a broker.
//!
//! ```text
//! $ cargo run --example custom_sink
//! $ odeon connector create shout --class Shout --set topics=greetings --set value.converter=StringConverter
//! $ echo hello | odeon produce greetings
//! ```
//!
//! The node then prints `HELLO`.

use odeon_connect::{Plugin, Result, Sink, SinkRecord, TaskContext};

/// Prints each record's value in upper case.
#[derive(serde::Deserialize, schemars::JsonSchema)]
struct Shout {
    /// Text to print after each value.
    #[serde(default)]
    suffix: String,
}

impl Sink for Shout {
    const NAME: &str = "Shout";
    type Config = Self;

    async fn open(config: Self, _: &TaskContext) -> Result<Self> {
        Ok(config)
    }

    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        for record in records {
            println!("{}{}", record.value.to_string().to_uppercase(), self.suffix);
        }
        Ok(())
    }
}

fn main() -> std::process::ExitCode {
    odeon::cli::run_with([Plugin::sink::<Shout>()])
}
