use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use proptest::prelude::*;

use super::planner::{Plan, Planner, can_run, planner};
use super::*;
use crate::limits::STOP_TIMEOUT;
use crate::plugin::{PluginInfo, PluginKind};

/// A control topic with a planner, whose workers apply their assignments immediately unless they are dead.
#[derive(Default)]
struct Group {
    state: State,
    dead: BTreeSet<String>,
    planner: Planner,
    log: Vec<Entry>,
    now: Duration,
}

fn plugin(class: &str) -> PluginInfo {
    PluginInfo {
        class: class.to_owned(),
        aliases: Vec::new(),
        kind: PluginKind::Source,
        documentation: String::new(),
        keys: Vec::new(),
        max_tasks: 1,
        is_host_bound: false,
        is_exactly_once: true,
        accepts_signals: false,
        is_plain_json: false,
    }
}

fn at(host: &str) -> Location {
    Location { host: host.to_owned(), ..Location::default() }
}

fn worker(id: &str, classes: &[&str], location: Location) -> Entry {
    let plugins = classes.iter().map(|class| plugin(class)).collect();
    let name = id.to_owned();
    Entry::Worker(
        name.clone(),
        Some(Arc::new(WorkerRecord { name, location, plugins, format: None })),
    )
}

fn connector(name: &str, class: &str, tasks: u32, location: Option<Location>) -> Entry {
    let record = ConnectorRecord {
        config: BTreeMap::new(),
        tasks,
        plugins: vec![class.to_owned()],
        location,
        sink_group: None,
        offsets_topic: "offsets".to_owned(),
        users: Vec::new(),
        may_run_outside_nodes: false,
        created_format: None,
    };
    Entry::Config(name.to_owned(), Some(Arc::new(record)))
}

fn status(epoch: i64, state: TaskState) -> Option<TaskStatus> {
    Some(TaskStatus {
        epoch,
        state,
        error: None,
        is_retrying: false,
        counters: Counters::default(),
    })
}

impl Group {
    fn of(workers: &[&str]) -> Self {
        let mut group = Self::default();
        workers.iter().for_each(|id| group.write(worker(id, &["x"], at(id))));
        group
    }

    fn write(&mut self, entry: Entry) {
        self.log.push(entry.clone());
        self.state.apply(self.state.position, entry);
        self.dead.retain(|id| self.state.workers.contains_key(id));
    }

    fn plan(&mut self) -> Plan {
        self.planner.plan(&self.state, &self.dead, &BTreeSet::new(), self.now)
    }

    /// Plans and applies until nothing changes.
    fn settle(&mut self) {
        for _ in 0..500 {
            let Plan { mut entries, cleanups } = self.plan();
            let fenced = cleanups.into_iter().flat_map(|cleanup| cleanup.tasks);
            entries.extend(fenced.map(|(task, _, _)| Entry::Assignment(task, None)));
            for (task, assignment) in
                self.state.assignments.iter().filter(|_| entries.is_empty()).collect::<Vec<_>>()
            {
                let must_stop = assignment.is_revoked || !self.state.is_current(task, assignment);
                let actual = status(
                    assignment.offset,
                    if must_stop { TaskState::Stopped } else { TaskState::Running },
                );
                if self.state.status(task) != actual.as_ref() {
                    entries.push(Entry::Status(task.clone(), actual));
                }
            }
            if entries.is_empty() {
                return;
            }
            entries.into_iter().for_each(|entry| self.write(entry));
        }
        panic!("the plan does not settle: {:?}", self.state);
    }

    fn tasks_of(&self, worker: &str) -> Vec<(String, i64)> {
        let own = self.state.assignments.iter().filter(|(_, one)| one.worker == worker);
        own.map(|(task, one)| (task.to_string(), one.offset)).collect()
    }
}

