//! The floors, and the dependencies.

use crate::source::{self, Source, has_word};
use crate::{Finding, check};

/// Which rooms a room may use. A room may use any of these, never another.
const FLOORS: &[(&str, &[&str])] = &[
    ("base", &[]),
    ("features", &[]),
    ("tidy", &[]),
    ("fuzz", &["base"]),
    ("logging", &[]),
    ("tune", &["base"]),
    ("record", &["base"]),
    ("wire", &["base"]),
    ("tls", &["base"]),
    ("auth", &["base", "tls"]),
    ("metrics", &["base"]),
    ("connect", &["base", "tls", "auth"]),
    ("rt", &["base"]),
    ("tls-stream", &["base", "rt", "tls"]),
    ("log", &["metrics", "base", "record", "rt"]),
    ("consensus", &["base"]),
    ("cluster", &["base"]),
    ("peers", &["tls", "tls-stream", "metrics", "base", "rt"]),
    ("partition", &["base", "record"]),
    ("coordinator", &["base", "record", "wire"]),
    (
        "broker",
        &[
            "tls",
            "metrics",
            "base",
            "record",
            "rt",
            "log",
            "consensus",
            "cluster",
            "peers",
            "partition",
            "coordinator",
        ],
    ),
    (
        "front",
        &[
            "tls",
            "tls-stream",
            "auth",
            "metrics",
            "base",
            "record",
            "logging",
            "rt",
            "wire",
            "broker",
            "cluster",
            "coordinator",
        ],
    ),
    (
        "admin",
        &[
            "tls",
            "tls-stream",
            "auth",
            "metrics",
            "base",
            "record",
            "logging",
            "rt",
            "wire",
            "broker",
            "cluster",
            "coordinator",
            "front",
        ],
    ),
    (
        "node",
        &[
            "tune",
            "tls",
            "tls-stream",
            "auth",
            "metrics",
            "base",
            "record",
            "logging",
            "rt",
            "log",
            "consensus",
            "cluster",
            "peers",
            "partition",
            "broker",
            "front",
            "admin",
        ],
    ),
    (
        "client",
        &[
            "connect", "tls", "auth", "metrics", "base", "record", "wire",
        ],
    ),
    (
        "native",
        &["connect", "tls", "auth", "base", "record", "wire"],
    ),
    (
        "bench",
        &[
            "connect", "tls", "auth", "base", "record", "wire", "client", "native",
        ],
    ),
    ("mirror", &["base", "record", "wire", "client"]),
    ("sim", &["base", "rt"]),
    ("history", &["base"]),
    (
        "simkafka",
        &[
            "tls", "auth", "metrics", "sim", "base", "rt", "wire", "broker", "front", "client",
            "log", "node", "admin", "mirror", "record",
        ],
    ),
    (
        "workload",
        &[
            "tls",
            "tls-stream",
            "auth",
            "metrics",
            "sim",
            "simkafka",
            "mirror",
            "client",
            "history",
            "base",
            "record",
            "rt",
            "log",
            "consensus",
            "cluster",
            "peers",
            "partition",
            "coordinator",
            "broker",
        ],
    ),
    // Speaks through sockets, files and the command line.
    (
        "faults",
        &[
            "tls", "auth", "base", "client", "features", "history", "record", "wire",
        ],
    ),
    (
        "hostile",
        &["tls", "auth", "base", "faults", "fuzz", "record", "wire"],
    ),
    (
        "cli",
        &[
            "tls", "auth", "metrics", "base", "record", "logging", "client", "bench", "mirror",
        ],
    ),
    // The binary.
    ("", &["base", "rt", "tls", "cli", "log", "node", "tune"]),
];

/// A line of a manifest that names a dependency.
struct Dependency {
    line: usize,
    name: String,
    dev: bool,
    reason: bool,
}

struct Manifest {
    path: String,
    /// Empty for the binary.
    room: String,
    dependencies: Vec<Dependency>,
}

fn manifests() -> Vec<Manifest> {
    let files = source::files(&["Cargo.toml"]).into_iter();
    let rooms = files.map(|(path, text)| {
        let room = path.strip_suffix("/Cargo.toml").unwrap_or_default();
        let room = room.rsplit('/').next().unwrap_or(room).to_owned();
        let dependencies = section(
            &text,
            &["dependencies", "dev-dependencies", "build-dependencies"],
        );
        Manifest {
            path,
            room,
            dependencies,
        }
    });
    rooms.collect()
}

fn section(text: &str, names: &[&str]) -> Vec<Dependency> {
    let mut found = Vec::new();
    let mut current = String::new();
    for (line, text) in (1..).zip(text.lines()) {
        if let Some(name) = text.strip_prefix('[') {
            current = name.trim_end_matches(']').to_owned();
        } else if names.contains(&current.as_str())
            && let Some((name, rest)) = text.split_once(['=', '.'])
            && !text.starts_with('#')
        {
            found.push(Dependency {
                line,
                name: name.trim().to_owned(),
                dev: current == "dev-dependencies",
                reason: rest.contains("# "),
            });
        }
    }
    found
}

