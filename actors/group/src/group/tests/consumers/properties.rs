//! Random histories of consumers that apply assignments late, crash, lose responses and change subscriptions.

use proptest::prelude::*;

use super::*;

#[derive(Debug, Clone)]
enum Event {
    Beat,
    ApplyAssignment,
    /// The coordinator handles a heartbeat, but the response is lost.
    LoseResponse,
    Leave,
    /// The consumer stops without leaving, and restarts with another id.
    Crash,
    Read(&'static [&'static str]),
}

#[derive(Debug, Clone)]
enum Step {
    Of(usize, Event),
    Grow(&'static str),
    Pass(i64),
    Reload,
}

fn step() -> impl Strategy<Value = Step> {
    let event = prop_oneof![
        10 => Just(Event::Beat),
        8 => Just(Event::ApplyAssignment),
        2 => Just(Event::LoseResponse),
        1 => Just(Event::Leave),
        1 => Just(Event::Crash),
        1 => prop::sample::select(vec![&["t"][..], &["u"][..], &["t", "u"][..]]).prop_map(Event::Read),
    ];
    prop_oneof![
        20 => (0..4usize, event).prop_map(|(who, event)| Step::Of(who, event)),
        1 => prop::sample::select(vec!["t", "u"]).prop_map(Step::Grow),
        6 => (1..5_000i64).prop_map(Step::Pass),
        1 => (30_000..70_000i64).prop_map(Step::Pass),
        1 => Just(Step::Reload),
    ]
}

struct World {
    harness: Harness,
    consumers: Vec<Consumer>,
    crashes: usize,
}

impl World {
    fn new() -> Self {
        let mut harness = Harness::new();
        harness.grow_topic("t", 3);
        harness.grow_topic("u", 2);
        let static_one = Consumer::static_one("d", "i");
        let others = ["a", "b", "c"].map(|id| Consumer::new(id, &["t", "u"]));
        let consumers = others.into_iter().chain([static_one]).collect();
        Self { harness, consumers, crashes: 0 }
    }

    fn happen(&mut self, step: Step) {
        match step {
            Step::Of(who, event) => self.act(who, event),
            Step::Grow(topic) => {
                let count = self.harness.image.topic(topic).unwrap().partition_count();
                self.harness.grow_topic(topic, count + 1);
            }
            Step::Pass(ms) => self.harness.pass_ms(ms),
            Step::Reload => self.harness = self.harness.reloaded_with_tokens(),
        }
        self.check();
        let (live, replayed) = (&self.harness.groups, self.harness.replayed());
        assert_eq!(live.kept_consumers(), replayed.kept_consumers());
    }

    fn act(&mut self, who: usize, event: Event) {
        let (harness, one) = (&mut self.harness, &mut self.consumers[who]);
        match event {
            Event::Beat => drop(one.beat(harness)),
            Event::ApplyAssignment => one.apply_assignment(),
            Event::LoseResponse => {
                let _ = harness.consumer_heartbeat(one.request());
                one.reported = None;
            }
            Event::Leave => {
                let is_permanent = one.instance_id.is_none();
                one.epoch = if is_permanent { LEAVING } else { LEAVING_FOR_NOW };
                let _ = harness.consumer_heartbeat(one.request());
                one.reset();
            }
            Event::Crash => {
                self.crashes += 1;
                one.reset();
                one.id = format!("{}-{}", one.id, self.crashes);
            }
            Event::Read(topics) => {
                one.topics = Some(topics.iter().map(|topic| (*topic).to_owned()).collect());
                one.reported = None;
            }
        }
    }

    /// Checks that no two members consume the same partition.
    fn check(&self) {
        self.harness.groups.check();
        let group = self.harness.describe_consumers();
        let is_member = |one: &&Consumer| group.members.iter().any(|m| m.member_id == one.id);
        let at_work = self.consumers.iter().filter(is_member).flat_map(|one| each(&one.running));
        let at_work: Vec<_> = at_work.collect();
        let distinct: BTreeSet<_> = at_work.iter().collect();
        assert_eq!(distinct.len(), at_work.len(), "{:?}", self.consumers);
    }

    /// Runs all consumers without further faults.
    fn converge(&mut self) {
        for _ in 0..60 {
            self.harness.pass_ms(1_500);
            for who in 0..self.consumers.len() {
                self.act(who, Event::Beat);
                self.act(who, Event::ApplyAssignment);
            }
            self.check();
        }
        assert_eq!(self.harness.describe_consumers().state, "Stable");
        for topic in ["t", "u"] {
            let reads = |one: &&Consumer| one.topics.as_ref().unwrap().contains(topic);
            let id = topic_id(topic);
            let shares =
                self.consumers.iter().map(|one| one.running.get(&id).map_or(0, BTreeSet::len));
            let wanted = match self.consumers.iter().any(|one| reads(&one)) {
                true => self.harness.image.topic(topic).unwrap().partition_count(),
                false => 0,
            };
            assert_eq!(shares.sum::<usize>(), wanted as usize, "{topic}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn no_partition_has_two_members_and_all_have_one_in_the_end(
        steps in prop::collection::vec(step(), 1..100),
    ) {
        let mut world = World::new();
        for step in steps {
            world.happen(step);
        }
        world.converge();
        world.harness.pass_ms(100_000);
        // A group without offsets is deleted by the next expiry check, which runs every ten minutes.
        let state = world.harness.describe_consumers().state;
        prop_assert!(["Empty", ""].contains(&state), "{state}");
        prop_assert_eq!(world.harness.groups.timers(), 0);
    }
}
