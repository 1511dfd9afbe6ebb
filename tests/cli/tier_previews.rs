//! What the previews of deletions report about the bucket.

use super::*;

const TURN_OFF: &str = "-s remote.storage.enable=false -s remote.log.delete.on.disable=true";

/// Starts a broker that uploads to `bucket` within seconds, and has its keys in `dir`.
fn start_broker(dir: &std::path::Path, bucket: &corelog_faults::BucketServer) -> Broker {
    let keys = dir.join("keys");
    fs::write(&keys, "access_key=id\nsecret_key=secret").unwrap();
    let credentials = format!("tier.credentials=file:{}", keys.display());

    let broker = Broker::start_with(&[
        "-s",
        &credentials,
        "-s",
        "tier.upload_delay_ms_max=6s",
        "-s",
        "broker.log.retention.check.interval.ms=500",
    ]);
    let init = format!("tier init s3://bucket/p --endpoint {}", bucket.endpoint());
    stderr_of(&broker, &init);
    broker
}

/// Runs a command that must succeed, and returns its standard error.
fn stderr_of(broker: &Broker, command: &str) -> String {
    let (code, _, error) = broker.run(&Vec::from_iter(command.split(' ')), "");
    assert_eq!(code, 0, "{command}: {error}");
    error
}

#[test]
fn each_preview_names_what_goes_from_the_bucket() {
    let bucket = corelog_faults::BucketServer::start(0).unwrap();
    let dir = scratch_dir();
    let broker = start_broker(dir.path(), &bucket);

    let stderr_of = |command: &str| stderr_of(&broker, command);
    let partition = || broker.json(&["tier", "status"])["topics"][0]["partitions"][0].clone();

    stderr_of("topic create plain");
    stderr_of("topic create t -p 1 -c remote.storage.enable=true -c local.retention.ms=1");
    assert_eq!(broker.run(&["produce", "t"], &"a\n".repeat(10)).0, 0);

    // New records count as pending at once.
    let status = partition();
    let bytes_of = |place: &str| status[place].as_u64().unwrap();
    assert!(bytes_of("pending_bytes") + bytes_of("remote_bytes") > 0);

    let deadline = Instant::now() + Duration::from_secs(60);
    while partition()["local_start_offset"] != 9 {
        assert!(Instant::now() < deadline, "{}", partition());
        poll_pause();
    }

    let turn_off = format!("alter t {TURN_OFF}");
    for (command, expected) in [
        ("delete t", "lose 10 offsets in the bucket"),
        ("delete t", "Only the bucket has 9 of them."),
        ("delete t", "any leftover objects"),
        ("trim t -o 4", "lose 4 offsets in the bucket"),
        ("trim t -o 4", "frees no disk space"),
        ("alter t -s retention.ms=1", "lose 10 offsets"),
        ("alter t -s retention.ms=1d", "lose nothing in the bucket"),
        ("alter t -s retention.bytes=0", "lose about 10 offsets"),
        ("alter t -d retention.ms", "lose up to 10 offsets"),
        (&turn_off, "lose 9 offsets"),
    ] {
        let note = stderr_of(&format!("topic {command} --dry"));
        assert!(note.contains(expected), "{command}: {note}");
    }

    for command in ["delete plain", "alter t -s local.retention.ms=5"] {
        assert_eq!(stderr_of(&format!("topic {command} --dry")), "");
    }
    assert_eq!(partition()["start_offset"], 0);
}

/// The objects of records that are still local stay when tiering is turned off.
#[test]
fn a_preview_names_leftover_objects_even_if_an_audit_came_too_early() {
    let bucket = corelog_faults::BucketServer::start(0).unwrap();
    let dir = scratch_dir();
    let broker = start_broker(dir.path(), &bucket);

    let topics = ["unverified", "verified"];
    for topic in topics {
        let settings = "-c remote.storage.enable=true -c retention.ms=-1";
        stderr_of(&broker, &format!("topic create {topic} -p 1 {settings}"));
        assert_eq!(broker.run(&["produce", topic], "a\n").0, 0);
    }

    let deadline = Instant::now() + Duration::from_secs(60);
    let wait_for_notes = |words: &str| {
        for topic in topics {
            while !stderr_of(&broker, &format!("topic delete {topic} --dry")).contains(words) {
                assert!(Instant::now() < deadline, "{topic}: no '{words}'");
                poll_pause();
            }
        }
    };
    wait_for_notes("lose 1 offset");

    // The rows go at the next round of maintenance, so this audit usually finds them in use.
    for topic in topics {
        stderr_of(&broker, &format!("topic alter {topic} {TURN_OFF}"));
    }
    stderr_of(&broker, "tier verify verified");

    wait_for_notes("B of leftover objects");
}
