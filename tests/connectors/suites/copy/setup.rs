//! Creating and deleting a copy.

use serde_json::json;

use super::{FAILED, ORDERS, both_ways, check_repair, converge, load, prepare};
use crate::generated::postgres;
use crate::harness::{DatabaseCopy, Odeon, PASSWORD, Scratch, Side, USER, wait_until};

/// The first statement of a line, which is in backquotes or ends the line. MySQL's names have backquotes too.
fn printed_statement(line: &str, is_postgres: bool) -> Option<&str> {
    let verbs =
        ["GRANT ", "ALTER ROLE ", "ALTER TABLE ", "CREATE PUBLICATION ", "ALTER PUBLICATION "];
    let (before, rest) = line.split_at(verbs.into_iter().filter_map(|verb| line.find(verb)).min()?);
    match before.ends_with('`') {
        true if is_postgres => Some(rest.split_once('`')?.0),
        true => Some(rest.rsplit_once('`')?.0),
        false => Some(rest),
    }
}

/// Gives one side a new account, which gets only the rights that `create` prints.
async fn grant_as_printed(
    copy: &mut DatabaseCopy,
    user: &str,
    side: fn(&mut DatabaseCopy) -> &mut Side,
) {
    let clause = side(copy).either("PASSWORD", "IDENTIFIED BY");
    side(copy).sql(&format!("CREATE USER {user} {clause} '{PASSWORD}'")).await;
    side(copy).login = format!("{user}:{PASSWORD}");
    let mut exit = copy.create("").await.expect(FAILED);
    for _ in 0..3 {
        let is_postgres = side(copy).is_postgres();
        for statement in exit.text.lines().filter_map(|line| printed_statement(line, is_postgres)) {
            side(copy).sql(statement).await;
        }
        exit = copy.create("--dry-run").await;
        if exit.code == 0 {
            return;
        }
    }
    panic!("the printed statements are not enough for {user}: {}", exit.text);
}

#[tokio::test]
#[ignore = "needs servers"]
async fn the_printed_grants_are_enough_to_load_and_repair() {
    both_ways(async |copy, _| {
        grant_as_printed(copy, "reader", |copy| &mut copy.source).await;
        grant_as_printed(copy, "writer", |copy| &mut copy.target).await;
        assert!(copy.topics().await.is_empty(), "a dry run has created topics");
        check_repair(copy).await;
        let deleted = copy.ok("copy delete NAME --yes").await.text;
        if copy.source.is_postgres() {
            copy.source
                .sql(deleted.lines().find(|line| line.contains("DROP PUBLICATION")).unwrap())
                .await;
            assert_eq!(copy.source.count("pg_publication").await, 0);
        }
    })
    .await;
}

/// The harness searches the output of every command for the password.
#[tokio::test]
#[ignore = "needs servers"]
async fn passwords_from_a_file_and_a_provider_are_never_printed() {
    let files = Scratch::new();
    let allowed = format!(
        "odeon.connect.config.providers.file.param.allowed.paths={}",
        files.path().display()
    );
    let class = "odeon.connect.config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider";
    let settings = ["odeon.connect.config.providers=file", class, &allowed];
    let (server, odeon) = tokio::join!(postgres(), Odeon::start_with(1, &settings));
    let mut copy = prepare(&odeon, "shop", &server, &server).await;
    let url = format!("postgres://{USER}:{PASSWORD}@127.0.0.1:{}/shop", server.port());
    copy.create(&url).await.expect(2);
    copy.run(&format!("copy create {url} {url} {url}")).await.expect(2);
    let error =
        copy.run(&format!("copy create NAME {url}?unknown=1 {url}copy")).await.expect(FAILED).text;
    assert!(!error.contains("source.namespace"), "{error}");
    copy.source.login += "-wrong";
    copy.create("").await.expect(FAILED);

    (copy.source.login, copy.target.login) = (USER.to_owned(), USER.to_owned());
    let plain = files.write("plain", format!("{PASSWORD}\n"));
    let keyed = files.write("keyed", format!("password={PASSWORD}\n"));
    let options =
        format!("--source-password-file {plain} --target-password-from ${{file:{keyed}:password}}");
    for mode in ["--dry-run", "--dry-run --json", ""] {
        copy.create(&format!("{options} {mode}")).await.expect(0);
    }
    converge(&mut copy, ORDERS).await;
    for command in ["copy list", "copy status NAME", "connector describe copy-NAME-source"] {
        copy.ok(command).await;
        copy.ok(&format!("{command} --json")).await;
    }
    let sink = odeon.expect("GET", "/connectors/copy-shop-sink/config", None).await;
    assert!(!format!("{sink}{}", odeon.log()).contains(PASSWORD));
}

/// An interruption leaves one of the two connectors.
#[tokio::test]
#[ignore = "needs servers"]
async fn repeating_create_completes_an_interrupted_one() {
    let (server, odeon) = tokio::join!(postgres(), Odeon::start());
    for (name, missing) in [("first", "sink"), ("second", "source")] {
        let mut copy = prepare(&odeon, name, &server, &server).await;
        copy.create("--no-wait").await.expect(0);
        odeon.delete(&format!("copy-{name}-{missing}")).await;
        load(&mut copy).await;
        check_repair(&mut copy).await;
        assert_eq!(
            copy.source.count("pg_replication_slots WHERE database = current_database()").await,
            1
        );
        assert_eq!(copy.topics().await.len(), 1);
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn delete_drops_the_slot_and_the_topics_and_keeps_the_tables() {
    let (server, odeon) = tokio::join!(postgres(), Odeon::start());
    let mut copy = prepare(&odeon, "shop", &server, &server).await;
    load(&mut copy).await;
    assert_eq!(copy.source.count("pg_replication_slots").await, 1);
    copy.ok("copy delete NAME --yes").await;
    assert_eq!(odeon.expect("GET", "/connectors", None).await, json!([]));
    wait_until("the topics to be deleted", async || copy.topics().await.is_empty()).await;
    assert_eq!(copy.source.count("pg_replication_slots").await, 0);
    assert_eq!(copy.source.count("pg_publication").await, 0);
    assert_eq!(copy.target.count("orders").await, 100);
}
