//! The sink against a scripted server on loopback.

use std::time::Duration;

use odeon_connect::data::config;
use odeon_connect::{
    Access, Data, Offsets, Properties, Record, Sink, SinkRecord, TaskContext, TopicPartition, json,
};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use crate::sink::HttpSink;
use crate::status::{StatusCodes, retry_after};
use crate::target::TargetTemplate;

/// `settings` are `KEY=VALUE`, separated by spaces. `HERE` stands for `address`, which the worker allows.
fn task(settings: &str, address: &str) -> TaskContext {
    let url = if settings.contains("http.url") { "" } else { "http.api.url=http://HERE/" };
    let settings = format!("{url} retry.backoff.ms=0 {settings}").replace("HERE", address);
    let settings = settings.replace("PORT", address.rsplit(':').next().unwrap());
    let pairs = settings.split(' ').filter_map(|pair| pair.split_once('='));
    let properties: Properties = pairs.map(|(key, value)| (key.into(), value.into())).collect();
    let access = Access::default().with_http_hosts(&[address.to_owned()]).unwrap();
    TaskContext::new("c", 0, 1).with_properties(properties).with_access(access.into())
}

#[derive(Debug, Default)]
struct Run {
    heads: Vec<String>,
    bodies: Vec<String>,
    committed: i64,
    error: String,
    is_fatal: bool,
}

/// Sends `values` with the key `a/b`. A response is `STATUS[\r\nHEADER][|BODY]`; those after the script are 200.
async fn run(settings: &str, values: serde_json::Value, script: &[&str]) -> Run {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (task, mut run) =
        (task(settings, &listener.local_addr().unwrap().to_string()), Run::default());
    let serving = async {
        for response in script.iter().chain(std::iter::repeat(&"200")) {
            let (mut stream, mut head) =
                (BufReader::new(listener.accept().await.unwrap().0), String::new());
            while stream.read_line(&mut head).await.unwrap() > 2 {}
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
            let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
            stream.read_exact(&mut body).await.unwrap();
            run.heads.push(head);
            run.bodies.push(String::from_utf8(body).unwrap());
            let (status, body) = response.split_once('|').unwrap_or((response, ""));
            let response = format!("HTTP/1.1 {status}\r\nconnection: close\r\n\r\n{body}");
            stream.write_all(response.as_bytes()).await.unwrap();
        }
    };
    let sending = async {
        let mut sink = HttpSink::open(config::parse(task.properties()).unwrap(), &task).await?;
        let record = |(offset, value)| {
            SinkRecord::new(Record::to("t").key("a/b").value(Data::from(value)).offset(offset))
        };
        let records: Vec<_> = (0..).zip(values.as_array().unwrap().clone()).map(record).collect();
        sink.put(&records).await?;
        let delivered = Offsets::from([(TopicPartition::new("t", 0), records.len() as i64)]);
        run.committed = sink.flush(delivered.clone()).await?.into_values().sum();
        sink.flush(delivered).await
    };
    let result = tokio::select! {
        biased;
        () = serving => unreachable!(),
        result = Box::pin(sending) => result,
    };
    run.is_fatal = result.as_ref().is_err_and(|error| error.is_fatal());
    run.error.extend(result.err().map(|error| error.to_string()));
    run
}

#[tokio::test]
async fn each_format_has_its_bodies() {
    let cases: &[(&str, &[&str])] = &[
        ("", &["a", "[1]", "2"]),
        ("request.body.format=json batch.max.size=2", &["[\"a\",[1]]", "[2]"]),
        ("request.body.format=JSON batch.json.as.array=false", &["\"a\"", "[1]", "2"]),
        ("batch.max.size=9 batch.prefix=< batch.separator=\n batch.suffix=>", &["<a\n[1]\n2>"]),
        ("http.url=http://HERE batch.max.size=9", &["a", "[1]", "2"]),
        ("http.url=http://HERE batching.enabled=true", &["a\n[1]\n2\n"]),
    ];
    for (settings, bodies) in cases {
        let run = run(settings, json!(["a", [1], 2]), &[]).await;
        assert!(run.bodies == *bodies && run.committed == 3, "{settings}: {run:?}");
    }
}

