use corelog_base::{MirrorRole, MirrorTarget, OffsetNumbering, PartitionIndex};

use super::*;
use crate::config::MAINTENANCE_ENABLE;
use crate::config::schema_validation::{KEY_VALIDATION, VALUE_VALIDATION};
use crate::testing::{apply, cluster, create, id, set, spec, voter};
use crate::{
    ClusterId, ConfigResource, MirrorRequest, ObservedState, REGISTRY_ID_FLOOR, SurvivingReplica,
    plan_configs, plan_delete_topic, plan_force_reconfigure, plan_mirror, plan_policy,
};

fn submit(image: &mut MetadataImage, request: &PolicyRequest) {
    let records = plan_policy(image, request, 0).unwrap();
    let _ = apply(image, &records);
}

/// Returns a cluster whose node 0 runs the registry, and has reserved the ids up to 1,000.
fn cluster_with_registry() -> MetadataImage {
    let mut image = cluster(1);
    let _ = create(&mut image, id(1), &spec(SCHEMAS_TOPIC, 1));
    submit(&mut image, &MetadataImage::registry_start_request(NodeId(0)));
    reserve(&mut image, 1000);
    image
}

fn reserve(image: &mut MetadataImage, reserved: i32) {
    let request =
        image.schema_id_guard_request(SchemaIdGuard { reserved, ..image.schema_id_guard() });
    submit(image, &request);
}

/// Recovers `_schemas` from an empty log, which changes no offset floor.
fn recover(image: &mut MetadataImage) {
    let partition = &image.topic(id(1)).unwrap().partitions()[0];
    let observed =
        ObservedState { leaderless: [partition.group].into(), ..ObservedState::default() };
    let survivor = SurvivingReplica {
        topic: id(1),
        partition: PartitionIndex(0),
        replica: *partition.members().next().unwrap(),
        log_end: Some((Offset(0), OffsetNumbering::Keep)),
    };
    let records = plan_force_reconfigure(image, &observed, &survivor).unwrap();
    let _ = apply(image, &records);
}

/// Returns the generation, the floor, and whether new ids are refused.
fn guard_of(image: &MetadataImage) -> (u32, i32, bool) {
    let guard = image.schema_id_guard();
    (guard.generation, guard.floor, guard.needs_floor)
}

fn name_floor(image: &mut MetadataImage, floor: &str, replace: bool) {
    let changes = [set(REGISTRY_ID_FLOOR, floor)];
    let records = plan_configs(image, &ConfigResource::Brokers, &changes, replace).unwrap();
    let _ = apply(image, &records);
}

#[test]
fn each_recovery_skips_the_reserved_ids() {
    let mut image = cluster_with_registry();
    recover(&mut image);
    assert_eq!(guard_of(&image), (1, 1000, false));

    reserve(&mut image, 2000);
    recover(&mut image);
    assert_eq!(guard_of(&image), (2, 2000, false));

    submit(&mut image, &MetadataImage::registry_end_request(NodeId(0)));
    recover(&mut image);
    assert_eq!(guard_of(&image), (3, 2000, true));
}

#[test]
fn only_a_floor_that_is_named_after_a_loss_counts() {
    let mut image = cluster_with_registry();
    name_floor(&mut image, "5000", false);

    let alone = image.single_node_snapshot(ClusterId([6; 16]), voter(0), 1, Vec::new(), |_| None);
    let _ = image.apply(&alone);
    assert_eq!(guard_of(&image), (2, 5000, true));

    name_floor(&mut image, "5000", true);
    assert_eq!(guard_of(&image), (2, 5000, true));
    name_floor(&mut image, "5000", false);
    assert_eq!(guard_of(&image), (3, 5000, false));
    name_floor(&mut image, "7", false);
    assert_eq!(guard_of(&image), (4, 5000, false));
}