#[test]
fn a_dead_workers_tasks_move_and_the_others_keep_their_epochs() {
    let mut group = Group::of(&["a", "b", "c"]);
    group.write(connector("n", "x", 6, None));
    group.settle();
    let kept = [group.tasks_of("b"), group.tasks_of("c")].concat();
    group.dead.insert("a".to_owned());
    assert_eq!(planner(&group.state, &group.dead), Some("b"));
    group.settle();
    let now = [group.tasks_of("b"), group.tasks_of("c")];
    assert_eq!(now.each_ref().map(Vec::len), [3, 3]);
    assert!(kept.iter().all(|task| now.concat().contains(task)));
    assert!(!group.state.workers.contains_key("a"));
}

#[test]
fn a_new_worker_gets_one_task_at_a_time_and_only_after_it_has_stopped() {
    let mut group = Group::of(&["a"]);
    group.write(connector("n", "x", 4, None));
    group.settle();
    group.write(worker("b", &["x"], at("b")));
    let [revoked] = <[Entry; 1]>::try_from(group.plan().entries).unwrap();
    assert!(
        matches!(&revoked, Entry::Assignment(_, Some(one)) if one.is_revoked && one.worker == "a")
    );
    group.write(revoked);
    assert_eq!(group.plan(), Plan::default());
    group.settle();
    assert_eq!([group.tasks_of("a").len(), group.tasks_of("b").len()], [2, 2]);
}

#[test]
fn a_new_configuration_waits_for_all_old_tasks_or_their_timeout() {
    let mut group = Group::of(&["a"]);
    group.write(connector("n", "x", 2, None));
    group.settle();
    group.write(connector("n", "x", 3, None));
    let first = TaskId::new("n", 0);
    group.write(Entry::Status(
        first.clone(),
        status(group.state.assignments[&first].offset, TaskState::Stopped),
    ));
    assert_eq!(group.plan(), Plan::default());
    assert_eq!(group.planner.next_deadline(group.now), Some(STOP_TIMEOUT));
    group.now = STOP_TIMEOUT;
    let plan = group.plan();
    assert_eq!((plan.entries.len(), plan.cleanups[0].tasks.len()), (0, 2));
}

#[test]
fn a_task_that_no_worker_can_run_is_fenced_and_its_status_says_why() {
    let mut group = Group::of(&["a", "b"]);
    group.write(connector("files", "x", 1, Some(at("b"))));
    group.write(connector("custom", "y", 1, None));
    group.settle();
    assert_eq!(group.tasks_of("b").len(), 1);
    group.dead.insert("b".to_owned());
    assert_eq!(status::tasks(&group.state, &group.dead, "files")[0].state, "UNASSIGNED");
    assert_eq!(group.plan().cleanups[0].connector, "files");
    group.settle();
    let trace = |name| status::tasks(&group.state, &group.dead, name)[0].trace.clone().unwrap();
    assert!(trace("files").starts_with("no worker runs on host b, where"), "{}", trace("files"));
    assert_eq!(trace("custom"), "no suitable worker has all of these plugins: y");
}

#[test]
fn a_status_of_an_older_epoch_is_not_reported() {
    let mut group = Group::of(&["a"]);
    group.write(connector("n", "x", 1, None));
    group.settle();
    assert_eq!(status::tasks(&group.state, &group.dead, "n")[0].state, "RUNNING");
    let task = TaskId::new("n", 0);
    group
        .write(Entry::Assignment(task.clone(), Some(group.state.assignments[&task].value.clone())));
    assert_eq!(status::tasks(&group.state, &group.dead, "n")[0].state, "UNASSIGNED");
}

#[test]
fn files_stay_with_their_directory_and_with_a_node_whose_host_name_changes() {
    let location = |host, dir: &str, node| Location { dir: Some(dir.to_owned()), node, ..at(host) };
    let pinned = location("h", "/a", Some(1));
    assert!(pinned.admits(&location("h", "/a", Some(2))));
    assert!(pinned.admits(&location("renamed", "/a", Some(1))));
    assert!(!pinned.admits(&location("h", "/b", None)));
    assert!(!location("h", "/a", None).admits(&location("other", "/a", None)));
    assert!(at("h").admits(&location("h", "/b", None)));
}

