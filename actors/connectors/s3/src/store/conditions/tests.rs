use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use odeon_connect::{Record, Result, Sink, SinkRecord, TaskContext};

use crate::config::tests::config;
use crate::sink::S3Sink;
use crate::store::mock::Mock;

const RECORDS: i64 = 20;
/// Values of `s3.part.size`. Each record takes five bytes.
const ONE_PART: u32 = 1_000;
const SEVERAL_PARTS: u32 = 32;

/// A store that ignores `If-None-Match`.
#[derive(Default)]
struct Lake {
    is_google: bool,
    /// The status of every `HEAD`.
    head_status: Option<&'static str>,
    /// The head of the request that began each object, by path.
    objects: BTreeMap<String, String>,
    /// The same of each open upload, by id.
    uploads: BTreeMap<String, String>,
    started: usize,
    written: usize,
}

impl Lake {
    fn respond(&mut self, head: &str) -> (&'static str, String) {
        let ok = match self.is_google {
            true => "200 OK\r\netag: a\r\nx-guploader-uploadid: a",
            false => "200 OK\r\netag: a",
        };
        let mut words = head.split(' ');
        let (method, target) = (words.next().unwrap(), words.next().unwrap());
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let first_request = match (method, query.strip_prefix("uploadId=")) {
            ("HEAD", _) => {
                return (self.head_status.unwrap_or_else(|| self.head(path)), String::new());
            }
            ("GET", _) => {
                let ids = self.uploads.keys().map(|id| format!("<UploadId>{id}</UploadId>"));
                return (ok, ids.collect());
            }
            ("POST", None) => {
                self.started += 1;
                self.uploads.insert(self.started.to_string(), head.to_owned());
                return (ok, format!("<Result><UploadId>{}</UploadId></Result>", self.started));
            }
            ("DELETE", Some(id)) => {
                self.uploads.remove(id);
                return (ok, String::new());
            }
            ("POST", Some(id)) => {
                assert!(
                    !self.is_google || self.uploads.len() == 1,
                    "another upload can still complete"
                );
                self.uploads.remove(id).unwrap()
            }
            ("PUT", _) if query.is_empty() => head.to_owned(),
            _ => return (ok, String::new()),
        };
        self.written += 1;
        self.objects.insert(path.to_owned(), first_request);
        (ok, "<Result><ETag>a</ETag></Result>".to_owned())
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
}

async fn serve(lake: Lake) -> (Mock, Arc<Mutex<Lake>>) {
    let lake = Arc::new(Mutex::new(lake));
    let served = Arc::clone(&lake);
    (Mock::start(move |head| served.lock().unwrap().respond(head)).await, lake)
}

/// Runs a new task from offset 0. Another `timestamp_ms` stands for a recreated topic.
async fn archive(mock: &Mock, part_bytes: u32, timestamp_ms: i64) -> Result<()> {
    let mut config = config(&[
        ("store.url", &mock.url),
        ("flush.size", &RECORDS.to_string()),
        ("s3.part.retries", "0"),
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
async fn neither_a_replay_nor_a_recreated_topic_nor_a_failed_lookup_overwrites_an_object() {
    for is_google in [false, true] {
        for part_bytes in [ONE_PART, SEVERAL_PARTS] {
            let (mock, lake) = serve(Lake { is_google, ..Lake::default() }).await;
            for _ in 0..2 {
                archive(&mock, part_bytes, 0).await.unwrap();
            }
            let error = archive(&mock, part_bytes, 1).await.unwrap_err().to_string();
            assert!(error.contains("the topic was recreated"), "{error}");
            lake.lock().unwrap().head_status = Some("503 Slow Down");
            archive(&mock, part_bytes, 1).await.unwrap_err();
            assert_eq!(lake.lock().unwrap().written, 1, "{is_google} {part_bytes}");
        }
    }
}

#[tokio::test]
async fn keys_that_may_not_list_the_bucket_write_objects() {
    let (mock, lake) = serve(Lake { head_status: Some("403 Forbidden"), ..Lake::default() }).await;
    archive(&mock, ONE_PART, 0).await.unwrap();
    assert_eq!(lake.lock().unwrap().written, 1);
}

#[tokio::test]
async fn a_replaced_tasks_upload_to_google_is_aborted_before_the_lookup() {
    let uploads = BTreeMap::from([("zombie".to_owned(), String::new())]);
    let (mock, _) = serve(Lake { is_google: true, uploads, ..Lake::default() }).await;
    archive(&mock, ONE_PART, 0).await.unwrap();
    let requests = mock.requests();
    let methods: Vec<_> = requests.iter().filter_map(|head| head.split(' ').next()).collect();
    assert_eq!(methods.join(" "), "POST DELETE POST PUT GET DELETE HEAD POST");
}