#[tokio::test]
async fn a_tombstone_deletes_its_key_in_order() {
    let settings = "http.api.url=http://HERE/${topic}/${key} request.method=put batch.max.size=9 \
        behavior.on.null.values=delete";
    let run = run(settings, json!([1, 2, null, 3]), &["200", "404"]).await;
    let lines = run.heads.iter().map(|head| head.split(" HTTP").next().unwrap());
    assert_eq!(Vec::from_iter(lines), ["PUT /t/a%2Fb", "DELETE /t/a%2Fb", "PUT /t/a%2Fb"]);
    assert!(run.bodies == ["1,2", "", "3"] && run.committed == 4, "{run:?}");
}

#[tokio::test]
async fn a_rejected_record_is_isolated_and_stops_the_sink_unless_it_is_tolerated() {
    let script = ["400", "400", "200", "422|no\x1b"];
    let stopped = run("batch.max.size=4", json!([0, 1, 2, 3]), &script).await;
    assert_eq!((stopped.bodies.join(" "), stopped.committed), ("0,1,2,3 0,1 0 1".into(), 1));
    assert!(
        stopped.error.contains("offset 1 of t-0") && stopped.error.contains(": no."),
        "{stopped:?}"
    );
    let skipped = run("batch.max.size=4 behavior.on.error=log", json!([0, 1, 2, 3]), &script).await;
    assert_eq!((&*skipped.bodies[4], skipped.committed), ("2,3", 4));
    let settings = "reject.on.status.codes=500 max.retries=1 errors.tolerance=all";
    assert_eq!(run(settings, json!([0, 1]), &["500", "500"]).await.bodies, ["0", "0", "1"]);
}

#[tokio::test]
async fn a_failure_of_the_server_drops_no_record_and_commits_the_accepted_ones() {
    let settings = "behavior.on.error=ignore errors.tolerance=all max.retries=1";
    for (response, requests, expected) in [
        ("503", 3, "503"),
        ("garbage", 3, "the request to"),
        ("403\r\nretry-after: 0", 3, "403"),
        ("401", 2, "401"),
        ("404", 2, "add 404 to reject.on.status.codes"),
        ("404", 2, "at offset 1 of"),
        ("307\r\nlocation: /other", 2, "redirects are not followed"),
    ] {
        let run = run(settings, json!([0, 1, 2]), &["200", response, response]).await;
        assert!(
            run.error.contains(expected) && run.bodies.len() == requests && run.committed == 1,
            "{run:?}"
        );
    }
}

#[tokio::test]
async fn a_tombstone_is_rejected_unless_the_server_receives_its_key_in_the_url() {
    for path in ["orders", "${topic}", "orders#${key}", "${key}/..", "orders headers=id:${key}"] {
        let settings = format!("behavior.on.null.values=delete http.api.url=http://HERE/{path}");
        let run = run(&settings, json!([1, null]), &[]).await;
        assert!(
            run.error.contains("offset 1 of t-0 is rejected") && run.bodies == ["1"],
            "{run:?}"
        );
        let task = task(&settings, "api.test:80");
        let errors = HttpSink::check(config::parse(task.properties()).unwrap(), &task).await;
        assert!(errors[0].message.contains("needs ${key}"), "{errors:?}");
    }
    assert!(template("http.api.url=http://HERE/orders?id=${key}").unwrap().has_key);
}

#[tokio::test]
async fn only_a_connector_of_0_1_1_may_name_the_deleted_resource_by_a_header() {
    for (path, is_older, is_valid) in [
        ("orders/${header:id}", true, true),
        ("orders?id=${header:id}", true, true),
        ("${header:tenant}/orders", true, false),
        ("orders/${header:id}", false, false),
    ] {
        let settings = format!("behavior.on.null.values=delete http.api.url=http://HERE/{path}");
        let mut task = task(&settings, "api.test:80");
        if is_older {
            task = task.with_created_format(Some(7));
        }
        let errors = HttpSink::check(config::parse(task.properties()).unwrap(), &task).await;
        assert_eq!(errors.is_empty(), is_valid, "{path}: {errors:?}");
    }
}

