//! Counts the words of the topic `lines` into the topic `word-counts`, exactly once.
//!
//! ```sh
//! odeon topic create lines word-counts
//! cargo run -p odeon-streams --example word_count -- localhost:9092
//! ```

use odeon_streams::{Client, Config, Json, Plan, Text, Topic};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let bootstrap = std::env::args().nth(1).ok_or("usage: word_count HOST:PORT")?;
    let plan = Plan::new("word-count");
    plan.stream(&Topic::<String, String>::new("lines", Text))
        .flat_map_values(|line| line.split_whitespace().map(str::to_lowercase).collect::<Vec<_>>())
        .group_by("words", |_key, word| word.clone())
        .count("counts")
        .to(&Topic::new("word-counts", Json));
    let client = Client::connect(&bootstrap).await?;
    Ok(plan.build()?.run(&client, Config::default()).await?)
}
