//! The planner against a model of a cluster.

use std::path::Path;

use odeon_client::{Acl, AclOperation, AclPermission, AclResourceType, ScramHash};
use odeon_kernel::Rng;
use odeon_security::acl::{Access, AclIndex, AclPolicy};

use super::*;
use crate::cli::apply::state::{Caller, Topic, User, Version};
use crate::cli::apply::{document, file, yaml};

const PRUNE: Options = Options { prune: true, reset_passwords: false, keep_passwords: false };

fn parse(text: &str) -> State {
    file::parse(text, Path::new("")).unwrap()
}

#[derive(Clone, Default)]
struct Cluster {
    state: State,
    passwords: BTreeMap<(String, ScramHash), String>,
    policy: AclPolicy,
}

fn edit<T>(values: &mut BTreeMap<String, T>, edits: Edits<T>) {
    for (key, (_, to)) in edits {
        values.remove(&key);
        values.extend(to.map(|value| (key, value)));
    }
}

impl Cluster {
    fn of(text: &str) -> Self {
        Self { state: parse(text), ..Self::default() }
    }

    fn observe(&self, file: &State) -> Observed {
        let mut state = self.state.clone();
        for ((name, hash), password) in &self.passwords {
            let login = file.users.get(name).map(|user| (*hash, user.password == *password));
            state.users.get_mut(name).unwrap().logins.extend(login);
        }
        for (name, new) in &file.subjects {
            let old = state.subjects.entry(name.clone()).or_default();
            for (index, schema) in new.versions.iter().enumerate() {
                let found = old.versions.iter().find(|one| one.schema == schema.schema);
                old.matches.extend(found.map(|one| (index, one.version.unwrap())));
            }
        }
        let caller = Caller {
            principal: Some("User:me".to_owned()),
            host: None,
            policy: Some(self.policy.clone()),
        };
        Observed { state, caller, ..Observed::default() }
    }

    fn plan(&self, file: &State, options: Options) -> Plan {
        plan(file, &self.observe(file), options)
    }

    fn make(&mut self, change: Change) {
        let State { topics, users, acls, quotas, subjects, connectors, .. } = &mut self.state;
        match change {
            Change::CreateTopic(new) => {
                let (partitions, factor) = (new.partitions, new.replication_factor);
                let topic = Topic {
                    partitions,
                    factor,
                    configs: new.configs.into_iter().collect(),
                    ..Topic::default()
                };
                assert!(topics.insert(new.name, topic).is_none());
            }
            Change::Configure { topic, edits, .. } => {
                edit(&mut topics.get_mut(&topic).unwrap().configs, edits)
            }
            Change::AddPartitions { topic, to, .. } => {
                topics.get_mut(&topic).unwrap().partitions = Some(to)
            }
            Change::SetFactor { topic, to, .. } => {
                topics.get_mut(&topic).unwrap().factor = Some(to)
            }
            Change::SetPassword { user, hash, iterations, password, .. } => {
                users.entry(user.clone()).or_default().iterations.insert(hash, iterations);
                self.passwords.insert((user, hash), password);
            }
            Change::RemovePassword { user, hash } => {
                users.get_mut(&user).unwrap().iterations.remove(&hash);
                self.passwords.remove(&(user, hash));
            }
            Change::AddAcl(acl) => assert!(acls.insert(acl)),
            Change::RemoveAcl { acl, .. } => assert!(acls.remove(&acl)),
            Change::SetQuotas { entity, edits } => edit(quotas.entry(entity).or_default(), edits),
            Change::SetCompatibility { subject, to, .. } => {
                subjects.entry(subject).or_default().compatibility = to
            }
            Change::Register { subject, schema, .. } => {
                assert!(
                    schema
                        .references
                        .iter()
                        .all(|one| subjects[&one.subject].versions.len() >= one.version as usize)
                );
                let id = schema.id.or(Some(
                    subjects.values().map(|one| one.versions.len() as i32).sum::<i32>() + 1,
                ));
                let versions = &mut subjects.entry(subject).or_default().versions;
                versions.push(Version { version: Some(versions.len() as i32 + 1), id, ..schema });
            }
            Change::EndImport(subject) => subjects.get_mut(&subject).unwrap().mode = None,
            Change::CreateConnector { name, connector } => {
                assert!(connectors.insert(name, connector).is_none())
            }
            Change::UpdateConnector { name, edits, .. } => {
                edit(&mut connectors.get_mut(&name).unwrap().config, edits)
            }
            Change::SetConnectorState { name, state } => {
                connectors.get_mut(&name).unwrap().state = Some(state)
            }
            Change::RemoveConnector(name) => assert!(connectors.remove(&name).is_some()),
        }
    }

