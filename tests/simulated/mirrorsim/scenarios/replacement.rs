//! A failover at the primary, or a new topic at the standby, while a failback replaces a topic.

use odeon_mirror::failback::{Failback, Options, Step, failback};
use odeon_tests::requests::{join_request, sync_request};
use tokio::sync::oneshot;

use super::*;

/// A line of progress, and the requests that are held back from then on.
type Stop = (&'static str, fn(&str, ApiKey) -> bool);
type Ended = oneshot::Receiver<Result<Failback, MirrorError>>;

const AFTER_FENCE: Stop = ("looking for records", |_, _| true);
const BEFORE_COMPARISON: Stop = ("looking for records", |_, api| api == ApiKey::Fetch);
const BEFORE_HISTORY: Stop = ("looking for records", |_, api| api == ApiKey::CreateTopics);
const BEFORE_DELETE: Stop = ("replacing topic", |_, api| api == ApiKey::DeleteTopics);
const AFTER_DELETE: Stop = ("replacing topic", |_, api| api == ApiKey::CreateTopics);
const BEFORE_REFILL: Stop = ("writing topic 'orders'", |_, api| api == ApiKey::Produce);
const AFTER_SAVE: Stop = ("copying the standby's new", |_, _| true);
const BEFORE_COPY: Stop = ("copying the standby's new", |_, api| api == ApiKey::Produce);

fn consent() -> MirrorConfig {
    MirrorConfig { accepted: ["diverged:orders".to_owned()].into(), ..MirrorConfig::default() }
}

fn execute() -> Options {
    Options { execute: true, ..Options::default() }
}

fn reversed(pair: &Pair) -> Pair {
    Pair { source: pair.target.clone(), target: pair.source.clone() }
}

async fn names(cluster: &TestCluster, prefix: &str) -> Vec<String> {
    let all = client(cluster).await.admin().cluster().await.unwrap().topics();
    all.iter().map(|one| one.name.to_string()).filter(|name| name.starts_with(prefix)).collect()
}

/// Lets `orders` diverge, and runs a failback until it waits at the stop.
async fn fail_back_until(pair: &Pair, policy: &str, stop: Stop) -> (Process, Ended) {
    drop(copy_first_order(pair, &[("cleanup.policy", policy)]).await);
    pair.hand_over(HandOver::Failover).await;
    pair.source.topic("orders").produce(0, "never copied").await;
    pair.target.topic("orders").produce(0, "at the standby").await;
    Box::pin(run_until(pair, consent(), stop)).await
}

async fn run_until(
    pair: &Pair,
    config: MirrorConfig,
    (line, is_control): Stop,
) -> (Process, Ended) {
    let (mode, modes) = watch::channel(Mode::Up);
    let [source, target] = [&pair.source, &pair.target].map(|cluster| {
        Machine { is_control, ..Machine::new("failback", cluster, modes.clone()) }.client_config()
    });
    let (clients, switch) = (Clients { source, target }, mode.clone());
    let (end, ended) = oneshot::channel();
    let task = TaskGuard::spawn(Box::pin(async move {
        let report = |_: Step, detail: &str| {
            if detail.starts_with(line) {
                switch.send_replace(Mode::CutOffFromControl);
            }
        };
        let mirror = Box::pin(clients.mirror(config)).await.unwrap();
        drop(end.send(Box::pin(failback(&mirror, &execute(), &report)).await));
    }));
    pair.until(line, || async { *modes.borrow() != Mode::Up }).await;
    pair.sleep(2 * SECOND).await;
    (Process { mode, task }, ended)
}

async fn fail_back(pair: &Pair, config: MirrorConfig) -> Failback {
    let (source, target) = (client(&pair.source).await, client(&pair.target).await);
    let mirror = Mirror::new(source, target, config).await.unwrap();
    Box::pin(failback(&mirror, &execute(), &|_, _| {})).await.unwrap()
}

#[test]
fn a_failover_at_the_primary_restores_a_topic_that_was_being_replaced() {
    for (stop, policy, expected) in [
        (AFTER_DELETE, "compact", &["first", "never copied", "new"][..]),
        (BEFORE_REFILL, "delete", &["first", "new"][..]),
        (BEFORE_COPY, "delete", &["first", "new"][..]),
        (BEFORE_COPY, "compact", &["first", "never copied", "new"][..]),
    ] {
        simulate(async move |pair| {
            let primary = &pair.source;
            drop(Box::pin(fail_back_until(&pair, policy, stop)).await);
            pair.target.kill(1);
            let target = Target::new(client(primary).await).await.unwrap();
            let (config, all) = (MirrorConfig::default(), Part::default());
            let plan = Box::pin(Failover::plan(&target, &config, &all)).await.unwrap();
            let (saved, warnings) = (names(primary, "__saved.").await, plan.warnings.concat());
            let is_unfinished = (stop.0, policy) != (BEFORE_COPY.0, "delete");
            for part in ["restores it", "may rewind", "before you resend", saved[0].as_str()] {
                assert_eq!(warnings.contains(part), is_unfinished, "{warnings}");
            }
            assert!(!warnings.contains("odeon mirror failback"), "{warnings}");
            assert_eq!(Box::pin(plan.execute(&target)).await.unwrap().saved, saved);

            primary.topic("orders").produce(0, "new").await;
            assert_eq!(values(primary, "orders").await, expected);
            assert_eq!(primary.topic(&saved[0]).fetch(0, 1).await, ["never copied"]);
            assert_eq!(committed(primary).await, Some(1));
            commit(primary, 2).await;
            assert!(names(primary, "__odeon_history.").await.is_empty());
            let (image, orders) = (primary.image(1).unwrap(), ConfigResource::topic("orders"));
            assert_eq!(&**image.config_value(&orders, "cleanup.policy").unwrap(), policy);
        });
    }
}

#[test]
fn a_restoration_that_is_killed_ever_later_loses_nothing() {
    for (policy, expected) in
        [("delete", &["first"][..]), ("compact", &["first", "never copied"][..])]
    {
        simulate(async move |pair| {
            drop(Box::pin(fail_back_until(&pair, policy, BEFORE_DELETE)).await);
            pair.target.kill(1);
            let (back, primary, mut lifetime) = (reversed(&pair), &pair.source, SECOND / 20);
            while back.state(&ConfigResource::topic("orders")) != Some(MirrorState::Promoted) {
                assert!(lifetime < RECOVERY);
                let _command = back.start(HandOver::Failover);
                back.sleep(lifetime).await;
                lifetime += lifetime / 8;
            }
            assert_eq!(values(primary, "orders").await, expected);
            let saved = names(primary, "__saved.").await;
            assert_eq!(saved.len(), 1);
            assert_eq!(primary.topic(&saved[0]).fetch(0, 1).await, ["never copied"]);
            assert_eq!(committed(primary).await, Some(1));
            assert_eq!(back.state(&ConfigResource::group(GROUP)), Some(MirrorState::Promoted));
            assert!(names(primary, "__odeon_history.").await.is_empty());
        });
    }
}

async fn fail_over(cluster: &TestCluster, config: MirrorConfig) -> Result<(), MirrorError> {
    let target = Target::new(client(cluster).await).await?;
    let plan = Box::pin(Failover::plan(&target, &config, &Part::default())).await?;
    Box::pin(plan.execute(&target)).await.map(drop)
}

#[test]
fn a_failed_restoration_holds_back_only_its_own_topic_and_groups() {
    simulate(async |pair| {
        let (back, primary) = (reversed(&pair), &pair.source);
        primary.create_topic("audit", 1, 1).await.produce(0, "entry").await;
        drop(Box::pin(fail_back_until(&pair, "delete", AFTER_DELETE)).await);
        let history = names(primary, "__odeon_history.").await.remove(0);
        let (image, resource) = (primary.image(1).unwrap(), ConfigResource::topic(&*history));
        let stored: &str = image.config_value(&resource, mirror::OVERRIDES).unwrap();
        let admin = client(primary).await.admin();
        let set = |plan: &str| [ConfigChange::Set(mirror::OVERRIDES.to_owned(), plan.to_owned())];
        let too_long = stored.replace(r#""ends":[1]"#, r#""ends":[9]"#);
        admin.alter_topic_configs(&history, &set(&too_long)).await.unwrap();

        let error = Box::pin(fail_over(primary, MirrorConfig::default())).await.unwrap_err();
        assert!(error.to_string().starts_with("topic 'orders' is not restored"), "{error}");
        assert_eq!(back.state(&ConfigResource::topic("audit")), Some(MirrorState::Promoted));
        let exclusion = [("topics.exclude".to_owned(), "orders".to_owned())];
        let without = MirrorConfig::from_properties(&exclusion.into()).unwrap();
        Box::pin(fail_over(primary, without)).await.unwrap();
        assert_eq!(back.state(&ConfigResource::group(GROUP)), Some(MirrorState::Sealed));

        let format_18 = stored.strip_suffix(",failback.topic.orders").unwrap();
        admin.alter_topic_configs(&history, &set(format_18)).await.unwrap();
        Box::pin(fail_over(primary, MirrorConfig::default())).await.unwrap();
        assert_eq!(values(primary, "orders").await, ["first"]);
        assert_eq!(committed(primary).await, Some(1));
        commit(primary, 0).await;
    });
}

#[test]
fn a_failback_that_resumes_after_a_failover_deletes_no_new_record() {
    for (stop, expected) in [
        (BEFORE_HISTORY, &["first", "never copied", "new"][..]),
        (BEFORE_DELETE, &["first", "new"][..]),
    ] {
        simulate(async move |pair| {
            let (late, ended) = Box::pin(fail_back_until(&pair, "delete", stop)).await;
            reversed(&pair).hand_over(HandOver::Failover).await;
            pair.source.topic("orders").produce(0, "new").await;
            late.set(Mode::Up);
            let error = ended.await.unwrap().unwrap_err().to_string();
            assert!(error.starts_with("a failover at the primary has ended"), "{error}");
            assert_eq!(values(&pair.source, "orders").await, expected);
            assert!(names(&pair.source, "__odeon_history.").await.is_empty());
        });
    }
}

#[test]
fn a_topic_that_the_standby_recreates_after_the_fence_is_replaced_with_consent() {
    for (stop, resumes, unsaved) in [
        (AFTER_FENCE, true, None),
        (BEFORE_HISTORY, false, Some(2)),
        (AFTER_DELETE, false, Some(1)),
        (AFTER_SAVE, true, Some(1)),
    ] {
        simulate(async move |pair| {
            let (primary, standby) = (&pair.source, &pair.target);
            let first = Box::pin(fail_back_until(&pair, "delete", stop)).await;
            let first = resumes.then_some(first);
            client(standby).await.admin().delete_topics(&["orders"]).await.unwrap();
            standby.create_topic("orders", 1, 1).await.produce(0, "recreated").await;
            commit(standby, 1).await;
            let mut result = Failback::default();
            if let Some((process, ended)) = first {
                process.set(Mode::Up);
                result = ended.await.unwrap().unwrap();
                let advice = result.obstacles.concat();
                assert_eq!(advice.contains("failback` again"), unsaved.is_some(), "{advice}");
                assert!(!advice.contains("delete the copy"), "{advice}");
            }
            if let Some(unsaved) = unsaved {
                let rejected = Box::pin(fail_back(&pair, MirrorConfig::default())).await;
                assert!(
                    !rejected.is_done && rejected.accept == ["diverged:orders"],
                    "{rejected:?}"
                );
                assert_eq!(rejected.topics[0].save_records, unsaved, "{rejected:?}");
                result = Box::pin(fail_back(&pair, consent())).await;
            }
            assert!(result.is_done && result.topics[0].copy_records == 1, "{result:?}");
            assert!(!result.notes.concat().contains("earlier offsets"), "{result:?}");

            assert_eq!(values(primary, "orders").await, ["recreated"]);
            let mut saved = BTreeSet::new();
            for name in names(primary, "__saved.").await {
                let start = primary.client("tester").offset(1, &name, 0, -2).await.unwrap();
                saved.extend(primary.topic(&name).fetch(0, start).await);
            }
            assert_eq!(Vec::from_iter(saved), ["first", "never copied"]);
            assert!(names(primary, "__odeon_history.").await.is_empty());
        });
    }
}

#[test]
fn a_failover_saves_the_partitions_that_a_new_topic_of_the_same_name_lacks() {
    simulate(async |pair| {
        let (primary, standby) = (&pair.source, &pair.target);
        let settings = [("cleanup.policy", "compact")];
        primary.create_topic_with("orders", 2, 1, &settings).await.produce(1, "first").await;
        commit(primary, 0).await;
        let copier = pair.copier(MirrorConfig::default());
        pair.until("the offset is copied", || async { committed(standby).await == Some(0) }).await;
        pair.until("it is copied", || async { standby.topic("orders").end(1).await == 1 }).await;
        drop(copier);
        pair.hand_over(HandOver::Failover).await;
        primary.topic("orders").produce(1, "never copied").await;
        drop(Box::pin(run_until(&pair, consent(), AFTER_DELETE)).await);
        primary.create_topic("orders", 1, 1).await.produce(0, "new").await;

        Box::pin(fail_over(primary, MirrorConfig::default())).await.unwrap();
        let mut saved = BTreeSet::new();
        for name in names(primary, "__saved.").await {
            let start = primary.client("tester").offset(1, &name, 1, -2).await.unwrap();
            saved.extend(primary.topic(&name).fetch(1, start).await);
        }
        assert_eq!(Vec::from_iter(saved), ["first", "never copied"]);
    });
}

#[test]
fn a_partition_that_the_standby_lacks_is_saved_and_its_topic_is_replaced() {
    simulate(async |pair| {
        let primary = &pair.source;
        drop(copy_first_order(&pair, &[]).await);
        client(primary).await.admin().create_partitions("orders", 2).await.unwrap();
        pair.hand_over(HandOver::Failover).await;
        primary.topic("orders").produce(1, "never copied").await;

        let result = Box::pin(fail_back(&pair, consent())).await;
        assert!(result.is_done, "{result:?}");
        assert_eq!(values(primary, "orders").await, ["first"]);
        let saved = names(primary, "__saved.").await;
        assert_eq!(primary.topic(&saved[0]).fetch(1, 0).await, ["never copied"]);
        assert!(result.notes.concat().contains("topic alter orders --partitions 2"), "{result:?}");
        client(primary).await.admin().create_partitions("orders", 2).await.unwrap();
        primary.topic("orders").produce(1, "new").await;
        assert_eq!(primary.topic("orders").fetch(1, 0).await, ["new"]);
    });
}

#[test]
fn a_topic_keeps_an_empty_partition_without_a_replacement_once_the_standby_has_it_too() {
    simulate(async |pair| {
        drop(copy_first_order(&pair, &[]).await);
        client(&pair.source).await.admin().create_partitions("orders", 2).await.unwrap();
        pair.hand_over(HandOver::Failover).await;
        let plan = Box::pin(fail_back(&pair, MirrorConfig::default())).await;
        assert!(
            !plan.is_done && plan.notes.concat().contains("topic alter orders --partitions 2"),
            "{plan:?}"
        );

        client(&pair.target).await.admin().create_partitions("orders", 2).await.unwrap();
        pair.target.topic("orders").produce(1, "at the standby").await;
        let result = Box::pin(fail_back(&pair, MirrorConfig::default())).await;
        assert!(result.is_done, "{result:?}");
        assert_eq!(pair.source.topic("orders").fetch(1, 0).await, ["at the standby"]);
    });
}

#[test]
fn a_comparison_is_repeated_if_the_standby_deletes_the_records_that_it_reads() {
    simulate(async |pair| {
        let (process, ended) = Box::pin(fail_back_until(&pair, "delete", BEFORE_COMPARISON)).await;
        pair.target.topic("orders").produce(0, "kept").await;
        let before = [(odeon_model::TopicPartition::new("orders", 0), 2)].into();
        client(&pair.target).await.admin().delete_records(&before).await.unwrap();
        commit(&pair.target, 2).await;
        process.set(Mode::Up);
        let result = ended.await.unwrap().unwrap();
        assert!(result.is_done, "{result:?}");
        assert_eq!(pair.source.topic("orders").fetch(0, 2).await, ["kept"]);
    });
}

#[test]
fn a_former_member_and_a_transaction_without_records_do_not_disturb_a_replacement() {
    simulate(async |pair| {
        let (primary, standby) = (&pair.source, &pair.target);
        let copier = copy_first_order(&pair, &[]).await;
        let mut producer = TransactionalProducer::new(primary, "bank", Protocol::Classic);
        producer.take_over(600_000).await.unwrap();
        producer.send("orders", 0, "open at the fork").await.unwrap();
        pair.until("it is copied", || async { values(standby, "orders").await.len() == 2 }).await;
        drop(copier);
        pair.hand_over(HandOver::Failover).await;
        producer.end(true).await.unwrap();
        producer.add("orders", 0).await.unwrap();

        let (mut member, mut join) = (primary.client("member"), join_request(GROUP, "", 100));
        join.session_timeout_ms = 20_000;
        let joined = member.call(1, 3, &join).await.unwrap();
        let sync = sync_request(GROUP, &joined.member_id, &joined, |_| bytes::Bytes::new());
        assert_eq!(member.call(1, 2, &sync).await.unwrap().error_code, 0);

        let mut config = consent();
        config.accepted.insert("live".to_owned());
        let (process, ended) = Box::pin(run_until(&pair, config, AFTER_SAVE)).await;
        assert_eq!(producer.end(true).await, Err(ErrorCode::ProducerFenced));
        process.set(Mode::Up);
        let result = ended.await.unwrap().unwrap();
        assert!(result.is_done, "{result:?}");
        assert_eq!(committed(primary).await, Some(1));
    });
}

#[test]
fn a_late_transaction_puts_no_marker_into_a_replaced_topic() {
    simulate(async |pair| {
        let (primary, standby) = (&pair.source, &pair.target);
        let copier = copy_first_order(&pair, &[]).await;
        let mut producer = TransactionalProducer::new(primary, "bank", Protocol::Classic);
        producer.take_over(600_000).await.unwrap();
        producer.send("orders", 0, "open at the fork").await.unwrap();
        pair.until("it is copied", || async { values(standby, "orders").await.len() == 2 }).await;
        drop(copier);
        pair.hand_over(HandOver::Failover).await;
        producer.end(true).await.unwrap();
        producer.take_over(600_000).await.unwrap();

        drop(Box::pin(run_until(&pair, consent(), AFTER_SAVE)).await);
        producer.add("orders", 0).await.unwrap();
        // This aborts the transaction, and waits for its markers.
        producer.take_over(600_000).await.unwrap();
        assert_eq!(primary.topic("orders").end(0).await, 2);
        let result = Box::pin(fail_back(&pair, consent())).await;
        assert!(result.is_done, "{result:?}");
    });
}

#[test]
fn records_show_that_the_primary_is_in_use_and_markers_do_not() {
    simulate(async |pair| {
        drop(copy_first_order(&pair, &[]).await);
        pair.hand_over(HandOver::Failover).await;
        let mut producer = TransactionalProducer::new(&pair.source, "bank", Protocol::Classic);
        producer.take_over(60_000).await.unwrap();
        for has_records in [false, true] {
            let writing = Box::pin(async {
                for _ in 0..8 {
                    pair.sleep(SECOND / 2).await;
                    producer.add("orders", 0).await.unwrap();
                    if has_records {
                        producer.send("orders", 0, "new").await.unwrap();
                    }
                    producer.end(false).await.unwrap();
                }
            });
            let planning = Box::pin(async {
                let (source, target) = (client(&pair.source).await, client(&pair.target).await);
                let mirror = Mirror::new(source, target, consent()).await.unwrap();
                Box::pin(failback(&mirror, &Options::default(), &|_, _| {})).await.unwrap()
            });
            let (plan, ()) = tokio::join!(planning, writing);
            assert_eq!(plan.obstacles.concat().contains("is in use"), has_records, "{plan:?}");
        }
    });
}
