//! Tests the metadata of tiered storage, and the rules for the configs of tiered topics.

use std::time::Duration;

use corelog_base::{BucketAddressing, MirrorRole, MirrorTarget};

use super::*;
use crate::testing::{apply, cluster, forming_cluster, id, set, spec, voter};
use crate::{
    ClusterId, ConfigChange, ConfigOperation, ConfigResource, ConfigSource, Durability,
    ObservedState, OwnerToken, TieringSettings, TopicSpec, decode, encode, plan_configs,
    plan_create_topic, plan_delete_topic,
};

fn location(prefix: &str) -> BucketLocation {
    BucketLocation {
        bucket: "archive".into(),
        prefix: prefix.into(),
        region: "eu-west-1".into(),
        endpoint: Some("https://s3.example".into()),
        addressing: BucketAddressing::Virtual,
    }
}

/// Applies the records as a node reads them, and checks that a snapshot reproduces the result.
fn commit(image: &mut MetadataImage, records: &[MetadataRecord]) {
    assert_eq!(decode(&encode(records)).unwrap(), records);
    let _ = apply(image, records);

    let mut restored = MetadataImage::default();
    let _ = apply(&mut restored, &decode(&encode(&[image.snapshot()])).unwrap());
    assert_eq!(restored.snapshot(), image.snapshot());
}

fn change_tier(image: &mut MetadataImage, change: TierChange) {
    let request = TierRequest { expected_location: image.tier_location().cloned(), change };
    commit(image, &plan_tier(image, &request).unwrap());
    assert_eq!(plan_tier(image, &request), Ok(Vec::new()), "a repeat changes nothing");
}

fn cluster_with_bucket() -> MetadataImage {
    let mut image = cluster(1);
    change_tier(&mut image, TierChange::SetLocation(location("a")));
    image
}

/// Parses words of the form `KEY=VALUE`, or `KEY` for a deletion. Capitals abbreviate the flags.
fn parse_changes(text: &str) -> Vec<ConfigChange> {
    let parse = |word: &str| match (word, word.split_once('=')) {
        ("ON", _) => set("remote.storage.enable", "true"),
        ("OFF", _) => set("remote.storage.enable", "false"),
        ("DELETE", _) => set("remote.log.delete.on.disable", "true"),
        ("PAUSE", _) => set("remote.log.copy.disable", "true"),
        (_, Some((name, value))) => set(name, value),
        (_, None) => ConfigChange { operation: ConfigOperation::Delete, ..set(word, "") },
    };
    text.split_whitespace().map(parse).collect()
}

/// Creates the topic with the id 1.
fn create(image: &mut MetadataImage, name: &str, text: &str) -> Result<(), Error> {
    let configs = parse_changes(text).into_iter().map(|change| (change.name, change.value));
    let spec = TopicSpec { configs: configs.collect(), ..spec(name, 1) };

    commit(image, &plan_create_topic(image, &ObservedState::default(), &spec, id(1))?);
    Ok(())
}

fn alter(image: &mut MetadataImage, text: &str) -> Result<(), Error> {
    let resource = ConfigResource::Topic("orders".into());
    commit(image, &plan_configs(image, &resource, &parse_changes(text), false)?);
    Ok(())
}

fn alter_brokers(image: &mut MetadataImage, text: &str) {
    let records = plan_configs(image, &ConfigResource::Brokers, &parse_changes(text), false);
    commit(image, &records.unwrap());
}

/// Creates a topic with the first of the `steps`, which `|` separates, and alters it with each
/// other one. Only the last may fail.
fn run_steps(steps: &str) -> Result<MetadataImage, Error> {
    let mut image = cluster_with_bucket();
    let mut steps = steps.split('|');
    let mut outcome = create(&mut image, "orders", steps.next().unwrap());
    for step in steps {
        outcome.unwrap();
        outcome = alter(&mut image, step);
    }
    outcome.map(|()| image)
}

fn tiering(image: &MetadataImage) -> TieringSettings {
    image.topic_settings(id(1)).tiering
}

#[track_caller]
fn assert_refused<T>(outcome: Result<T, Error>, text: &str) {
    let error = outcome.map(drop).expect_err(text);
    assert_eq!(error.kind, ErrorKind::InvalidConfig);
    assert!(error.message.contains(text), "{error}");
}

