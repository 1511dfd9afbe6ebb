//! Rules for the `Cargo.toml` files: the layers of the crates, their dependencies, and features.

use crate::source::{self, SourceFile, has_word};
use crate::{Finding, assert_no_findings};

/// The layering: each crate, with the only workspace crates that it may depend on.
const ALLOWED_DEPENDENCIES: &[(&str, &[&str])] = &[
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
    ("tier", &["base", "metrics", "record", "rt"]),
    ("s3", &["base", "tls", "tier"]),
    ("peers", &["tls", "tls-stream", "metrics", "base", "rt"]),
    ("partition", &["tier", "base", "record"]),
    ("coordinator", &["base", "record", "wire"]),
    (
        "broker",
        &[
            "tier",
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
            "tier",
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
    ("schema", &["record"]),
    (
        "registry",
        &[
            "admin", "base", "broker", "cluster", "front", "metrics", "record", "rt", "schema",
            "tls",
        ],
    ),
    ("node-error", &["log", "tls"]),
    ("data-dir", &["base", "cluster", "log", "node-error", "peers", "rt"]),
    (
        "config",
        &[
            "auth",
            "base",
            "cluster",
            "data-dir",
            "front",
            "log",
            "logging",
            "node-error",
            "peers",
            "rt",
            "s3",
            "tier",
            "tls",
        ],
    ),
    (
        "host",
        &[
            "admin",
            "registry",
            "base",
            "broker",
            "config",
            "data-dir",
            "front",
            "log",
            "node-error",
            "peers",
            "rt",
            "s3",
            "tier",
            "tune",
        ],
    ),
    (
        "membership",
        &[
            "admin",
            "base",
            "broker",
            "cluster",
            "config",
            "data-dir",
            "host",
            "metrics",
            "node-error",
            "peers",
            "rt",
        ],
    ),
    (
        "enrolment",
        &[
            "base",
            "broker",
            "cluster",
            "config",
            "data-dir",
            "front",
            "host",
            "membership",
            "metrics",
            "node-error",
            "peers",
            "rt",
            "tls",
        ],
    ),
    (
        "metrics-collector",
        &["admin", "base", "broker", "cluster", "front", "log", "metrics", "tier"],
    ),
    (
        "node",
        &[
            "registry",
            "node-error",
            "data-dir",
            "config",
            "host",
            "membership",
            "enrolment",
            "metrics-collector",
            "tier",
            "s3",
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
    ("client", &["connect", "tls", "auth", "metrics", "base", "record", "wire"]),
    ("native", &["connect", "tls", "auth", "base", "record", "wire"]),
    ("bench", &["connect", "tls", "auth", "base", "record", "wire", "client", "native", "metrics"]),
    ("mirror", &["tier", "base", "record", "wire", "client"]),
    ("sim", &["base", "rt"]),
    ("history", &["base"]),
    ("barelog", &["base", "rt", "log"]),
    (
        "simkafka",
        &[
            "tier",
            "tls",
            "tls-stream",
            "auth",
            "metrics",
            "sim",
            "base",
            "rt",
            "wire",
            "broker",
            "front",
            "client",
            "log",
            "node",
            "node-error",
            "data-dir",
            "config",
            "host",
            "membership",
            "admin",
            "mirror",
            "record",
            "cluster",
        ],
    ),
    (
        "workload",
        &[
            "tier",
            "tls",
            "tls-stream",
            "auth",
            "metrics",
            "sim",
            "simkafka",
            "barelog",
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
    // The fault tests reach the product only through sockets, files and the command line.
    ("faults", &["tls", "auth", "base", "client", "features", "history", "record", "wire"]),
    ("hostile", &["tls", "auth", "base", "faults", "fuzz", "record", "wire"]),
    (
        "cli",
        &[
            "tier", "s3", "tls", "auth", "metrics", "base", "record", "logging", "client", "bench",
            "mirror", "schema",
        ],
    ),
    // The binary.
    ("", &["base", "rt", "tls", "cli", "log", "config", "host", "enrolment", "node", "tune"]),
];

/// A dependency, as declared on one line of a manifest.
struct Dependency {
    /// The line number, counted from 1.
    line: usize,
    name: String,
    /// Whether it is declared under `[dev-dependencies]`.
    is_dev: bool,
    /// Whether its line has a comment, which gives the reason for the dependency.
    has_reason: bool,
}

/// A crate's `Cargo.toml`, reduced to its dependencies.
struct Manifest {
    /// The manifest's path, relative to the repository's root.
    path: String,
    /// The name of the crate's directory, or empty for the binary.
    crate_name: String,
    dependencies: Vec<Dependency>,
}

/// Reads every `Cargo.toml` in the repository.
fn read_manifests() -> Vec<Manifest> {
    let parsed = source::read_files(&["Cargo.toml"]).into_iter().map(|(path, text)| {
        let crate_name = path.strip_suffix("/Cargo.toml").unwrap_or_default();
        let crate_name = crate_name.rsplit('/').next().unwrap_or(crate_name).to_owned();
        let dependencies =
            parse_dependencies(&text, &["dependencies", "dev-dependencies", "build-dependencies"]);
        Manifest { path, crate_name, dependencies }
    });
    parsed.collect()
}

/// Returns the dependencies that the manifest `text` declares in any of `sections`.
fn parse_dependencies(text: &str, sections: &[&str]) -> Vec<Dependency> {
    let mut dependencies = Vec::new();
    let mut current_section = String::new();
    for (line, text) in (1..).zip(text.lines()) {
        if let Some(name) = text.strip_prefix('[') {
            current_section = name.trim_end_matches(']').to_owned();
        } else if sections.contains(&current_section.as_str())
            && let Some((name, rest)) = text.split_once(['=', '.'])
            && !text.starts_with('#')
        {
            dependencies.push(Dependency {
                line,
                name: name.trim().to_owned(),
                is_dev: current_section == "dev-dependencies",
                has_reason: rest.contains("# "),
            });
        }
    }

    dependencies
}

#[test]
fn crates_use_only_lower_layers() {
    let mut findings = Vec::new();
    for manifest in read_manifests() {
        let entry =
            ALLOWED_DEPENDENCIES.iter().find(|(crate_name, _)| *crate_name == manifest.crate_name);
        let Some((_, allowed)) = entry else {
            findings.push(Finding::new(
                &manifest.path,
                0,
                "the crate has no layer: add it to tests/tidy/manifest.rs",
            ));
            continue;
        };

        for dependency in &manifest.dependencies {
            let Some(crate_name) = dependency.name.strip_prefix("corelog-") else {
                continue;
            };

            // A crate's tests may use any crate except `node` and `client`, such as the simulator
            // or a higher layer. The binary's tests may use those two as well.
            let is_open_to_tests =
                !["node", "client"].contains(&crate_name) || manifest.crate_name.is_empty();
            let is_allowed_for_tests = dependency.is_dev && is_open_to_tests;
            if !allowed.contains(&crate_name) && !is_allowed_for_tests {
                let message = format!("uses {crate_name}, which is not below it");
                findings.push(Finding::new(&manifest.path, dependency.line, message));
            }
        }
    }

    assert_no_findings("crates use only lower layers", findings);
}

#[test]
fn versions_and_reasons_are_in_the_root_manifest() {
    let mut findings = Vec::new();
    let manifests = read_manifests();
    let manifest_files = source::read_files(&["Cargo.toml"]);
    let (path, text) = manifest_files
        .iter()
        .find(|(path, _)| path == "Cargo.toml")
        .expect("the root manifest exists");

    for dependency in parse_dependencies(text, &["workspace.dependencies"]) {
        if dependency.name.starts_with("corelog-") {
            continue;
        }

        if !dependency.has_reason {
            let message = format!("{} has no reason beside it", dependency.name);
            findings.push(Finding::new(path, dependency.line, message));
        }

        let users = manifests.iter().filter(|m| m.crate_name != "features");
        let mut declared = users.flat_map(|m| &m.dependencies);
        if !declared.any(|used| used.name == dependency.name) {
            let message = format!("{} is used by no crate", dependency.name);
            findings.push(Finding::new(path, dependency.line, message));
        }
    }

    for (path, text) in &manifest_files {
        for (line, text) in (1..).zip(text.lines()) {
            if path != "Cargo.toml" && text.contains("version = \"") {
                findings.push(Finding::new(path, line, "move the version to the root manifest"));
            }
        }
    }

    assert_no_findings("versions and reasons are in the root manifest", findings);
}

#[test]
fn every_dependency_is_used() {
    let sources = source::rust_files();
    let mut findings = Vec::new();
    // The crate `features` exists only for its manifest, so no code uses its dependencies.
    for manifest in read_manifests().iter().filter(|m| m.crate_name != "features") {
        for dependency in &manifest.dependencies {
            let name = dependency.name.replace('-', "_");
            let uses_dependency = |source: &SourceFile| {
                let is_in_crate = match manifest.crate_name.as_str() {
                    "" => is_in_root_package(&source.path),
                    // The simulator's crate includes the conformance suite.
                    "sim" if source.path.starts_with("src/rt/conformance/") => true,
                    _ => source.path.starts_with(manifest.path.trim_end_matches("Cargo.toml")),
                };
                is_in_crate && source.code_lines().any(|(_, line)| has_word(line, &name))
            };

            if !sources.iter().any(uses_dependency) {
                let message = format!("{} is not used by the crate's code", dependency.name);
                findings.push(Finding::new(&manifest.path, dependency.line, message));
            }
        }
    }

    assert_no_findings("every dependency is used", findings);
}

/// With different features, the gate's `cargo test -p` would compile again what `--workspace` has
/// built.
#[test]
fn all_builds_of_the_gate_have_the_same_features() {
    let mut findings = Vec::new();
    let manifests = read_manifests();
    let features = manifests.iter().find(|m| m.crate_name == "features").unwrap();
    let depends_on =
        |manifest: &Manifest, name: &str| manifest.dependencies.iter().any(|d| d.name == name);

    for manifest in manifests.iter().filter(|m| m.crate_name != "features") {
        if depends_on(manifest, "corelog-features") {
            let message = "with corelog-features, its tests build every dependency";
            findings.push(Finding::new(&manifest.path, 0, message));
        }

        for dependency in &manifest.dependencies {
            if !dependency.name.starts_with("corelog-") && !depends_on(features, &dependency.name) {
                let message = format!("add {} to {}", dependency.name, features.path);
                findings.push(Finding::new(&manifest.path, dependency.line, message));
            }
        }
    }

    let files = source::read_files(&["Cargo.toml"]);
    let (_, unified) = files.iter().find(|(path, _)| *path == features.path).unwrap();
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

    assert_no_findings("all test builds have the same features", findings);
}

/// Planted bugs are compiled only with debug assertions, and the shipped profile has none.
#[test]
fn planted_bugs_are_never_shipped() {
    let mut findings = Vec::new();
    for source in source::rust_files().iter().filter(|source| !source.is_test()) {
        let lines: Vec<&str> = source.code.lines().collect();
        for (index, line) in lines.iter().enumerate() {
            if line.contains("mod planted") && lines[index - 1] != "#[cfg(debug_assertions)]" {
                findings.push(Finding::new(
                    &source.path,
                    index + 1,
                    "the module needs `#[cfg(debug_assertions)]`",
                ));
            }
        }
    }

    for (path, text) in source::read_files(&[".toml"]) {
        if text.contains("debug-assertions") {
            findings.push(Finding::new(&path, 0, "sets debug-assertions"));
        }
    }

    assert_no_findings("planted bugs are never shipped", findings);
}

/// Returns whether `path` belongs to the root manifest: to the binary or its integration tests.
fn is_in_root_package(path: &str) -> bool {
    let dirs = ["src/corelog/", "tests/cli/", "tests/disk/", "tests/native/", "tests/released/"];
    dirs.iter().any(|dir| path.starts_with(dir))
}