#[tokio::test]
async fn a_request_that_the_server_may_have_stored_is_not_repeated() {
    for (settings, response, is_accepted) in [
        ("", "303\r\nlocation: /login", false),
        ("", "302\r\nretry-after: 0", false),
        ("accept.on.status.codes=302", "302", true),
        ("accept.on.status.codes=303", "303\r\nretry-after: 0", true),
    ] {
        let run = run(settings, json!([0, 1]), &["200", response]).await;
        assert_eq!(run.bodies, ["0", "1"]);
        assert_eq!(run.committed, 1 + i64::from(is_accepted), "{run:?}");
        assert_eq!(run.is_fatal, !is_accepted, "{run:?}");
    }
}

#[tokio::test]
async fn retry_after_keeps_a_rejected_record_only_if_the_server_is_overloaded() {
    let settings = "errors.tolerance=all max.retries=1 reject.on.status.codes=400-";
    for (status, bodies) in
        [(422, "0 1"), (409, "0 0 1"), (413, "0 0 1"), (429, "0 0"), (503, "0 0")]
    {
        let response = format!("{status}\r\nretry-after: 0");
        let run = run(settings, json!([0, 1]), &[&response, &response]).await;
        assert_eq!(run.bodies.join(" "), bodies, "{status}");
        assert_eq!(run.error.is_empty(), bodies.ends_with('1'), "{run:?}");
    }
}

#[tokio::test]
async fn the_oauth_login_is_form_encoded_unless_the_server_accepts_only_the_plain_one() {
    let settings =
        "auth.type=OAUTH2 oauth2.token.url=http://HERE/ oauth2.client.id=a oauth2.client.secret=b+";
    let token = r#"200|{"access_token":"t","expires_in":"0"}"#;
    // `a:b%2B` and `a:b+`.
    let [encoded, plain, bearer] = ["Basic YTpiJTJC", "Basic YTpiKw==", "Bearer t"];
    let cases: [(&[&str], &[&str]); 2] = [
        (&[token, "200", token], &[encoded, bearer, encoded, bearer]),
        (&["401", token, "200", token], &[encoded, plain, bearer, plain, bearer]),
    ];
    for (script, expected) in cases {
        let run = run(settings, json!([0, 1]), script).await;
        let lines = run.heads.iter().flat_map(|head| head.lines());
        let logins = lines.filter_map(|line| line.strip_prefix("authorization: "));
        assert_eq!(Vec::from_iter(logins), expected);
    }
}

#[tokio::test]
async fn retry_after_delays_a_retry_and_also_a_restart() {
    let clock = TaskContext::new("c", 0, 1).clock().clone();
    let start = clock.monotonic();
    let run = run("max.retries=1", json!([0]), &["429\r\nretry-after: 0.1"; 2]).await;
    assert!(
        clock.monotonic() - start >= Duration::from_millis(200) && run.error.contains("429"),
        "{run:?}"
    );
    for (text, seconds) in [
        ("Thu, 01 Jan 1970 00:01:00 GMT", Some(50)),
        ("99999", Some(3_600)),
        ("-1", None),
        ("Thu, 01 Jan 1970 00:00:01 GMT", Some(0)),
    ] {
        let headers = [(reqwest::header::RETRY_AFTER, text.parse().unwrap())].into_iter().collect();
        assert_eq!(retry_after(&headers, 10_000), seconds.map(Duration::from_secs));
    }
}