#[test]
fn configs_are_accepted_and_refused_as_by_kafka_4_4() {
    for steps in [
        "ON cleanup.policy=",
        "ON retention.ms=5 local.retention.ms=5",
        "ON retention.ms=-1 local.retention.ms=-1",
        "ON | OFF DELETE",
        "ON DELETE | OFF",
        "ON | PAUSE",
        "ON local.retention.ms=6 retention.ms=6 | PAUSE",
        "cleanup.policy=compact | ON cleanup.policy=delete",
    ] {
        assert_eq!(run_steps(steps).err(), None, "{steps}");
    }

    for (steps, text) in [
        ("ON cleanup.policy=compact", "compacted"),
        ("ON cleanup.policy=delete,compact", "compacted"),
        ("ON local.retention.ms=-1", "keep more"),
        ("ON retention.ms=5 local.retention.ms=6", "keep more"),
        ("ON retention.bytes=5 local.retention.bytes=6", "keep more"),
        ("ON retention.bytes=5 local.retention.bytes=-1", "keep more"),
        ("retention.ms=5 local.retention.ms=6 | ON", "keep more"),
        ("ON local.retention.ms=6 | retention.ms=5", "keep more"),
        ("ON | OFF", "loses the records"),
        ("ON | remote.storage.enable", "loses the records"),
        ("ON local.retention.ms=6 | PAUSE", "must equal"),
        ("ON local.retention.bytes=6 | PAUSE", "must equal"),
    ] {
        assert_refused(run_steps(steps), text);
    }
}

#[test]
fn tiering_needs_a_bucket_and_a_durable_uncompacted_user_topic() {
    assert_refused(create(&mut cluster(1), "orders", "ON"), "corelog tier init");
    assert_refused(create(&mut cluster_with_bucket(), "__consumer_offsets", "ON"), "internal");
    assert_refused(run_steps("durability=written | ON"), "durability=disk");
    assert_refused(run_steps("ON | durability=memory"), "durability=disk");
    assert_refused(run_steps("ON | cleanup.policy=compact"), "compacted");

    let resource = ConfigResource::Topic("orders".into());
    let replaced = plan_configs(&run_steps("ON DELETE").unwrap(), &resource, &[], true);
    assert_refused(replaced, "loses the records");
}

#[test]
fn broker_defaults_never_change_the_policy_or_durability_of_a_tiered_topic() {
    let mut image = run_steps("ON | cleanup.policy durability").unwrap();
    alter_brokers(&mut image, "log.cleanup.policy=compact corelog.durability=memory");
    let settings = image.topic_settings(id(1));
    assert!(settings.cleanup.delete && !settings.cleanup.compact);
    assert_eq!(settings.durability, Durability::Disk);
}

#[test]
fn enabling_never_replaces_an_inherited_policy_by_delete() {
    let mut image = run_steps("").unwrap();
    alter_brokers(&mut image, "log.cleanup.policy=compact");
    assert_refused(alter(&mut image, "ON"), "compacted");

    alter_brokers(&mut image, "log.cleanup.policy=");
    alter(&mut image, "ON").unwrap();
    assert!(!image.topic_settings(id(1)).cleanup.delete);

    alter(&mut image, "cleanup.policy").unwrap();
    assert!(!image.topic_settings(id(1)).cleanup.delete);
}

#[test]
fn values_from_before_tiering_delete_nothing() {
    let image = run_steps("local.retention.ms=1 local.retention.bytes=1 | retention.ms=9").unwrap();
    assert_eq!(tiering(&image).local_retention_age, Some(Duration::from_millis(9)));
    assert_eq!(tiering(&image).local_retention_bytes, None);

    assert!(run_steps("PAUSE local.retention.ms=-1 | retention.ms=9").is_ok());
    assert_refused(run_steps("DELETE | ON | OFF"), "loses the records");
    assert_refused(run_steps("ON | OFF DELETE | ON | OFF"), "loses the records");
    assert!(tiering(&run_steps("DELETE | ON DELETE | OFF").unwrap()).requests_deletion());
}

#[test]
fn local_limits_take_units_and_broker_defaults_and_stay_within_the_total() {
    let mut image = run_steps("ON local.retention.ms=6h retention.bytes=900").unwrap();
    assert_eq!(tiering(&image).local_retention_age, Some(Duration::from_secs(6 * 3600)));
    assert_eq!(tiering(&image).local_retention_bytes, Some(900));

    alter_brokers(&mut image, "log.local.retention.bytes=70 log.retention.ms=5000");
    assert_eq!(tiering(&image).local_retention_age, Some(Duration::from_secs(5)));
    assert_eq!(tiering(&image).local_retention_bytes, Some(70));
    alter(&mut image, "segment.ms=1000").unwrap();
}

#[test]
fn a_mirror_can_follow_a_retention_below_its_local_one() {
    let mut image = run_steps("ON local.retention.ms=6h").unwrap();
    let target = MirrorTarget {
        revision: 1,
        role: MirrorRole::Mirror,
        generation: 1,
        source: id(9),
        reverse: false,
        note: Default::default(),
    };
    commit(&mut image, &[MetadataRecord::Mirror(id(1), target)]);

    alter(&mut image, "retention.ms=5000").unwrap();
    assert_eq!(tiering(&image).local_retention_age, Some(Duration::from_secs(5)));
}