#[test]
fn a_failover_refuses_new_ids_and_a_planned_switch_does_not() {
    let failover = [MirrorRole::Fenced, MirrorRole::Mirror, MirrorRole::Writable];
    let unfencing = [MirrorRole::Fenced, MirrorRole::Writable];
    for (roles, note, needs_floor) in [
        (&failover[..], "{}", true),
        (&unfencing, "{}", true),
        (&failover, r#"{"is_drained":true}"#, false),
    ] {
        let mut image = cluster_with_registry();
        for (revision, &role) in (0..).zip(roles) {
            let target = MirrorTarget {
                revision,
                role,
                generation: 0,
                source: id(9),
                reverse: false,
                note: note.into(),
            };
            let request = MirrorRequest::Set(id(1), target);
            let records = plan_mirror(&image, &ObservedState::default(), &request, id(2)).unwrap();
            let _ = apply(&mut image, &records);
        }
        assert_eq!(image.schema_id_guard().needs_floor, needs_floor);
    }
}

#[test]
fn the_topic_can_be_deleted_only_while_the_registry_is_off() {
    let mut image = cluster_with_registry();
    assert_eq!(plan_delete_topic(&image, id(1)).unwrap_err().kind, ErrorKind::PolicyViolation);

    submit(&mut image, &MetadataImage::registry_end_request(NodeId(0)));
    let records = plan_delete_topic(&image, id(1)).unwrap();
    let _ = apply(&mut image, &records);
    assert_eq!(guard_of(&image), (1, 1000, true));
}

#[test]
fn the_stored_form_is_fixed() {
    let guard = SchemaIdGuard {
        generation: 1,
        floor: 2,
        reserved: 3,
        needs_floor: true,
        log: ([4; 16], 5),
    };
    let numbers = [1, 0, 0, 0, 2, 0, 0, 0, 3, 0, 0, 0, 1];
    let stored = [&numbers[..], &[4; 16], &[5, 0, 0, 0, 0, 0, 0, 0]].concat();

    assert_eq!(guard.encode(), stored);
    assert_eq!(SchemaIdGuard::decode(&stored), Some(guard));
    assert_eq!(SchemaIdGuard::decode(&stored[..36]), None);
}

#[test]
fn another_log_continues_above_the_reserved_ids() {
    let (topic, other) = (TopicId([1; 16]), TopicId([2; 16]));
    let first = SchemaIdGuard::default().for_log(topic, Offset(0));
    let guard = SchemaIdGuard { reserved: 1000, ..first };

    assert_eq!(guard.for_log(topic, Offset(0)).floor, 0);
    assert_eq!(guard.for_log(topic, Offset(7)).floor, 1000);
    assert_eq!(guard.for_log(other, Offset(0)).floor, 1000);
}

/// 2027-01-01T00:00:00Z, and the id that it yields.
const NOW: TimestampMs = TimestampMs(1_798_761_600_000);
const ID_OF_NOW: i32 = 55_231_200;

#[test]
fn a_skip_follows_the_clock_and_adds_a_random_step() {
    let guard = SchemaIdGuard::default();
    assert_eq!(guard.skip_ids(3, NOW, 7), ID_OF_NOW + 7);
    assert_eq!(guard.skip_ids(3, TimestampMs(i64::MIN), 7), 10);
    assert_eq!(guard.skip_ids(ID_OF_NOW + 100, NOW, 1_000_000), ID_OF_NOW + 1_000_100);

    let with_floor = SchemaIdGuard { floor: 900_000_000, ..guard };
    assert_eq!(with_floor.skip_ids(3, NOW, 7), 900_000_007);
}

#[test]
fn a_wrong_clock_takes_bounded_steps_and_a_quarter_of_the_ids_at_most() {
    let skip = |highest| SchemaIdGuard::default().skip_ids(highest, TimestampMs(i64::MAX), 0);
    assert_eq!(skip(0), 1 << 26);
    assert_eq!((0..100).fold(0, |highest, _| skip(highest)), 1 << 29);
}

#[test]
fn skips_leave_ids_for_new_schemas() {
    let guard = SchemaIdGuard::default();
    let mut random = corelog_base::Random::new(1);
    let mut skip = |highest, count| {
        (0..count).fold(highest, |highest, _| guard.skip_ids(highest, NOW, random.next_u64()))
    };

    // One start per day for ten years.
    assert!(skip(0, 3650) < 1_400_000_000);
    assert!(skip(0, 100_000) <= i32::MAX - 2048);
    assert_eq!(guard.id_after(skip(i32::MAX - 1, 1)), Some(i32::MAX));
    assert_eq!(guard.id_after(skip(i32::MAX, 1)), None);
}

#[test]
fn settings_that_the_previous_release_would_not_enforce_wait_for_the_upgrade() {
    let topic = ConfigResource::Topic(SCHEMAS_TOPIC.into());
    for (resource, change) in [
        (&topic, set(VALUE_VALIDATION, "true")),
        (&topic, set(KEY_VALIDATION, "false")),
        (&ConfigResource::Brokers, set(REGISTRY_VERSION_ACL, "alter")),
        (&ConfigResource::Broker(NodeId(0)), set(MAINTENANCE_ENABLE, "true")),
    ] {
        let (mut image, changes) = (cluster_with_registry(), [change]);
        assert!(plan_configs(&image, resource, &changes, false).is_ok());

        let level = crate::FEATURE_LEVEL_MIN;
        let _ = image.apply(&MetadataRecord::Feature { name: crate::LEVEL_FEATURE.into(), level });
        let refusal = plan_configs(&image, resource, &changes, false).unwrap_err();
        assert!(refusal.to_string().contains("finalize"), "{refusal}");
    }
}
