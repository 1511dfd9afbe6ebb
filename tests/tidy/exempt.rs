//! Who is exempt from which rule, and why. A path that ends with `/` is a folder.

/// (rule, path, reason)
const EXEMPT: &[(&str, &str, &str)] = &[
    (
        "no unsafe code but in marked files",
        "tests/fuzz/allocator.rs",
        "a counting allocator: what a decoder allocates is the test",
    ),
    (
        "no sleeping threads",
        "src/rt/blocking_fs.rs",
        "the thread for blocking calls waits for a file that a killed process still writes",
    ),
    (
        "rooms use only the floors below",
        RUST_CONSUMERS,
        OWN_WORKSPACE,
    ),
    (
        "versions and reasons stand in one place",
        RUST_CONSUMERS,
        OWN_WORKSPACE,
    ),
    (
        "all test builds have the same features",
        RUST_CONSUMERS,
        OWN_WORKSPACE,
    ),
];

const RUST_CONSUMERS: &str = "bench/peers/rust_consumers/Cargo.toml";
const OWN_WORKSPACE: &str = "a workspace of its own, so that no other build compiles librdkafka";

pub(crate) fn is_exempt(rule: &str, path: &str) -> bool {
    EXEMPT.iter().any(|(known, place, _)| {
        *known == rule && (*place == path || place.ends_with('/') && path.starts_with(place))
    })
}

#[test]
fn exemptions_have_a_reason_and_a_place() {
    for (rule, place, reason) in EXEMPT {
        assert!(!reason.is_empty(), "{rule} at {place}");
        let place = crate::source::root().join(place);
        assert!(place.exists(), "{} is gone", place.display());
    }
}
