use corelog_base::MirrorTarget;

use super::*;
use crate::testing::{apply, cluster, id, set, spec};
use crate::{
    MirrorRequest, ObservedState, decode, encode, plan_configs, plan_delete_topic, plan_mirror,
};

const KEY: &str = "retention.ms";

fn target(revision: u32, role: MirrorRole) -> MirrorTarget {
    MirrorTarget { revision, role, generation: 0, source: id(9), reverse: false, note: "".into() }
}

/// Applies the records as they are read from disk, and checks that a snapshot keeps the result.
fn commit(
    image: &mut MetadataImage,
    records: Result<Vec<MetadataRecord>, Error>,
) -> Result<(), ErrorKind> {
    let records = records.map_err(|error| error.kind)?;
    let _ = apply(image, &decode(&encode(&records)).unwrap());

    let mut restored = MetadataImage::default();
    let _ = apply(&mut restored, &decode(&encode(&[image.snapshot()])).unwrap());
    assert_eq!(restored.topic_named("t"), image.topic_named("t"));
    assert_eq!(restored.pair_patterns(), image.pair_patterns());
    assert_eq!(restored.mirror_exclusions(), image.mirror_exclusions());
    Ok(())
}

fn submit(image: &mut MetadataImage, request: MirrorRequest) -> Result<(), ErrorKind> {
    let records = plan_mirror(image, &ObservedState::default(), &request, id(1));
    commit(image, records)
}

fn create_mirror(image: &mut MetadataImage) {
    submit(image, MirrorRequest::Create(spec("t", 1), target(0, MirrorRole::Mirror))).unwrap();
}

fn follow(image: &mut MetadataImage, value: &str) -> Result<(), ErrorKind> {
    follow_key(image, KEY, value)
}

fn follow_key(image: &mut MetadataImage, key: &str, value: &str) -> Result<(), ErrorKind> {
    let update = MirrorSettingsUpdate {
        topic: "t".into(),
        source: id(9),
        revision: 1,
        values: [(key.into(), value.into())].into(),
        source_settings: [(key.into(), followed_setting(value))].into(),
        replaces_overrides: false,
    };
    submit(image, MirrorRequest::Pair(PairChange::FollowSettings(update)))
}

fn alter(image: &mut MetadataImage, change: ConfigChange) {
    let records = plan_configs(image, &ConfigResource::Topic("t".into()), &[change], false);
    commit(image, records).unwrap();
}

fn retention(image: &MetadataImage) -> (&str, bool) {
    let topic = image.topic(id(1)).unwrap();
    (&topic.configs()[KEY], topic.has_shortened_retention())
}

#[test]
fn an_own_retention_lasts_until_it_is_deleted_or_the_mirror_is_promoted() {
    let mut image = cluster(1);
    create_mirror(&mut image);
    follow(&mut image, "50").unwrap();
    assert_eq!(retention(&image), ("50", false));
    alter(&mut image, set(KEY, "60"));
    assert_eq!(retention(&image), ("60", false));
    follow(&mut image, "-1").unwrap();
    assert_eq!(retention(&image), ("60", true));

    alter(&mut image, ConfigChange { operation: ConfigOperation::Delete, ..set(KEY, "") });
    follow(&mut image, "70").unwrap();
    assert_eq!(retention(&image), ("70", false));

    alter(&mut image, set(KEY, "10"));
    submit(&mut image, MirrorRequest::Set(id(1), target(1, MirrorRole::Writable))).unwrap();
    assert_eq!(follow(&mut image, "1"), Err(ErrorKind::Conflict));
    assert_eq!(retention(&image), ("70", false));
}

#[test]
fn a_deletion_is_recorded_until_the_topic_is_mirrored_again() {
    let mut image = cluster(1);
    create_mirror(&mut image);
    follow(&mut image, "1").unwrap();

    let records = plan_delete_topic(&image, id(1));
    commit(&mut image, records).unwrap();
    assert_eq!(image.mirror_exclusions().get("t"), Some(&MirrorExclusion::MirrorDeleted(id(9))));

    create_mirror(&mut image);
    assert!(image.mirror_exclusions().is_empty());
}

#[test]
fn findings_are_bounded_and_end_with_a_mirror() {
    let report = |message_bytes| {
        let pattern = PairPattern { source_cluster: "other".into(), pattern: "*".into() };
        let finding = UnmirroredTopic {
            topic: "t".into(),
            message: "m".repeat(message_bytes),
            remedy: "remedy".into(),
        };
        MirrorRequest::Pair(PairChange::SetPattern(pattern, vec![finding]))
    };

    let mut image = cluster(1);
    assert_eq!(submit(&mut image, report(PAIR_PATTERNS_BYTES_MAX)), Err(ErrorKind::InvalidRequest));

    submit(&mut image, report(1)).unwrap();
    assert_eq!(image.unmirrored_topics().count(), 1);

    create_mirror(&mut image);
    assert_eq!(image.unmirrored_topics().count(), 0);
}

#[test]
fn only_the_source_turns_on_the_compaction_of_a_mirror() {
    let mut image = cluster(1);
    create_mirror(&mut image);
    follow(&mut image, "50").unwrap();
    let topic = ConfigResource::Topic("t".into());
    let planned = plan_configs(&image, &topic, &[set("cleanup.policy", "compact")], false);
    assert_eq!(commit(&mut image, planned), Err(ErrorKind::InvalidConfig));
    assert_eq!(follow_key(&mut image, "cleanup.policy", "compact"), Ok(()));
}