#[test]
fn a_worker_is_dead_after_five_own_heartbeats_unless_the_topic_was_unavailable() {
    let group = Group::of(&["me", "other"]);
    let interval = Duration::from_millis(200);
    let mut liveness = Liveness::new("me", interval, 5);
    group.log.iter().for_each(|entry| liveness.observe(entry, Duration::ZERO));
    let mut beat = |id: &str, at: u32| {
        liveness.observe(&Entry::Heartbeat(id.to_owned(), true), interval * at);
        liveness.dead(&group.state).len()
    };
    assert_eq!([1, 2, 3, 4].map(|at| beat("me", at)), [0; 4]);
    assert_eq!([20, 21, 22, 23, 24].map(|at| beat("me", at)), [0, 0, 0, 0, 1]);
    assert_eq!(beat("other", 24), 0);
    liveness.exited("other");
    assert_eq!(liveness.dead(&group.state).len(), 1);
}

#[test]
fn a_restarted_nodes_earlier_worker_is_dead_immediately() {
    let mut group = Group::default();
    for id in ["old", "new"] {
        group.write(worker(id, &["x"], Location { node: Some(1), ..at("h") }));
    }
    let liveness = Liveness::new("new", Duration::from_millis(200), 5);
    assert_eq!(liveness.dead(&group.state), ["old".to_owned()].into());
}

#[test]
fn a_group_has_the_format_of_its_oldest_live_worker() {
    let group = Group::of(&["old"]);
    assert_eq!(group.state.group_format(&group.dead), None);
    assert_eq!(group.state.group_format(&["old".to_owned()].into()), Some(FORMAT));
}

#[test]
fn a_connector_keeps_the_defaults_of_the_format_that_created_it() {
    let defaults = |format| {
        let task = crate::api::TaskContext::new("a", 0, 1).with_created_format(format);
        (task.has_legacy_defaults(), task.predates_0_1_2())
    };
    assert_eq!(defaults(None), (true, true));
    assert_eq!(defaults(Some(7)), (false, true));
    assert_eq!(defaults(Some(FORMAT)), (false, false));
}

