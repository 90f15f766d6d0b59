//! A real Singer tap from PyPI.

use std::collections::HashSet;

use super::*;

const RECORDS: usize = 80_000;
const PER_FILE: usize = 1_000;

#[tokio::test]
#[ignore = "needs servers"]
async fn a_tap_resumes_from_its_committed_state_after_a_kill() {
    let (files, tap) = (Scratch::new(), installed("singer/bin/tap-jsonfile"));
    for file in 0..RECORDS / PER_FILE {
        let record = |index: usize| json!({"id": file * PER_FILE + index, "text": "größe 日本"});
        let records: Value = (0..PER_FILE).map(record).collect();
        files.write(&format!("{file:03}.json"), records.to_string());
    }
    let program = format!("odeon.connect.programs.jsonfile={tap}");
    let mut odeon = Odeon::start_with(1, &[&program]).await;
    let config = json!({
        "connector.class": "SingerSource", "program": "jsonfile", "topic": "tap",
        "value.converter": "JsonConverter", "value.converter.schemas.enable": "false",
        "tap.config": json!({"paths": [files.file("*.json")]}).to_string(),
    });
    odeon.create("tap", config).await;
    let offsets = async || odeon.rest("GET", "/connectors/tap/offsets", None).await.1;
    let has_state = async || offsets().await.to_string().contains("000.json");
    watch("a state with finished files", 120, has_state).await;
    let before = committed(&odeon, "tap").lines().count();
    assert!(before < RECORDS, "the tap had finished before the kill");
    odeon.restart(0).await;

    let id = |line: &str| line.parse::<Value>().unwrap()["id"].as_u64().unwrap();
    let ids = wait_for("all records", async || {
        let ids: Vec<u64> = committed(&odeon, "tap").lines().map(id).collect();
        let distinct = ids.iter().collect::<HashSet<_>>().len();
        (distinct == RECORDS).then_some(ids).ok_or(distinct)
    })
    .await;
    let firsts = ids.iter().filter(|id| **id == 0).count();
    assert_eq!(firsts, 1, "the tap started again from the beginning");
    let twice = ids.len() - RECORDS;
    println!("killed after {before} of {RECORDS} records; all arrived, and {twice} twice");
}
