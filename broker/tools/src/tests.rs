use proptest::test_runner::{Config, RngSeed};

mod files;
mod filter;
mod letters;

fn seeded() -> Config {
    Config { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::default() }
}