/// Later versions must still read these.
#[test]
fn stored_records_keep_their_format() {
    let records = [
        (
            "config/a/b",
            r#"{"config":{"name":"a/b"},"tasks":1,"plugins":["x"],"location":{"host":"h","dir":"/d","node":1},"sink_group":"connect-a/b","offsets_topic":"o"}"#,
        ),
        ("target/a/b", r#""PAUSED""#),
        (
            "worker/w",
            r#"{"name":"h:8083","location":{"host":"h","dir":null,"node":null},"plugins":[{"class":"x","aliases":[],"kind":"sink","documentation":"","keys":[{"name":"k","kind":"INT","required":true,"default":null,"documentation":""}],"max_tasks":1,"is_host_bound":false,"is_exactly_once":false}]}"#,
        ),
        ("heartbeat/w", ""),
        ("assignment/a/b/0", r#"{"worker":"w","config":3,"is_revoked":false,"sink_group":null}"#),
        (
            "status/a/b/0",
            r#"{"epoch":4,"state":"FAILED","error":"e","is_retrying":true,"counters":{"restarts":1,"records":2,"skipped":3,"last_commit_ms":4,"lag":null}}"#,
        ),
        ("topic/a/b/orders", ""),
        ("pin/a/b/unit:orders:copy:at", r#""milliseconds""#),
        // Since format version 7.
        ("signal/a/b/9-0a", r#"{"value":"{}","state":"rejected","error":"e"}"#),
        (
            "config/a",
            concat!(
                r#"{"config":{},"tasks":1,"plugins":[],"location":null,"sink_group":null,"#,
                r#""offsets_topic":"o","created_format":7}"#
            ),
        ),
        (
            "worker/w",
            r#"{"name":"h","location":{"host":"h","dir":null,"node":null},"plugins":[],"format":7}"#,
        ),
        // Since format version 14.
        (
            "status/a/b/0",
            concat!(
                r#"{"epoch":4,"state":"RUNNING","error":null,"is_retrying":false,"counters":{"restarts":0,"#,
                r#""records":0,"skipped":0,"last_commit_ms":null,"lag":null,"report":{"problems":["p"]}}}"#
            ),
        ),
    ];
    for (key, value) in records {
        for value in [Some(value.as_bytes()), None] {
            let encoded = Entry::decode(key.as_bytes(), value).unwrap().unwrap().encode();
            assert_eq!((&*encoded.0, encoded.1.as_deref()), (key, value));
        }
    }
    assert_eq!(Entry::decode(b"later/version", Some(b"?")), Ok(None));
    assert_eq!(
        Entry::decode(b"config/a", Some(b"\"secret\"")).unwrap_err(),
        "the value is invalid at column 8"
    );
}

#[derive(Debug, Clone)]
enum Event {
    Write(Entry),
    Kill(String),
    Settle,
}

fn event() -> impl Strategy<Value = Event> {
    let (name, id) = (|| "[p-r]", || "[a-d]");
    let target = prop::sample::select(vec![Target::Running, Target::Paused, Target::Stopped]);
    prop_oneof![
        (id(), any::<bool>()).prop_map(|(id, both)| Event::Write(worker(
            &id,
            &["x", "y"][..1 + usize::from(both)],
            at(&id)
        ))),
        (name(), "[xy]", 1..6u32, prop::option::weighted(0.2, id())).prop_map(
            |(name, class, tasks, host)| Event::Write(connector(
                &name,
                &class,
                tasks,
                host.as_deref().map(at)
            ))
        ),
        name().prop_map(|name| Event::Write(Entry::Config(name, None))),
        (name(), target).prop_map(|(name, target)| Event::Write(Entry::Target(name, Some(target)))),
        id().prop_map(Event::Kill),
        Just(Event::Settle),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn any_history_settles_with_every_task_placed_evenly(events in prop::collection::vec(event(), 0..30)) {
        let mut group = Group::default();
        for event in events {
            match event {
                // A worker's plugins cannot change, and a dead worker's id never returns.
                Event::Write(Entry::Worker(id, _)) if group.log.iter().any(|one| matches!(one, Entry::Worker(old, _) if *old == id)) => {}
                Event::Write(entry) => group.write(entry),
                Event::Kill(id) => group.dead.extend(group.state.workers.contains_key(&id).then_some(id)),
                Event::Settle => group.settle(),
            }
        }
        group.settle();
        let state = &group.state;
        for (name, connector) in &state.connectors {
            let capable: Vec<_> = state.workers.iter().filter(|(_, worker)| can_run(worker, connector)).map(|(id, _)| id).collect();
            let expected = if capable.is_empty() || state.target(name) == Target::Stopped { 0 } else { connector.tasks };
            prop_assert_eq!(state.assignments_of(name).count(), expected as usize);
            for (_, assignment) in state.assignments_of(name) {
                prop_assert!(capable.contains(&&assignment.worker));
                let load = group.tasks_of(&assignment.worker).len();
                prop_assert!(capable.iter().all(|other| group.tasks_of(other).len() + 1 >= load));
            }
        }
        prop_assert!(state.assignments.iter().all(|(task, one)| state.is_current(task, one) && !one.is_revoked));
        prop_assert_eq!(state.statuses.len(), state.assignments.len());

        // Compaction keeps the last record of each key, which must give the same state.
        let last: BTreeMap<_, _> = group.log.iter().zip(0..).map(|(entry, offset)| (entry.encode().0, offset)).collect();
        let mut compacted = State::default();
        for (entry, offset) in group.log.iter().zip(0..).filter(|(entry, offset)| last[&entry.encode().0] == *offset) {
            compacted.apply(offset, entry.clone());
        }
        prop_assert_eq!(&compacted, state);
    }

    #[test]
    fn any_record_is_rejected_or_survives_a_round_trip(
        key in "(config|target|worker|heartbeat|assignment|status|topic|x)(/[a0-9é/+-]{0,12})?",
        value in prop::option::of(prop_oneof![Just(b"\"PAUSED\"".to_vec()), prop::collection::vec(any::<u8>(), 0..20)]),
    ) {
        if let Ok(Some(entry)) = Entry::decode(key.as_bytes(), value.as_deref()) {
            let (key, value) = entry.encode();
            prop_assert_eq!(Entry::decode(key.as_bytes(), value.as_deref()), Ok(Some(entry)));
        }
    }
}

#[test]
fn one_node_reports_a_task_that_fails_on_a_separate_worker_or_loses_it() {
    use monitoring::Problem::{Incomplete, NotRunning};
    let mut group = Group::default();
    // The separate worker is the planner.
    group.write(worker("own", &["y"], at("own")));
    for (id, node) in [("a", 1), ("b", 2)] {
        group.write(worker(id, &["x"], Location { node: Some(node), ..at(id) }));
    }
    group.write(connector("custom", "y", 1, None));
    group.settle();
    let reported = |group: &Group| {
        let reports = |id| monitoring::tasks(&group.state, &group.dead, id)[0].is_ours;
        assert_eq!(["a", "b"].map(reports), [true, false]);
        let first = monitoring::problems(&group.state, &group.dead, "a").pop_first();
        first.map(|((_, problem), cause)| (problem, cause))
    };
    assert_eq!(reported(&group), None);

    let task = TaskId::new("custom", 0);
    let mut current = group.state.status(&task).unwrap().clone();
    current.counters.report.problems = vec!["no key".to_owned()];
    group.write(Entry::Status(task.clone(), Some(current.clone())));
    assert_eq!(reported(&group), Some((Incomplete, "on worker own: no key".to_owned())));
    (current.state, current.error) = (TaskState::Failed, Some("full\ndetails".to_owned()));
    group.write(Entry::Status(task, Some(current)));
    assert_eq!(reported(&group), Some((NotRunning, "on worker own: full".to_owned())));

    group.dead.insert("own".to_owned());
    assert!(reported(&group).unwrap().1.contains("plugins: y"));
    group.write(Entry::Target("custom".to_owned(), Some(Target::Paused)));
    assert_eq!(reported(&group), None);
}

#[test]
fn format_17_lets_a_connector_with_an_owner_run_outside_nodes() {
    let Entry::Worker(_, Some(separate)) = worker("own", &["y"], at("own")) else { unreachable!() };
    let older = r#""config":{},"tasks":1,"plugins":["y"],"offsets_topic":"o","users":[{"principal":"a","host":"h"}]"#;
    for (added, expected) in [("", false), (r#","may_run_outside_nodes":true"#, true)] {
        let record: ConnectorRecord = serde_json::from_str(&format!("{{{older}{added}}}")).unwrap();
        assert_eq!(can_run(&separate, &record), expected);
    }
}

#[test]
fn a_denial_of_format_17_unassigns_a_connector_until_the_right_is_back() {
    let mut group = Group::of(&["own"]);
    let Entry::Config(name, Some(mut record)) = connector("c", "x", 2, None) else {
        unreachable!()
    };
    Arc::make_mut(&mut record).may_run_outside_nodes = true;
    group.write(Entry::Config(name, Some(record)));
    group.write(connector("other", "x", 1, None));
    for (denial, tasks) in [(None, 3), (Some("no".to_owned()), 1), (None, 3)] {
        for entry in denials::updates(&group.state, |_| denial.clone()) {
            group.write(entry);
        }
        group.settle();
        assert_eq!(group.tasks_of("own").len(), tasks);
        assert_eq!(status::tasks(&group.state, &group.dead, "c")[0].trace, denial);
        assert_eq!(group.state.pins.get(&("c".into(), "odeon.denied".into())), denial.as_ref());
        assert!(denials::updates(&group.state, |_| denial.clone()).is_empty());
    }
}