#[test]
fn a_location_needs_a_formed_cluster_and_the_expected_predecessor() {
    let request =
        TierRequest { expected_location: None, change: TierChange::SetLocation(location("b")) };
    let refusal = |image| plan_tier(&image, &request).unwrap_err().kind;
    assert_eq!(refusal(forming_cluster()), ErrorKind::FeatureLevelTooLow);
    assert_eq!(refusal(cluster_with_bucket()), ErrorKind::Conflict);
}

#[test]
fn the_last_16_tokens_are_kept() {
    let mut image = cluster_with_bucket();
    let tokens = Vec::from_iter((0..20).map(OwnerToken));
    for token in &tokens {
        change_tier(&mut image, TierChange::AddOwnerToken(*token));
    }
    assert_eq!(image.owner_tokens(), &tokens[4..]);
}

#[test]
fn a_recovery_keeps_the_bucket_but_no_token_and_no_request_to_delete() {
    let mut image = run_steps("ON | OFF DELETE").unwrap();
    change_tier(&mut image, TierChange::AddOwnerToken(OwnerToken(1)));

    let recovered =
        image.single_node_snapshot(ClusterId([6; 16]), voter(0), 0, Vec::new(), |_| None);
    commit(&mut image, &[recovered]);

    assert_eq!(image.tier_location(), Some(&location("a")));
    assert_eq!(image.owner_tokens(), []);
    assert!(image.was_ever_tiered(id(1)) && !tiering(&image).requests_deletion());
}

#[test]
fn a_deleted_topic_leaves_its_id_if_it_was_ever_tiered() {
    for (steps, is_left) in [("DELETE", false), ("ON", true), ("| ON | OFF DELETE", true)] {
        let mut image = run_steps(steps).unwrap();
        let records = plan_delete_topic(&image, id(1)).unwrap();
        commit(&mut image, &records);
        assert_eq!(image.is_deleted_tiered_topic(id(1)), is_left, "{steps}");

        change_tier(&mut image, TierChange::ForgetDeletedTopic(id(1)));
        assert_eq!(image.deleted_tiered_topics().count(), 0);
    }
}

/// Returns the names of the configs that are reported as the topic's own, apart from the switch.
fn own_configs(image: &MetadataImage) -> Vec<&'static str> {
    let mut configs = image.describe_topic(image.topic(id(1)).unwrap());
    configs.retain(|config| {
        config.source == ConfigSource::DynamicTopic && config.name != "remote.storage.enable"
    });
    configs.iter().map(|config| config.name).collect()
}

#[test]
fn a_topic_has_only_the_configs_that_a_client_has_set() {
    for (steps, expected) in [
        ("ON", ""),
        ("| ON", ""),
        ("ON cleanup.policy=delete", "cleanup.policy"),
        ("ON durability=disk | durability", ""),
        ("ON | OFF DELETE | remote.log.delete.on.disable", ""),
    ] {
        assert_eq!(own_configs(&run_steps(steps).unwrap()).concat(), expected, "{steps}");
    }
}

#[test]
fn the_configs_that_version_0_4_has_stored_can_be_removed() {
    // A client sets the values that 0.4 stored by itself.
    for (steps, stored) in [
        ("ON cleanup.policy=delete durability=disk", "cleanup.policy durability"),
        ("ON | OFF DELETE", "remote.log.delete.on.disable"),
    ] {
        let mut image = run_steps(steps).unwrap();
        assert_eq!(own_configs(&image).join(" "), stored);
        let settings = image.topic_settings(id(1));

        alter(&mut image, stored).unwrap();
        assert_eq!(own_configs(&image), [""; 0]);
        assert_eq!(image.topic_settings(id(1)), settings);
    }
}

#[test]
fn turning_off_changes_neither_the_policy_nor_the_durability() {
    let mut image = run_steps("ON").unwrap();
    alter_brokers(&mut image, "log.cleanup.policy=compact corelog.durability=memory");
    alter(&mut image, "OFF DELETE").unwrap();

    let settings = image.topic_settings(id(1));
    assert!(settings.cleanup.delete && !settings.cleanup.compact);
    assert_eq!(settings.durability, Durability::Disk);
}

#[test]
fn a_request_to_delete_outlasts_its_flag_until_enabling_or_a_recovery() {
    for removal in ["remote.log.delete.on.disable", "remote.log.delete.on.disable=false"] {
        let steps = format!("ON | OFF DELETE | {removal}");
        let mut image = run_steps(&format!("{steps} | cleanup.policy=compact")).unwrap();
        assert!(tiering(&image).requests_deletion());

        let recovered =
            image.single_node_snapshot(ClusterId([6; 16]), voter(0), 0, Vec::new(), |_| None);
        commit(&mut image, &[recovered]);
        assert!(!tiering(&image).requests_deletion());

        for steps in [format!("{steps} | ON"), format!("DELETE | {removal}")] {
            assert!(!tiering(&run_steps(&steps).unwrap()).deletes_on_disable);
        }
    }
}
