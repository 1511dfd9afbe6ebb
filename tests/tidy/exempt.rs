//! The files that are exempt from a rule, each with its reason.

/// Each exemption as `(rule, path, reason)`. `rule` is the name that its test passes to
/// [`crate::check`]. A path that ends with `/` covers a directory.
const EXEMPT/*>EXEMPTIONS*/: &[(&str, &str, &str)] = &[
    (
        "no unsafe code but in marked files",
        "tests/fuzz/allocator.rs",
        "a counting allocator: the test measures what a decoder allocates",
    ),
    (
        "no sleeping threads",
        "src/rt/blocking_fs.rs",
        "the thread for blocking calls waits for a file that a killed process still writes",
    ),
    (
        "crates use only lower layers",
        RUST_CONSUMERS,
        OWN_WORKSPACE,
    ),
    (
        "versions and reasons are in the root manifest",
        RUST_CONSUMERS,
        OWN_WORKSPACE,
    ),
    (
        "all test builds have the same features",
        RUST_CONSUMERS,
        OWN_WORKSPACE,
    ),
];

const RUST_CONSUMERS/*>RUST_CONSUMERS_MANIFEST*/: &str = "bench/peers/rust_consumers/Cargo.toml";
const OWN_WORKSPACE/*>OWN_WORKSPACE_REASON*/: &str = "a workspace of its own, so that no other build compiles librdkafka";

/// Returns whether the file at `path`, relative to the repository's root, may break `rule`.
pub(crate) fn is_exempt(rule: &str, path: &str) -> bool {
    EXEMPT.iter().any(|(exempt_rule, exempt_path, _)| {
        *exempt_rule == rule && (*exempt_path == path || exempt_path.ends_with('/') && path.starts_with(exempt_path))
    })
}

#[test]
fn exemptions_have_a_reason_and_a_place/*>exemptions_have_a_reason_and_an_existing_path*/() {
    for (rule, path, reason) in EXEMPT {
        assert!(!reason.is_empty(), "{rule} at {path}");
        let path = crate::source::root().join(path);
        assert!(path.exists(), "{} does not exist", path.display());
    }
}
