//! What the previews of deletions report about the bucket.

use super::*;

/// Starts a broker that uploads within seconds, and has its keys in `dir`.
fn start_broker(dir: &std::path::Path) -> Broker {
    let keys = dir.join("keys");
    fs::write(&keys, "access_key=id\nsecret_key=secret").unwrap();
    let credentials = format!("tier.credentials=file:{}", keys.display());

    Broker::start_with(&[
        "-s",
        &credentials,
        "-s",
        "tier.upload_delay_ms_max=6s",
        "-s",
        "broker.log.retention.check.interval.ms=500",
    ])
}

#[test]
fn each_preview_names_what_goes_from_the_bucket() {
    let bucket = corelog_faults::BucketServer::start(0).unwrap();
    let dir = scratch_dir();
    let broker = start_broker(dir.path());

    let stderr_of = |command: &str| {
        let (code, _, error) = broker.run(&Vec::from_iter(command.split(' ')), "");
        assert_eq!(code, 0, "{command}: {error}");
        error
    };
    let partition = || broker.json(&["tier", "status"])["topics"][0]["partitions"][0].clone();

    stderr_of(&format!(
        "tier init s3://bucket/p --endpoint {}",
        bucket.endpoint()
    ));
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

    let turn_off = "alter t -s remote.storage.enable=false -s remote.log.delete.on.disable=true";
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
        (turn_off, "lose 9 offsets"),
    ] {
        let note = stderr_of(&format!("topic {command} --dry"));
        assert!(note.contains(expected), "{command}: {note}");
    }

    for command in ["delete plain", "alter t -s local.retention.ms=5"] {
        assert_eq!(stderr_of(&format!("topic {command} --dry")), "");
    }
    assert_eq!(partition()["start_offset"], 0);

    // The objects of records that are still local stay when tiering is turned off.
    stderr_of("topic create off -p 1 -c remote.storage.enable=true -c retention.ms=-1");
    assert_eq!(broker.run(&["produce", "off"], "a\n").0, 0);

    let wait_for_note = |words: &str| {
        while !stderr_of("topic delete off --dry").contains(words) {
            assert!(Instant::now() < deadline, "no preview has '{words}'");
            poll_pause();
        }
    };
    wait_for_note("lose 1 offset");
    stderr_of(&format!("topic {}", turn_off.replace(" t ", " off ")));
    wait_for_note("B of leftover objects");
}
