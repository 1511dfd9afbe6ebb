//! Data directories that released versions wrote open whole: `README.md` says what is in them.

mod cluster;
mod groups;
mod mirror;
mod node;
mod pair;
mod raising;
mod records;
mod recovered;
mod registry;
mod secure;
mod tiered;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;

use node::{NodeClient, stop_node};

/// One test per archive of a cluster and variant, so that they run side by side.
macro_rules! cluster_tests {
    ($($test:ident: $archive:literal $variant:literal,)*) => {
        const TESTED: &[(&str, &str)] = &[$(($archive, $variant)),*];
        $(
            #[test]
            fn $test() {
                cluster::in_own_network(stringify!($test), check_archive($archive, $variant));
            }
        )*
    };
}

cluster_tests! {
    cluster_0e51eca_stopped: "0e51eca-cluster" "stopped",
    cluster_0e51eca_killed: "0e51eca-cluster" "killed",
    cluster_23bcccd_stopped: "23bcccd-cluster" "stopped",
    cluster_23bcccd_killed: "23bcccd-cluster" "killed",
    secure_23bcccd_stopped: "23bcccd-secure" "stopped",
    mirror_3d94421_stopped: "3d94421-mirror" "stopped",
    mirror_3d94421_killed: "3d94421-mirror" "killed",
    tiered_b85ab277_stopped: "b85ab277-tiered" "stopped",
    tiered_b85ab277_killed: "b85ab277-tiered" "killed",
    recovered_5fe16b62_stopped: "5fe16b62-recovered" "stopped",
    recovered_5fe16b62_killed: "5fe16b62-recovered" "killed",
    registry_64ef8c1b_stopped: "64ef8c1b-registry" "stopped",
    registry_64ef8c1b_killed: "64ef8c1b-registry" "killed",
}

async fn check_archive(archive: &str, variant: &str) {
    let facts = facts_of(archive);
    if facts.get("secure").is_some() {
        secure::check(&facts, variant).await;
    } else if facts.get("mirror").is_some() {
        mirror::check(&facts, variant).await;
    } else if facts.get("tiered").is_some() {
        tiered::check(&facts, variant).await;
    } else if facts.get("recovered").is_some() {
        recovered::check(&facts, variant).await;
    } else if facts.get("registry").is_some() {
        registry::check(&facts, variant).await;
    } else {
        cluster::together(&facts, variant).await;
        cluster::alone(&facts, variant).await;
    }
}

#[test]
fn every_variant_of_a_cluster_has_a_test() {
    let (clusters, _) = archives();
    let mut found = BTreeSet::new();
    for facts in &clusters {
        for variant in facts["variants"].as_object().unwrap().keys() {
            found.insert((facts["name"].as_str().unwrap(), variant.as_str()));
        }
    }

    assert_eq!(found, TESTED.iter().copied().collect::<BTreeSet<_>>());
}

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released")
}

/// Unpacks folders of an archive, or all of it, beside the build: what a system has for temporary
/// files may be in memory.
fn unpack(facts: &Value, folders: &[&str]) -> TempDir {
    let archive = folder().join(facts["archive"].as_str().unwrap());
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let mut tar = Command::new("tar");
    tar.arg("xzf").arg(&archive).arg("-C").arg(dir.path());
    let status = tar.args(folders).status().unwrap();
    assert!(status.success(), "{}", archive.display());
    dir
}

fn facts_of(archive: &str) -> Value {
    let text = fs::read_to_string(folder().join(format!("{archive}.json")));
    let text = text.unwrap_or_else(|error| panic!("{archive}.json: {error}"));
    serde_json::from_str(&text).unwrap()
}

/// What the archives hold, by their JSON: those of clusters, and those of single nodes.
fn archives() -> (Vec<Value>, Vec<Value>) {
    let files = fs::read_dir(folder()).unwrap();
    let files = files.map(|file| file.unwrap().file_name().into_string().unwrap());
    // This archive has no JSON: `tests/cli/policy.rs` opens it.
    let files = files.filter(|file| file != "e170bba.tar.gz");
    let facts = files.filter_map(|file| file.strip_suffix(".tar.gz").map(facts_of));
    let of_clusters = ["nodes", "secure", "mirror", "tiered", "recovered", "registry"];
    facts.partition(|facts| of_clusters.iter().any(|key| facts.get(key).is_some()))
}

/// Topics, records, producers, groups and transactions.
async fn compare(name: &str, node: &NodeClient, expected: &Value) {
    node.check_topics(name, expected).await;
    node.check_inherited(name, expected).await;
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
            let (process, node) =
                NodeClient::start(&dir.path().join(variant), cores, expected).await;
            node.check_identity(&name, expected).await;
            compare(&name, &node, expected).await;
            groups::check_share(&name, &node, expected).await;
            groups::check_letters(&name, &node, expected).await;
            stop_node(process);
        }

        let (process, node) =
            NodeClient::start(&dir.path().join("damaged"), "1", &facts["damaged"]).await;
        records::check_damage(&node, &facts["damaged"]).await;
        stop_node(process);
    }
}