#[test]
fn rooms_use_only_the_floors_below() {
    let mut findings = Vec::new();
    for manifest in manifests() {
        let floor = FLOORS.iter().find(|(room, _)| *room == manifest.room);
        let Some((_, below)) = floor else {
            findings.push(Finding::new(&manifest.path, 0, "a room without a floor"));
            continue;
        };
        for dependency in &manifest.dependencies {
            let Some(room) = dependency.name.strip_prefix("corelog-") else {
                continue;
            };
            // A test may also simulate, and may drive what is on top of a lower floor; those of the
            // binary use any client.
            let driven = !["node", "client"].contains(&room) || manifest.room.is_empty();
            let test = dependency.dev && driven;
            if !below.contains(&room) && !test {
                let what = format!("uses {room}, which is not below it");
                findings.push(Finding::new(&manifest.path, dependency.line, what));
            }
        }
    }
    check("rooms use only the floors below", findings);
}

#[test]
fn versions_and_reasons_stand_in_one_place() {
    let mut findings = Vec::new();
    let manifests = manifests();
    let root = source::files(&["Cargo.toml"]);
    let (path, text) = root
        .iter()
        .find(|(path, _)| path == "Cargo.toml")
        .expect("a root");
    for dependency in section(text, &["workspace.dependencies"]) {
        if dependency.name.starts_with("corelog-") {
            continue;
        }
        if !dependency.reason {
            let what = format!("{} has no reason beside it", dependency.name);
            findings.push(Finding::new(path, dependency.line, what));
        }
        let users = manifests.iter().filter(|m| m.room != "features");
        let mut all = users.flat_map(|m| &m.dependencies);
        if !all.any(|used| used.name == dependency.name) {
            let what = format!("{} is used by no room", dependency.name);
            findings.push(Finding::new(path, dependency.line, what));
        }
    }
    for (path, text) in &root {
        for (line, text) in (1..).zip(text.lines()) {
            if path != "Cargo.toml" && text.contains("version = \"") {
                findings.push(Finding::new(path, line, "versions stand in the root"));
            }
        }
    }
    check("versions and reasons stand in one place", findings);
}

#[test]
fn every_dependency_is_used() {
    let sources = source::rust();
    let mut findings = Vec::new();
    // `features` is there for its manifest alone.
    for manifest in manifests().iter().filter(|m| m.room != "features") {
        for dependency in manifest
            .dependencies
            .iter()
            .filter(|d| d.name != "corelog-features")
        {
            let name = dependency.name.replace('-', "_");
            let used = |source: &Source| {
                let mine = match manifest.room.as_str() {
                    "" => is_binary(&source.path),
                    // It includes the conformance suite.
                    "sim" if source.path.starts_with("src/rt/conformance/") => true,
                    _ => source
                        .path
                        .starts_with(manifest.path.trim_end_matches("Cargo.toml")),
                };
                mine && source.lines().any(|(_, line)| has_word(line, &name))
            };
            if !sources.iter().any(used) {
                let what = format!("{} is never named", dependency.name);
                findings.push(Finding::new(&manifest.path, dependency.line, what));
            }
        }
    }
    check("every dependency is used", findings);
}

/// Otherwise `cargo test -p` compiles a second copy of what `cargo test --workspace` has built.
#[test]
fn all_test_builds_have_the_same_features() {
    let mut findings = Vec::new();
    let manifests = manifests();
    let features = manifests.iter().find(|m| m.room == "features").unwrap();
    let names =
        |manifest: &Manifest, name: &str| manifest.dependencies.iter().any(|d| d.name == name);
    for manifest in manifests.iter().filter(|m| m.room != "features") {
        let is_covered = ["corelog-features", "corelog-faults"]
            .iter()
            .any(|name| names(manifest, name));
        if !is_covered && !manifest.dependencies.is_empty() {
            findings.push(Finding::new(
                &manifest.path,
                0,
                "its tests need corelog-features",
            ));
        }
        for dependency in &manifest.dependencies {
            if !dependency.name.starts_with("corelog-") && !names(features, &dependency.name) {
                let what = format!("add {} to {}", dependency.name, features.path);
                findings.push(Finding::new(&manifest.path, dependency.line, what));
            }
        }
    }
    let files = source::files(&["Cargo.toml"]);
    let (_, unified) = files
        .iter()
        .find(|(path, _)| *path == features.path)
        .unwrap();
    for (path, text) in files.iter().filter(|(path, _)| path != "Cargo.toml") {
        for (line, text) in (1..).zip(text.lines()) {
            if text.contains("features = ") && !unified.contains(text) || text == "[features]" {
                findings.push(Finding::new(
                    path,
                    line,
                    format!("{} lacks these features", features.path),
                ));
            }
        }
    }
    check("all test builds have the same features", findings);
}

/// Planted bugs are compiled only with debug assertions, and the shipped profile has none.
#[test]
fn planted_bugs_are_never_shipped() {
    let mut findings = Vec::new();
    for source in source::rust().iter().filter(|source| !source.is_test()) {
        let lines: Vec<&str> = source.code.lines().collect();
        for (at, line) in lines.iter().enumerate() {
            if line.contains("mod planted") && lines[at - 1] != "#[cfg(debug_assertions)]" {
                findings.push(Finding::new(&source.path, at + 1, "is in every build"));
            }
        }
    }
    for (path, text) in source::files(&[".toml"]) {
        if text.contains("debug-assertions") {
            findings.push(Finding::new(&path, 0, "sets debug-assertions"));
        }
    }
    check("planted bugs are never shipped", findings);
}

/// The root's manifest is that of the binary and of these tests.
fn is_binary(path: &str) -> bool {
    let folders = [
        "src/corelog/",
        "tests/cli/",
        "tests/disk/",
        "tests/native/",
        "tests/released/",
    ];
    folders.iter().any(|folder| path.starts_with(folder))
}