#[tokio::test]
async fn requests_have_their_login_and_a_rejected_token_is_replaced() {
    for (settings, expected) in [
        (
            "auth.type=basic connection.user=a connection.password=b",
            "\nauthorization: Basic YTpi\r",
        ),
        ("http.authorization.type=static http.headers.authorization=k", "\nauthorization: k\r"),
        (
            "http.proxy.host=127.0.0.1 http.proxy.port=PORT http.proxy.user=a",
            "proxy-authorization: Basic YTo=",
        ),
        (
            "headers=A:b:c|X-Id:${a.b} https.ssl.protocol=TLSv1.3 oauth2.jwt.enabled=false",
            "a: b:c\r\nx-id: 7\r",
        ),
    ] {
        let run = run(settings, json!([{"a": {"b": 7}}]), &[]).await;
        assert!(run.heads.concat().contains(expected), "{run:?}");
    }
    let settings = "auth.type=OAUTH2 oauth2.token.url=http://HERE/token oauth2.client.id=a oauth2.client.secret=b& \
        oauth2.client.auth.mode=url max.retries=0";
    let script = [r#"200|{"access_token":"old"}"#, "200", "401", r#"200|{"access_token":"new"}"#];
    let run = run(settings, json!([0, 1]), &script).await;
    let form = "grant_type=client_credentials&client_id=a&client_secret=b%26";
    assert_eq!(run.bodies, [form, "0", "1", form, "1"]);
    assert!(run.heads[4].contains("Bearer new") && run.committed == 2, "{run:?}");
}

#[tokio::test]
async fn a_host_that_is_not_allowed_or_a_key_that_is_not_honoured_stops_the_start() {
    let hosts = "odeon.connect.http.hosts";
    for (settings, expected) in [
        ("http.api.url=http://localhost:PORT/hunter2", hosts),
        ("http.api.url=http://HERE@localhost:PORT/", hosts),
        ("http.proxy.host=localhost http.proxy.port=PORT", hosts),
        ("auth.type=oauth2 oauth2.client.id=a oauth2.token.url=http://localhost:PORT", hosts),
        ("http.api.url=http://${key}/", "only after the host"),
        ("http.api.url=http://HERE${key}", "only after the host"),
        ("headers=Host:hunter2", "cannot be set"),
        ("connection.user=a", "auth.type=BASIC"),
        ("https.ssl.truststore.location=a", "must start with https:"),
        ("https.ssl.enabled.protocols=TLSv1.3", "does not implement"),
        ("https.ssl.truststore.location=a http.ssl.trust.all.certs=true", "cannot be combined"),
        ("regex.patterns=^", "does not implement"),
        ("retry.on.status.codes=5xx", "codes and ranges"),
    ] {
        let error = run(settings, json!([]), &[]).await.error;
        assert!(error.contains(expected) && !error.contains("hunter2"), "{settings}: {error}");
    }
}

fn template(settings: &str) -> Option<TargetTemplate> {
    let task = task(settings, "api.test:80");
    TargetTemplate::new(&config::parse(task.properties()).unwrap(), task.access()).ok()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, rng_seed: RngSeed::Fixed(1), ..Default::default() })]

    #[test]
    fn a_key_stays_one_segment_parameter_and_header(key in r"(\.|/|\\|%2e|@|#|\?|&|é|\r\n|\$\{topic\}){0,3}") {
        let template = template("http.api.url=http://HERE/a/${key}/b?k=${key} headers=k:${key}").unwrap();
        let target = template.of(&Record::to("t").key(&*key));
        prop_assert_eq!(target.is_err(), key.contains('\n') || ["", ".", ".."].contains(&&*key));
        if let Ok(target) = target {
            prop_assert_eq!(target.url.path_segments().unwrap().count(), 3);
            prop_assert_eq!(Vec::from_iter(target.url.query_pairs().map(|pair| pair.1)), [&*key]);
            prop_assert_eq!(target.headers["k"].as_bytes(), key.as_bytes());
        }
    }

    #[test]
    fn any_template_stays_at_the_allowed_host(text in r"(\$\{key\}|\$\{|[-,}/@:?#\\.é]|400){0,5}") {
        drop(StatusCodes::parse("", &text));
        let template = template(&format!("http.api.url=http://api.test{text}"));
        if let Some(Ok(target)) = template.map(|template| template.of(&Record::to("t").key("1"))) {
            prop_assert_eq!(target.url.authority(), "api.test");
        }
    }
}

/// The lockfile selects the library that maps such names.
#[test]
fn a_host_name_beyond_ascii_is_checked_in_its_ascii_form() {
    let access =
        Access::default().with_http_hosts(&["xn--bcher-kva.example:80".to_owned()]).unwrap();
    let url = crate::target::allowed_url("url", "http://BÜCHER.example/", &access).unwrap();
    assert_eq!(url.host_str(), Some("xn--bcher-kva.example"));
}