    fn allows(&self, principal: &str, resource_type: AclResourceType, name: &str) -> bool {
        let access = Access {
            principal,
            host: "127.0.0.1",
            operation: AclOperation::Alter,
            resource_type,
            name,
        };
        let index = AclIndex::of(self.policy.clone(), self.state.acls.iter().cloned());
        index.verdict(access).is_allowed()
    }

    /// Everything that no plan may take away.
    fn protected(&self) -> BTreeSet<String> {
        let mut all = BTreeSet::new();
        for (name, topic) in &self.state.topics {
            all.extend((0..topic.partitions.unwrap()).map(|index| format!("{name}-{index}")));
        }
        for (name, subject) in &self.state.subjects {
            all.extend(
                subject.versions.iter().map(|one| format!("{name} {:?} {}", one.id, one.schema)),
            );
        }
        let is_own =
            |acl: &&Acl| acl.principal == "User:me" && acl.permission == AclPermission::Allow;
        all.extend(self.state.acls.iter().filter(is_own).map(Acl::to_string));
        all.extend(
            self.passwords
                .iter()
                .filter(|((name, _), _)| name == "me")
                .map(|login| format!("{login:?}")),
        );
        all.extend(
            self.allows("User:me", AclResourceType::Cluster, "kafka-cluster")
                .then(|| "cluster".to_owned()),
        );
        all
    }
}

/// Each `(a|b)` stands for one of its parts.
const TEMPLATE: &str = "
topics:
  (a|ab): {partitions: (1|2|2), replication_factor: (1|3), configs: {(|retention.ms: 1d|retention.ms: -1)}}
  (b|_schemas): {partitions: 1, replication_factor: 1, configs: {cleanup.policy: '(delete|delete, compact)'}}
acls:
- {principal: '(me|me|bob|*)', allow: all, resource: cluster}
- {principal: '(me|bob|*)', (allow|allow|deny): (all|describe), resource: '(topic:a|topic:ab|topic:*|cluster)'}
- {principal: (me|bob), (allow|allow|deny): alter, resource: 'topic:(a|ab|b)', prefix: (true|false)}
quotas: [{(user: bob|default_user: true), (producer|consumer)_byte_rate: (1MiB|5)}]
schemas:
  subjects:
    a: {versions: [(|{type: avro, schema: r, references: [{name: x, subject: z, version: 1}]})]}
    z: {(|compatibility: FULL,) versions: [{type: avro, schema: first}, {type: avro, schema: (second|third)}]}
connectors:
  (c|d): {state: (running|paused), config: {connector.class: C, (x|z): (1|007)}}
";

fn random_file(rng: &Rng) -> State {
    let pick = |choices: &str| {
        let choices: Vec<_> = choices.split('|').collect();
        choices[rng.below(choices.len() as u64) as usize].to_owned()
    };
    let mut file = parse(&TEMPLATE.split(['(', ')']).map(pick).collect::<String>());
    let iterations =
        ScramHash::ALL.into_iter().skip(rng.below(2) as usize).map(|hash| (hash, 4_096)).collect();
    file.users.insert(
        pick("me|bob|eve"),
        User { password: pick("p|p|q"), iterations, ..User::default() },
    );
    file.sections.insert(Section::Users);
    file
}

#[test]
fn an_interrupted_plan_is_completed_and_takes_nothing_protected_away() {
    let mut applied = 0;
    for seed in 0..100 {
        let (rng, mut cluster) = (Rng::from_seed(seed), Cluster::default());
        cluster.policy.allow_if_no_acl = rng.below(2) == 0;
        for _ in 0..5 {
            let (file, options) =
                (random_file(&rng), Options { prune: rng.below(2) == 0, ..PRUNE });
            let (first, protected) = (cluster.plan(&file, options), cluster.protected());
            if !first.problems.is_empty() {
                continue;
            }
            // One request creates all these ACLs.
            let acls = first.changes.iter().filter(|one| matches!(one, Change::AddAcl(_))).count();
            let made = acls.max(rng.below(first.changes.len() as u64 + 1) as usize);
            first.changes[..made].iter().for_each(|change| cluster.make(change.clone()));
            let second = cluster.plan(&file, options);
            assert!(second.problems.is_empty(), "seed {seed}: {:?}", second.problems);
            assert!(second.risks().is_subset(&first.risks()), "seed {seed}");
            for change in second.changes {
                let rights = |of: &Cluster| {
                    ["a", "ab", "abc", "b", "c"]
                        .map(|name| of.allows("User:bob", AclResourceType::Topic, name))
                };
                let before = matches!(change, Change::RemoveAcl { widening: None, .. })
                    .then(|| rights(&cluster));
                assert!(
                    options.prune || change.json()["action"] != "remove",
                    "seed {seed}: {change}"
                );
                cluster.make(change);
                let widens = before.is_some_and(|old| {
                    old.into_iter().zip(rights(&cluster)).any(|(old, new)| new && !old)
                });
                assert!(!widens, "seed {seed}");
            }
            let next = cluster.plan(&file, options);
            assert!(next.changes.is_empty() && next.problems.is_empty(), "seed {seed}");
            assert!(protected.is_subset(&cluster.protected()), "seed {seed}");
            applied += 1;
        }
    }
    assert!(applied > 100, "only {applied} plans had no problem");
}

