//! The benchmark's inputs. They are the same bytes in every run.

use std::sync::Arc;

use odeon_client::{Client, NewTopic, ProducerConfig, Record};
use serde::{Deserialize, Serialize};

use crate::Result;

pub(super) const PARTITIONS: i32 = 4;
/// The time of the first record. There are ten records for each millisecond.
const START: i64 = 1_700_000_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Input {
    /// 10,000 keys, with values of 100 bytes.
    FewKeys,
    /// A million keys in a scattered order, with values of 100 bytes.
    ManyKeys,
    /// Two topics in which most keys occur once on each side, within a second.
    Pairs,
    /// Nexmark's events in JSON, without keys: 2 % people, 6 % auctions and 92 % bids.
    Nexmark,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Event {
    Person(Person),
    Auction(Auction),
    Bid(Bid),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Person {
    pub(super) id: i64,
    pub(super) name: String,
    email: String,
    pub(super) city: String,
    pub(super) state: String,
    time: i64,
    extra: String,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Auction {
    pub(super) id: i64,
    item: String,
    reserve: i64,
    pub(super) seller: i64,
    pub(super) category: i64,
    time: i64,
    extra: String,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Bid {
    pub(super) auction: i64,
    pub(super) bidder: i64,
    pub(super) price: i64,
    time: i64,
    extra: String,
}

/// A number below `limit` that depends only on `index` and `salt` (SplitMix64).
fn random(index: u64, salt: u64, limit: u64) -> u64 {
    let mut z = (index * 16 + salt + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    z = (z ^ z >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ z >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    (z ^ z >> 31) % limit
}

/// Event number `index`. As in Nexmark, half of the bids are for a hot auction, and three quarters of the bids and
/// auctions are by a hot person; the others choose among the recent ones.
fn event(index: u64, time: i64) -> Event {
    let (round, place) = (index / 50, index % 50);
    let choose = |newest: u64, recent: u64, hot_one_in: u64, salt: u64| match random(
        index, salt, hot_one_in,
    ) {
        0 => (newest - random(index, salt + 1, recent.min(newest + 1))).cast_signed(),
        _ => (newest / 100 * 100).cast_signed(),
    };
    let (person, extra) = (choose(round, 1000, 4, 0), |length| "x".repeat(length));
    let price = (100 + random(index, 2, 100_000_000)).cast_signed();
    match place {
        0 => Event::Person(Person {
            id: round.cast_signed(),
            name: format!("person {round}"),
            email: format!("person{round}@example.com"),
            city: format!("city {}", random(index, 3, 10)),
            state: ["AZ", "CA", "ID", "OR", "WA", "WY"][random(index, 4, 6) as usize].to_owned(),
            time,
            extra: extra(100),
        }),
        1..=3 => Event::Auction(Auction {
            id: (round * 3 + place - 1).cast_signed(),
            item: format!("item {index}"),
            reserve: price,
            seller: person,
            category: 10 + random(index, 5, 5).cast_signed(),
            time,
            extra: extra(400),
        }),
        _ => Event::Bid(Bid {
            auction: choose(round * 3 + 2, 100, 2, 6),
            bidder: person,
            price,
            time,
            extra: extra(60),
        }),
    }
}

pub(super) async fn create_topic(client: &Client, name: &str) -> Result<()> {
    let configs = vec![("retention.ms".to_owned(), "-1".to_owned())];
    let topic = NewTopic { partitions: Some(PARTITIONS), configs, ..NewTopic::named(name) };
    for (_, created) in client.admin().create_topics(&[topic], false).await? {
        created?;
    }
    Ok(())
}

impl Input {
    pub(super) fn topics(self) -> &'static [&'static str] {
        match self {
            Self::FewKeys => &["few-keys"],
            Self::ManyKeys => &["many-keys"],
            Self::Pairs => &["left", "right"],
            Self::Nexmark => &["nexmark"],
        }
    }

    pub(super) fn records(self, percent: u64) -> u64 {
        percent
            * match self {
                Self::FewKeys => 20_000,
                Self::ManyKeys => 15_000,
                Self::Pairs => 4_000,
                Self::Nexmark => 8_000,
            }
    }

    pub(super) async fn fill(self, client: &Client, percent: u64) -> Result<()> {
        for topic in self.topics() {
            create_topic(client, topic).await?;
        }
        let topics: Vec<Arc<str>> = self.topics().iter().map(|topic| Arc::from(*topic)).collect();
        let producer = client.producer(ProducerConfig::default())?;
        let padding = "v".repeat(90);
        for index in 0..self.records(percent) {
            let time = START + (index / 10).cast_signed();
            let mut record = Record::to(Arc::clone(&topics[index as usize % topics.len()]));
            record.timestamp_ms = Some(time);
            let key = match self {
                Self::FewKeys => random(index, 0, 10_000),
                // 618,041 has no factor in common with a million, so every key comes once in a million records.
                Self::ManyKeys => index * 618_041 % 1_000_000,
                Self::Pairs => index / 2 + index % 2 * random(index, 0, 1000),
                Self::Nexmark => {
                    record.partition =
                        Some(random(index, 8, PARTITIONS.cast_unsigned().into()) as i32);
                    producer
                        .enqueue(record.value(serde_json::to_vec(&event(index, time))?))
                        .await?;
                    continue;
                }
            };
            producer
                .enqueue(record.key(format!("key-{key:07}")).value(format!("{index:010}{padding}")))
                .await?;
        }
        producer.close().await;
        Ok(())
    }
}
