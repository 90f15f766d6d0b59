//! The benchmark's topologies. `java/Bench.java` has the same ones.

use odeon_streams::{
    BigEndian, Bytes, HOUR, Hopping, JoinWindow, Json, Nullable, Plan, Raw, SECOND, Sessions,
    Stream, Text, Topic, Tumbling, WindowedTable,
};

use super::inputs::{Auction, Bid, Event, Input, Person};

pub(super) struct Row {
    pub(super) name: &'static str,
    pub(super) input: Input,
    /// Whether the output is a table's updates, of which only each key's last is compared.
    pub(super) is_table: bool,
    /// Adds the operators, given the name of the output topic.
    pub(super) define: fn(&Plan, &str),
}

const fn row(name: &'static str, input: Input, is_table: bool, define: fn(&Plan, &str)) -> Row {
    Row { name, input, is_table, define }
}

pub(super) static ROWS: [Row; 10] = [
    row("pass-through", Input::FewKeys, false, |plan, out| {
        bytes(plan, "few-keys").to(&Topic::new(out, Raw))
    }),
    row("count-10k", Input::FewKeys, true, |plan, out| count(plan, "few-keys", out)),
    row("count-1m", Input::ManyKeys, true, |plan, out| count(plan, "many-keys", out)),
    row("windowed-count", Input::FewKeys, true, windowed_count),
    row("stream-join", Input::Pairs, false, stream_join),
    row("q3", Input::Nexmark, true, local_items),
    row("q5", Input::Nexmark, true, hot_items),
    row("q7", Input::Nexmark, true, highest_bid),
    row("q8", Input::Nexmark, false, new_sellers),
    row("q11", Input::Nexmark, true, user_sessions),
];

fn bytes<'p>(plan: &'p Plan, topic: &str) -> Stream<'p, String, Bytes> {
    plan.stream(&Topic::new(topic, Raw))
}

fn text<'p>(plan: &'p Plan, topic: &str) -> Stream<'p, String, String> {
    plan.stream(&Topic::new(topic, Text))
}

fn write_windows<K: odeon_streams::Key + std::fmt::Display>(
    table: WindowedTable<'_, K, i64>,
    out: &str,
) {
    let updates = table
        .to_stream()
        .select_key(|window, _| window.map(ToString::to_string).unwrap_or_default());
    updates.to(&Topic::new(out, Nullable(BigEndian)));
}

fn count(plan: &Plan, topic: &str, out: &str) {
    text(plan, topic).group_by_key().count("counts").to(&Topic::new(out, BigEndian));
}

fn windowed_count(plan: &Plan, out: &str) {
    write_windows(
        text(plan, "few-keys").group_by_key().windowed(Tumbling::of(10 * SECOND)).count("counts"),
        out,
    );
}

fn stream_join(plan: &Plan, out: &str) {
    let window = JoinWindow::of(SECOND).grace(10 * SECOND);
    let joined = text(plan, "left")
        .join("pairs", text(plan, "right"), window, |left, right| [&left[..10], right].concat());
    joined.to(&Topic::new(out, Text));
}

// Windows after a repartition have an hour of grace, so that neither library drops records.

fn events(plan: &Plan) -> Stream<'_, (), Event> {
    plan.stream(&Topic::new("nexmark", Json))
}

fn bids(plan: &Plan) -> Stream<'_, (), Bid> {
    events(plan).flat_map_values(|event| if let Event::Bid(bid) = event { Some(bid) } else { None })
}

fn people_and_auctions(plan: &Plan) -> (Stream<'_, (), Person>, Stream<'_, (), Auction>) {
    let others = events(plan).filter(|_, event| !matches!(event, Event::Bid(_)));
    let people =
        others.flat_map_values(
            |event| {
                if let Event::Person(person) = event { Some(person) } else { None }
            },
        );
    (
        people,
        others.flat_map_values(|event| {
            if let Event::Auction(auction) = event { Some(auction) } else { None }
        }),
    )
}

/// Who sells in category 10 in three states?
fn local_items(plan: &Plan, out: &str) {
    let (people, auctions) = people_and_auctions(plan);
    let people = people.filter(|_, person| matches!(&*person.state, "OR" | "ID" | "CA"));
    let people = people
        .map(|_, person| (person.id, format!("{},{},{}", person.name, person.city, person.state)));
    let sellers = auctions
        .filter(|_, auction| auction.category == 10)
        .map(|_, auction| (auction.id, auction.seller));
    let (people, sellers) = (people.to_table("people"), sellers.to_table("sellers"));
    sellers
        .join_by("items", people, |seller| Some(*seller), |_, person| person.clone())
        .to(&Topic::new(out, Text));
}

/// Which auction has the most bids in each window of 10 seconds, every 2 seconds?
fn hot_items(plan: &Plan, out: &str) {
    let prices = bids(plan).map(|_, bid| (bid.auction, bid.price)).group_by_key();
    let counts = prices.windowed(Hopping::of(10 * SECOND, 2 * SECOND).grace(HOUR)).count("bids");
    // The count and the auction in one number, so that the maximum has both.
    let ranks = counts.to_stream().flat_map(|window, count| {
        window.zip(count).map(|(window, count)| (window.start, count << 32 | window.key))
    });
    ranks
        .group_by_key()
        .reduce("hottest", |best, rank| *best = (*best).max(*rank))
        .to(&Topic::new(out, BigEndian));
}

/// What is the highest bid in each window of 10 seconds?
fn highest_bid(plan: &Plan, out: &str) {
    let all =
        bids(plan).group_by("all", |_, _| 0_i64).windowed(Tumbling::of(10 * SECOND).grace(HOUR));
    let highest = all.reduce("highest", |best, bid| {
        if (bid.price, bid.auction, bid.bidder) > (best.price, best.auction, best.bidder) {
            best.clone_from(bid);
        }
    });
    let texts = highest.to_stream().some_values().map(|window, bid| {
        (
            window.map_or(0, |window| window.start),
            format!("{},{},{}", bid.auction, bid.bidder, bid.price),
        )
    });
    texts.to(&Topic::new(out, Text));
}

/// Who has opened an auction within 10 seconds of registering?
fn new_sellers(plan: &Plan, out: &str) {
    let (people, auctions) = people_and_auctions(plan);
    let (names, auctions) = (
        people.map(|_, person| (person.id, person.name)),
        auctions.map(|_, auction| (auction.seller, auction.id)),
    );
    let window = JoinWindow::of(10 * SECOND).grace(HOUR);
    names
        .join("sellers", auctions, window, |name, auction| format!("{name},{auction}"))
        .to(&Topic::new(out, Text));
}

/// How many bids does each bidder make in a session with a gap of 10 seconds?
fn user_sessions(plan: &Plan, out: &str) {
    let prices = bids(plan).map(|_, bid| (bid.bidder, bid.price)).group_by_key();
    write_windows(
        prices.windowed(Sessions::with_gap(10 * SECOND).grace(HOUR)).count("sessions"),
        out,
    );
}