#[test]
fn an_export_recreates_its_cluster() {
    for seed in 0..50 {
        let export_after = |file: &State| {
            let mut cluster = Cluster::default();
            cluster.plan(file, PRUNE).changes.into_iter().for_each(|change| cluster.make(change));
            cluster
                .state
                .sections
                .extend(file.sections.iter().filter(|one| **one != Section::Users));
            let text = yaml::write(&document::of(&cluster.observe(file)).0);
            assert!(cluster.plan(&parse(&text), PRUNE).changes.is_empty(), "{text}");
            text
        };
        let text = export_after(&random_file(&Rng::from_seed(seed)));
        assert_eq!(export_after(&parse(&text)), text);
    }
}

#[test]
fn only_settings_that_can_discard_records_need_the_flag() {
    let topic = |configs: &str| format!("topics: {{t: {{configs: {{{configs}}}}}}}");
    let defaults = "cleanup.policy: delete, retention.ms: 7d, retention.bytes: -1, delete.retention.ms: 1d, \
                    unclean.leader.election.enable: false";
    for (old, new, discards) in [
        ("", "retention.ms: 1d", true),
        ("", "retention.ms: 7d", false),
        ("", "retention.ms: -1", false),
        ("retention.ms: -1", "retention.ms: 100d", true),
        ("retention.ms: 30d", "", true),
        ("", "retention.bytes: 1GiB", true),
        ("", "cleanup.policy: compact", true),
        ("cleanup.policy: compact", "", true),
        ("cleanup.policy: 'compact,delete'", "cleanup.policy: compact, retention.ms: 1", false),
        ("cleanup.policy: compact", "cleanup.policy: compact, delete.retention.ms: 1", true),
        ("remote.storage.enable: true", "remote.log.delete.on.disable: true", true),
        (
            "remote.storage.enable: true",
            "remote.storage.enable: true, local.retention.ms: 1h",
            false,
        ),
        ("", "unclean.leader.election.enable: true", true),
    ] {
        let mut cluster = Cluster::of(&topic(old));
        cluster
            .state
            .topics
            .get_mut("t")
            .unwrap()
            .inherited
            .clone_from(&parse(&topic(defaults)).topics["t"].configs);
        let plan = cluster.plan(&parse(&topic(new)), PRUNE);
        assert!(plan.changes.len() == 1 && plan.problems.is_empty(), "{old} -> {new}");
        assert_eq!(plan.risks().contains(&Risk::DataLoss), discards, "{old} -> {new}");
    }
}

#[test]
fn what_odeon_manages_is_neither_changed_nor_pruned() {
    let mut cluster = Cluster::of(
        "topics: {mirrored: {partitions: 1}, moving: {}}\n\
         acls: [{principal: 'Odeon:local', allow: all, resource: 'topic:connect-offsets'}]\n\
         connectors: {copy-a-sink: {config: {connector.class: C, copy.id: 1}}}",
    );
    for (topic, key, value) in [
        ("mirrored", "odeon.mirror.state", "copying"),
        ("moving", "leader.replication.throttled.replicas", "*"),
    ] {
        cluster
            .state
            .topics
            .get_mut(topic)
            .unwrap()
            .configs
            .insert(key.to_owned(), value.to_owned());
    }
    let file = parse(
        "topics: {mirrored: {partitions: 2}, moving: {}, _schemas: {}, copy.a.0123456789abcdef.t: {}}\n\
         acls: []\nconnectors: {}",
    );
    let plan = cluster.plan(&file, PRUNE);
    assert_eq!((plan.changes.len(), plan.notes.len()), (0, 3));
}

#[test]
fn a_taken_schema_id_is_a_problem_until_the_file_gives_it_up() {
    let file = |name: &str, id: &str| {
        format!(
            "schemas:\n subjects:\n  {name}:\n   versions: [{{{id} type: avro, schema: {name}}}]"
        )
    };
    let cluster = Cluster::of(&file("a", "version: 1, id: 1,"));
    let plan = cluster.plan(&parse(&file("b", "version: 1, id: 1,")), PRUNE);
    assert!(plan.problems[0].contains("the id 1 belongs to another schema"));
    let plan = cluster.plan(&parse(&file("b", "")), PRUNE);
    assert_eq!((plan.changes.len(), plan.problems.len()), (1, 0));
}

