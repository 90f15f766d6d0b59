use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use odeon_connect::{Record, Result, Sink, SinkRecord, TaskContext};

use crate::config::tests::config;
use crate::sink::S3Sink;
use crate::store::mock::{Mock, header};

const RECORDS: i64 = 20;
/// Values of `s3.part.size`. Each record takes five bytes.
const ONE_PART: u32 = 1_000;
const SEVERAL_PARTS: u32 = 32;
const BELOW_A_RECORD: u32 = 4;

#[derive(Default)]
struct Lake {
    /// The methods whose `If-None-Match` is ignored. `POST` completes a multipart upload.
    ignoring: &'static [&'static str],
    /// The status of every `HEAD`.
    head_status: Option<&'static str>,
    /// The head of the request that began each object, by path.
    objects: BTreeMap<String, String>,
    uploads: BTreeMap<String, String>,
    overwritten: usize,
}

impl Lake {
    fn respond(&mut self, head: &str) -> (&'static str, String) {
        const OK: &str = "200 OK\r\netag: a";
        let mut words = head.split(' ');
        let (method, target) = (words.next().unwrap(), words.next().unwrap());
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let first_request = match method {
            "HEAD" => return (self.head_status.unwrap_or_else(|| self.head(path)), String::new()),
            "POST" if query.starts_with("uploads") => {
                self.uploads.insert(path.to_owned(), head.to_owned());
                return (OK, "<Result><UploadId>1</UploadId></Result>".to_owned());
            }
            "POST" => self.uploads[path].clone(),
            "PUT" if query.is_empty() => head.to_owned(),
            _ => return (OK, String::new()),
        };
        if self.objects.contains_key(path) {
            if header(head, "if-none-match").is_some() && !self.ignoring.contains(&method) {
                return ("412 Precondition Failed", String::new());
            }
            self.overwritten += usize::from(path.ends_with(".json"));
        }
        self.objects.insert(path.to_owned(), first_request);
        (OK, "<Result><ETag>a</ETag></Result>".to_owned())
    }

    /// Omits the last record's checksum, which the sink could only verify with a broker.
    fn head(&self, path: &str) -> &'static str {
        let Some(object) = self.objects.get(path) else {
            return "404 Not Found";
        };
        let is_kept = |line: &&str| line.starts_with("x-amz-meta") && !line.contains("last-record");
        let lines: Vec<_> = object.lines().filter(is_kept).collect();
        format!("200 OK\r\netag: a\r\n{}", lines.join("\r\n")).leak()
    }

    /// The offsets in each archived object.
    fn offsets(&self) -> Vec<Vec<i64>> {
        let offsets = |head: &str| -> Vec<i64> {
            let number = |name: &str| header(head, name).unwrap().parse::<i64>().unwrap();
            let end = number("x-amz-meta-odeon-last-offset") + 1;
            (end - number("x-amz-meta-odeon-records")..end).collect()
        };
        let archived = self.objects.iter().filter(|(path, _)| path.ends_with(".json"));
        archived.map(|(_, head)| offsets(head)).collect()
    }
}

async fn serve(lake: Lake) -> (Mock, Arc<Mutex<Lake>>) {
    let lake = Arc::new(Mutex::new(lake));
    let served = Arc::clone(&lake);
    (Mock::start(move |head| served.lock().unwrap().respond(head)).await, lake)
}

/// Runs a new task from offset 0. Another `timestamp_ms` stands for a recreated topic.
async fn archive(mock: &Mock, conditional: &str, part_bytes: u32, timestamp_ms: i64) -> Result<()> {
    let mut config = config(&[
        ("store.url", &mock.url),
        ("flush.size", &RECORDS.to_string()),
        ("s3.part.retries", "0"),
        ("enable.conditional.writes", conditional),
    ]);
    config.s3_part_size = part_bytes;
    let task = TaskContext::new("sink", 0, 1);
    let mut sink = Box::pin(S3Sink::open(config, &task)).await?;
    let record =
        |offset: i64| Record::to("t").value(1_000).offset(offset).timestamp_ms(timestamp_ms);
    let records: Vec<_> = (0..RECORDS).map(record).map(SinkRecord::new).collect();
    Box::pin(sink.put(&records)).await
}

#[tokio::test]
async fn a_store_that_ignores_the_condition_fails_validation_and_gets_no_records() {
    let (mock, lake) = serve(Lake { ignoring: &["PUT", "POST"], ..Lake::default() }).await;
    let task = TaskContext::new("sink", 0, 1);
    let errors = Box::pin(S3Sink::check(config(&[("store.url", &mock.url)]), &task)).await;
    assert_eq!(errors[0].key, "enable.conditional.writes");
    let error = archive(&mock, "true", ONE_PART, 0).await.unwrap_err().to_string();
    assert!(error.contains("set enable.conditional.writes=false"), "{error}");
    assert!(lake.lock().unwrap().offsets().is_empty());
}

#[tokio::test]
async fn neither_a_replay_nor_a_recreated_topic_overwrites_an_object() {
    let cases: [(&'static [&'static str], &str, u32, bool); 6] = [
        (&[], "true", SEVERAL_PARTS, false),
        (&["POST"], "true", ONE_PART, false),
        (&["POST"], "true", SEVERAL_PARTS, true),
        (&["POST"], "true", BELOW_A_RECORD, true),
        (&["PUT", "POST"], "false", ONE_PART, false),
        (&["PUT", "POST"], "false", SEVERAL_PARTS, false),
    ];
    for (ignoring, conditional, part_bytes, is_split) in cases {
        let (mock, lake) = serve(Lake { ignoring, ..Lake::default() }).await;
        for _ in 0..2 {
            archive(&mock, conditional, part_bytes, 0).await.unwrap();
        }
        let error = archive(&mock, conditional, part_bytes, 1).await.unwrap_err().to_string();
        assert!(error.contains("Nothing was overwritten"), "{error}");
        let lake = lake.lock().unwrap();
        let (objects, case) = (lake.offsets(), format!("{ignoring:?} {part_bytes}"));
        assert_eq!(objects.concat(), Vec::from_iter(0..RECORDS), "{case}");
        assert_eq!((lake.overwritten, objects.len() > 1), (0, is_split), "{case}");
    }
}

#[tokio::test]
async fn an_object_that_a_lookup_misses_is_not_overwritten() {
    let cases: [(&'static [&'static str], &str, u32, &'static str); 3] = [
        // As when another task writes the object just after the lookup.
        (&["POST"], "true", SEVERAL_PARTS, "404 Not Found"),
        (&["PUT", "POST"], "false", ONE_PART, "403 Forbidden"),
        (&["PUT", "POST"], "false", SEVERAL_PARTS, "503 Slow Down"),
    ];
    for (ignoring, conditional, part_bytes, status) in cases {
        let (mock, lake) = serve(Lake { ignoring, ..Lake::default() }).await;
        archive(&mock, conditional, part_bytes, 0).await.unwrap();
        lake.lock().unwrap().head_status = Some(status);
        archive(&mock, conditional, part_bytes, 1).await.unwrap_err();
        assert_eq!(lake.lock().unwrap().overwritten, 0, "{status}");
    }
}
