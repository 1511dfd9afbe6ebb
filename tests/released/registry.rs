//! The data of a released node with a schema registry: its answers, and the records that name its
//! schemas.

use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use corelog_faults::{http_get, pause};
use serde_json::{Value, json};

use crate::cluster::until_done;
use crate::node::{BINARY, RESPONSE_TIMEOUT, spawn_single_node, stop_node};
use crate::unpack;

const KAFKA_PORT: u16 = 23810;
const REGISTRY: &str = "127.0.0.1:23812";

/// Compares one variant of the archive, at its own feature level and after a finalized upgrade.
pub(crate) async fn check(facts: &Value, variant: &str) {
    let dir = unpack(facts, &[variant]);
    let expected = &facts["variants"][variant];
    let settings = json!({ "registry.listen": REGISTRY });
    let mut process =
        spawn_single_node(&dir.path().join(variant), KAFKA_PORT, &settings, &[]).await;
    assert!(process.wait_until_ready());

    check_answers(expected).await;
    check_decoded(expected).await;

    corelog(&["cluster", "upgrade", "finalize"]).await;
    check_answers(expected).await;

    // The subject that had the highest id is deleted for good.
    let file = dir.path().join("new.avsc");
    fs::write(&file, r#"{"type":"record","name":"New","fields":[]}"#).unwrap();
    let file = file.to_str().unwrap();
    corelog(&["schema", "register", "new", file, "--registry", REGISTRY]).await;
    let (_, new) = get("/subjects/new/versions/1").await;
    assert!(new["id"].as_i64().unwrap() > expected["highest_id"].as_i64().unwrap(), "{new}");

    stop_node(process);
}

async fn check_answers(expected: &Value) {
    for (path, released) in expected["answers"].as_object().unwrap() {
        let (status, body) = get(path).await;
        let actual = json!([status, body]);
        assert!(has_all_of(&actual, released), "{path}: {actual}, and it was {released}");
    }
}

async fn check_decoded(expected: &Value) {
    for (topic, released) in expected["decoded"].as_object().unwrap() {
        let consume = ["consume", topic, "-e", "--decode", "--registry", REGISTRY, "-f", r"%v\n"];
        let lines = corelog(&consume).await;
        let records = lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        assert_eq!(&Value::from_iter(records), released, "{topic}");
    }
}

/// Returns whether `actual` equals `released`, except for further keys and reworded messages.
fn has_all_of(actual: &Value, released: &Value) -> bool {
    match (actual, released) {
        (Value::Object(actual), Value::Object(released)) => released.iter().all(|(key, value)| {
            actual.get(key).is_some_and(|found| key == "message" || has_all_of(found, value))
        }),
        (Value::Array(actual), Value::Array(released)) => {
            actual.len() == released.len()
                && actual.iter().zip(released).all(|(found, value)| has_all_of(found, value))
        }
        _ => actual == released,
    }
}

/// Returns the status and the body of the registry's response, once it has read `_schemas`.
async fn get(path: &str) -> (u16, Value) {
    let started = Instant::now();
    loop {
        let response = http_get(REGISTRY, path).await.unwrap();
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        let status = head.split(' ').nth(1).unwrap().parse().unwrap();
        if status < 500 || started.elapsed() > RESPONSE_TIMEOUT {
            return (status, serde_json::from_str(body).unwrap());
        }

        pause(Duration::from_millis(100)).await;
    }
}

/// Runs a command against the node, and returns its output.
async fn corelog(arguments: &[&str]) -> String {
    let broker = format!("127.0.0.1:{KAFKA_PORT}");
    until_done(Command::new(BINARY).args(arguments).args(["-b", &broker])).await
}
