//! Data directories that released versions wrote open whole: `README.md` says what is in them.

mod cluster;
mod groups;
mod node;
mod records;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;

use node::Node;

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released")
}

/// Unpacks folders of an archive, or all of it, beside the build: what a system has for temporary files may be in memory.
fn unpack(facts: &Value, folders: &[&str]) -> TempDir {
    let archive = folder().join(facts["archive"].as_str().unwrap());
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let mut tar = Command::new("tar");
    tar.arg("xzf").arg(&archive).arg("-C").arg(dir.path());
    let status = tar.args(folders).status().unwrap();
    assert!(status.success(), "{}", archive.display());
    dir
}

/// What the archives hold, by their JSON: those of clusters, and those of single nodes.
fn archives() -> (Vec<Value>, Vec<Value>) {
    let paths = fs::read_dir(folder()).unwrap().map(|e| e.unwrap().path());
    let json = paths.filter(|path| path.extension().is_some_and(|end| end == "json"));
    let facts = json.map(|path| serde_json::from_str(&fs::read_to_string(path).unwrap()).unwrap());
    facts.partition(|facts: &Value| facts.get("nodes").is_some())
}

/// Topics, records, producers, groups and transactions.
async fn compare(name: &str, node: &Node, expected: &Value) {
    node.check_topics(name, expected).await;
    records::check(name, node, expected).await;
    records::check_producers(name, node, expected).await;
    groups::check(name, node, expected).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn data_of_every_release_opens_whole() {
    let (_, archives) = archives();
    assert!(!archives.is_empty());
    for facts in &archives {
        let dir = unpack(facts, &[]);
        // Both were written by two cores.
        for (variant, cores) in [("stopped", "1"), ("killed", "2")] {
            let expected = &facts["variants"][variant];
            let name = format!("{} {variant}", facts["name"]);
            let (process, node) = Node::start(&dir.path().join(variant), cores).await;
            node.check_identity(&name, expected).await;
            compare(&name, &node, expected).await;
            groups::check_share(&name, &node, expected).await;
            process.stop();
        }
        let (process, node) = Node::start(&dir.path().join("damaged"), "1").await;
        records::check_damage(&node, &facts["damaged"]).await;
        process.stop();
    }
}
