//! Tests of the client against scripted responses.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;

use bytes::Bytes;
use serde_json::{Value, json};

use super::*;

/// The expected paths in order, each with its response.
#[derive(Debug)]
struct Script(Mutex<Vec<(&'static str, u16, Value)>>);

impl Transport for Script {
    fn request(&self, _: &str, path: &str, _: &[u8]) -> Result<(u16, Vec<u8>), String> {
        let (expected, status, body) = self.0.lock().unwrap().remove(0);
        assert_eq!(path, expected);
        Ok((status, body.to_string().into()))
    }
}

fn client(script: Vec<(&'static str, u16, Value)>) -> RegistryClient {
    RegistryClient::new(Arc::new(Script(script.into())))
}

#[test]
fn only_a_verdict_of_the_registry_rejects_a_record() {
    for code in [200, 302, 401, 40301, 404, 40403, 409, 40901, 42201, 42205, 429, 50001, 503] {
        let status = if code > 999 { code / 100 } else { code };
        let client =
            client(vec![("/schemas/ids/1", status, json!({"error_code": code, "message": "m"}))]);
        let is_rejected =
            matches!(client.schema(SchemaId::Id(1), "").unwrap_err(), RegistryError::Rejected(_));
        assert_eq!(is_rejected, [40403, 409, 40901, 42201].contains(&code), "{code}");
    }
}

#[test]
fn a_schema_is_fetched_once_with_the_references_of_its_context() {
    let whole =
        json!({"schema": "[\"E\"]", "references": [{"name": "E", "subject": "a/b", "version": 2}]});
    let part =
        json!({"schema": r#"{"type":"enum","name":"E","symbols":["X"]}"#, "references": null});
    let client = client(vec![
        ("/schemas/ids/7?subject=%3A.c%3At", 200, whole),
        ("/subjects/%3A.c%3Aa%2Fb/versions/2?deleted=true", 200, part),
    ]);
    let (id, payload) =
        unframe(Bytes::from_static(&[0, 0, 0, 0, 7, 0, 0]), Part::Key, &[]).unwrap();
    for _ in 0..2 {
        assert_eq!(client.schema(id, ":.c:t").unwrap().schema.decode(&payload).unwrap(), "\"X\"");
    }
}

#[test]
fn a_schema_with_rules_is_only_for_reading() {
    let schema = json!({"schema": "\"int\"", "ruleSet": {"domainRules": [{}]}});
    let client = client(vec![("/schemas/ids/1", 200, schema)]);
    assert!(client.schema(SchemaId::Id(1), "").is_ok());
    let error = client.schema_for_writing(1, "").unwrap_err();
    assert!(error.to_string().contains("has rules"), "{error}");
}

#[test]
fn a_header_replaces_the_prefix() {
    let headers = [0..=4_u8, 1..=18]
        .map(|id| odeon_client::RecordHeader::new("__key_schema_id", Bytes::from_iter(id)));
    let (id, payload) = unframe(Bytes::from_static(&[9]), Part::Key, &headers).unwrap();
    assert_eq!(
        (&*id.to_string(), &*payload),
        ("02030405-0607-0809-0a0b-0c0d0e0f1011", &[18, 9][..])
    );
    assert!(unframe(Bytes::from_static(b"{\"a\":1}"), Part::Value, &headers).is_err());
}

#[test]
fn a_request_moves_to_the_next_url_with_its_login_and_no_error_shows_a_password() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let http =
        Http::new(&format!("http://{address}/a, http://u:s%40cret@{address}/b/"), Login::Url, None)
            .unwrap();
    let serve = |status| {
        let (mut socket, _) = listener.accept().unwrap();
        let lines = BufReader::new(&socket).lines().map(Result::unwrap);
        let head: String = lines.take_while(|line| !line.is_empty()).collect();
        let response =
            format!("HTTP/1.1 {status} x\r\nconnection: close\r\ncontent-length: 0\r\n\r\n");
        socket.write_all(response.as_bytes()).unwrap();
        head
    };
    let (heads, [first, second]) = std::thread::scope(|scope| {
        let requests = scope.spawn(|| [(); 2].map(|()| http.request("GET", "/x", &[])));
        (["503", "200", "bad", "bad"].map(serve), requests.join().unwrap())
    });
    assert_eq!(first.unwrap().0, 200);
    assert!(!format!("{} {http:?}", second.unwrap_err()).contains("cret"));
    let seen = heads.each_ref().map(|head| (&head[4..8], head.contains("Basic dTpzQGNyZXQ=")));
    assert_eq!(seen, [("/a/x", false), ("/b/x", true), ("/b/x", true), ("/a/x", false)]);
}