#[test]
fn a_connector_loses_a_setting_only_by_pruning() {
    let cluster = Cluster::of("connectors: {c: {config: {connector.class: C, a: 1, b: 1}}}");
    let file = parse("connectors: {c: {config: {connector.class: C, a: 2}}}");
    for prune in [false, true] {
        let changes = cluster.plan(&file, Options { prune, ..PRUNE }).changes;
        let [Change::UpdateConnector { connector, .. }] = changes.as_slice() else {
            panic!("expected one update");
        };
        assert_eq!(connector.config["a"], "2");
        assert_eq!(connector.config.contains_key("b"), !prune);
    }
}

#[test]
fn pruning_what_kafkas_brokers_may_need_is_a_problem_until_the_file_lists_it() {
    let mut state = parse("acls: [{principal: broker, allow: cluster-action, resource: cluster}]");
    state.users.entry("broker".to_owned()).or_default().iterations.insert(ScramHash::Sha256, 4_096);
    let caller = Caller { principal: Some("User:me".to_owned()), ..Caller::default() };
    let kafka = Observed { state, caller, ..Observed::default() };
    let problems = plan(&parse("{users: {}, acls: []}"), &kafka, PRUNE).problems;
    assert_eq!(problems.iter().filter(|one| one.contains("brokers may need it")).count(), 2);
    let listed = plan(&kafka.state, &kafka, Options { keep_passwords: true, ..PRUNE });
    assert!(listed.problems.is_empty() && listed.changes.is_empty());
}

#[test]
fn a_removal_widens_access_unless_a_kept_pattern_includes_it() {
    let file = |resource: &str, principal: &str| {
        format!("acls: [{{principal: {principal}, allow: read, resource: {resource}}}]")
    };
    for (removed, kept, widens) in [
        ("'topic:ab'", "'topic:ab'", false),
        ("'topic:ab'", "'topic:a', prefix: true", false),
        ("'topic:ab'", "'group:ab'", true),
        ("'topic:a', prefix: true", "'topic:*'", false),
        ("'topic:a', prefix: true", "'topic:a'", true),
        ("'topic:*'", "'topic:a', prefix: true", true),
    ] {
        let mut cluster = Cluster::of(&file(removed, "bob"));
        cluster.policy.allow_if_no_acl = true;
        let risks = cluster.plan(&parse(&file(kept, "eve")), PRUNE).risks();
        assert_eq!(risks.contains(&Risk::WiderAccess), widens, "{removed}; {kept}");
    }
}

#[test]
fn a_denial_of_the_callers_topics_is_a_problem() {
    let cluster = Cluster::of("acls: [{principal: me, allow: all, resource: 'topic:a'}]");
    let file = "acls: [{principal: '*', deny: read, resource: 'topic:*'}]";
    assert!(cluster.plan(&parse(file), PRUNE).problems[0].contains("not deny it"));
    assert!(cluster.plan(&parse(&file.replace("'*'", "bob")), PRUNE).problems.is_empty());
}

#[test]
fn a_quota_that_a_mirror_may_revert_has_a_note() {
    let standby = Observed { is_mirror_target: true, ..Observed::default() };
    let file = parse("quotas: [{user: eve, consumer_byte_rate: 5}]");
    assert!(plan(&file, &standby, PRUNE).notes[0].contains("sync.quotas"));
}

#[test]
fn a_topic_that_another_client_created_differently_is_contested() {
    let file = "topics: {x: {partitions: 5, replication_factor: 3, configs: {retention.ms: 7}}}";
    let made = Cluster::default().plan(&parse(file), PRUNE);
    assert_eq!(made.contested_topic(&State::default()), None);
    assert_eq!(made.contested_topic(&parse(file)), None);
    for value in ['5', '3', '7'] {
        assert_eq!(made.contested_topic(&parse(&file.replace(value, "2"))), Some("x"));
    }
}

#[test]
fn a_pending_factor_and_a_failed_connector_are_noted() {
    let file = "{topics: {t: {}}, connectors: {c: {config: {connector.class: C}}}}";
    let mut cluster = Cluster::of(file);
    cluster.state.topics.get_mut("t").unwrap().has_pending_factor = true;
    cluster.state.connectors.get_mut("c").unwrap().has_failed = true;
    let plan = cluster.plan(&parse(file), PRUNE);
    assert!(plan.changes.is_empty());
    assert_eq!(
        plan.notes,
        [
            "topic t has not reached its replication factor yet",
            "connector c or one of its tasks has failed"
        ]
    );
}
