use std::sync::Arc;
use std::time::Duration;

use super::*;
use crate::testing::{apply, cluster, forming_cluster, id, node, set};
use crate::{
    AdmittedNode, ConfigResource, Durability, NodeRegistration, StaticBrokerConfig, plan_configs,
    plan_register_node,
};

const MS: &str = "log.retention.ms";
const HOURS: &str = "log.retention.hours";
const WEEK: Option<u64> = Some(7 * 86_400_000);

type ConfigFile<'a> = &'a [(&'a str, &'a str)];

fn local(node: i32, file: ConfigFile<'_>) -> StaticBrokerConfig {
    let mut local = StaticBrokerConfig::new(NodeId(node));
    for (name, value) in file {
        local.set(name, value).unwrap();
    }
    local
}

/// Applies the report of a node that starts with this file.
fn start(image: &mut MetadataImage, node: i32, file: ConfigFile<'_>) {
    let report = ConfigFileReport {
        node: NodeId(node),
        incarnation: image.node(NodeId(node)).unwrap().incarnation,
        values: local(node, file).cluster_wide_values(),
    };
    let records = plan_config_file_report(image, &report);
    let _ = apply(image, &records);

    assert_eq!(plan_config_file_report(image, &report), [], "a report may be repeated");
}

fn formed(files: &[ConfigFile<'_>]) -> MetadataImage {
    let mut image = cluster(i32::try_from(files.len()).unwrap());
    for (node, file) in (0..).zip(files) {
        assert_eq!(image.cluster_settings(), None);
        start(&mut image, node, file);
    }
    image
}

fn join(image: &mut MetadataImage, id: i32, file: ConfigFile<'_>) {
    let admitted = AdmittedNode { node: NodeId(id), name: format!("b{id}:9292"), incarnation: 0 };
    let learners = vec![crate::testing::voter(id)];
    let _ =
        apply(image, &[MetadataRecord::NodeAdmitted(admitted), MetadataRecord::Learners(learners)]);

    let records = plan_register_node(image, &node(id)).unwrap();
    let _ = apply(image, &records);
    start(image, id, file);
}

/// Returns the image as a node with this file has it.
fn seen_by(image: &MetadataImage, node: i32, file: ConfigFile<'_>) -> MetadataImage {
    let mut seen = MetadataImage::new(Arc::new(local(node, file)));
    let bytes = crate::encode(&[image.snapshot()]);
    let _ = apply(&mut seen, &crate::decode(&bytes).unwrap());
    seen
}

/// Returns the retention in ms, and checks that a node's own file doesn't affect it.
fn retention(image: &MetadataImage) -> Option<u64> {
    let age = image.topic_settings(id(1)).retention_age;
    let elsewhere = seen_by(image, 0, &[(MS, "5")]).topic_settings(id(1));
    assert_eq!(elsewhere.retention_age, age);
    age.as_ref().map(Duration::as_millis).map(|ms| u64::try_from(ms).unwrap())
}

fn set_for_broker(image: &mut MetadataImage, node: i32, value: &str) {
    let broker = ConfigResource::Broker(NodeId(node));
    let records = plan_configs(image, &broker, &[set(MS, value)], false).unwrap();
    let _ = apply(image, &records);
}

#[test]
fn where_the_first_files_differ_the_value_that_keeps_more_is_recorded() {
    assert_eq!(retention(&formed(&[&[(MS, "9")], &[(HOURS, "-1")], &[]])), None);
    assert_eq!(retention(&formed(&[&[(MS, "9")], &[]])), WEEK);
    assert_eq!(retention(&formed(&[&[(MS, "9")], &[(HOURS, "1")]])), Some(3_600_000));

    let image = formed(&[
        &[("corelog.durability", "memory"), ("log.cleanup.policy", "compact")],
        &[("corelog.durability", "written"), ("min.insync.replicas", "2")],
    ]);
    let settings = image.topic_settings(id(1));
    assert_eq!((settings.durability, settings.min_insync_replicas), (Durability::Written, 2));
    assert!(!settings.cleanup.compact && !settings.cleanup.delete);
}

#[test]
fn a_node_that_joins_or_is_replaced_or_removed_changes_nothing() {
    let mut image = formed(&[&[(MS, "-1")]]);
    join(&mut image, 1, &[]);
    join(&mut image, 2, &[(MS, "9")]);
    assert_eq!(retention(&image), None);
    assert_eq!(seen_by(&image, 0, &[(MS, "-1")]).overridden_setting_warnings(), [""; 0]);
    let warnings = seen_by(&image, 1, &[]).overridden_setting_warnings();
    assert!(warnings[0].contains("log.retention.ms=604800000"), "{warnings:?}");

    let replaced = NodeRegistration { incarnation: 77, ..node(0) };
    let _ = image.apply(&MetadataRecord::Node(replaced));
    start(&mut image, 0, &[(MS, "9")]);
    let _ = image.apply(&MetadataRecord::NodeRemoved(NodeId(0)));
    start(&mut image, 2, &[(MS, "9")]);
    assert_eq!(retention(&image), None);

    // Removing the overruled value from the file changes nothing either.
    start(&mut image, 2, &[]);
    assert_eq!(retention(&image), None);
}

#[test]
fn an_edit_holds_once_no_file_names_another_value() {
    let old: ConfigFile<'_> = &[(HOURS, "1")];
    let mut image = formed(&[old, old, old]);
    assert!(!seen_by(&image, 0, &[(MS, "60000")]).is_local_file_recorded());

    start(&mut image, 0, &[(MS, "60000")]);
    assert!(seen_by(&image, 0, &[(MS, "60000")]).is_local_file_recorded());
    start(&mut image, 1, &[("log.retention.minutes", "1")]);
    assert_eq!(retention(&image), Some(3_600_000));

    start(&mut image, 2, &[]);
    assert_eq!(retention(&image), Some(60_000));

    // A removed key proposes the default.
    start(&mut image, 0, &[]);
    assert_eq!(retention(&image), Some(60_000));
    start(&mut image, 1, &[]);
    assert_eq!(retention(&image), WEEK);
}

#[test]
fn an_edit_that_a_removed_node_stood_against_holds_at_the_next_start() {
    let old: ConfigFile<'_> = &[(MS, "-1")];
    let mut image = formed(&[old, old]);
    start(&mut image, 0, &[(MS, "9")]);
    let _ = image.apply(&MetadataRecord::NodeRemoved(NodeId(1)));
    assert_eq!(retention(&image), None);
    start(&mut image, 0, &[(MS, "9")]);
    assert_eq!(retention(&image), Some(9));
}

#[test]
fn a_single_node_obeys_its_edits_and_its_own_values_also_after_it_has_grown() {
    let mut image = formed(&[&[(MS, "9")]]);
    start(&mut image, 0, &[]);
    assert_eq!(retention(&image), WEEK);

    set_for_broker(&mut image, 0, "-1");
    assert_eq!(retention(&image), None);

    join(&mut image, 1, &[]);
    assert_eq!(seen_by(&image, 1, &[]).topic_settings(id(1)).retention_age, None);

    set_for_broker(&mut image, 0, "9");
    assert_eq!(retention(&image), None);
    assert!(image.overridden_setting_warnings()[0].contains("for this broker alone"));
}

#[test]
fn an_upgrade_keeps_what_a_value_for_one_broker_has_kept() {
    let mut image = cluster(2);
    set_for_broker(&mut image, 1, "-1");
    start(&mut image, 0, &[]);
    start(&mut image, 1, &[]);
    assert_eq!(retention(&image), None);
}

#[test]
fn while_a_member_has_not_reported_only_equal_files_permit_deleting() {
    let mut image = cluster(3);
    start(&mut image, 0, &[(MS, "9")]);
    assert!(seen_by(&image, 0, &[(MS, "9")]).are_settings_safe_for_deletion());

    start(&mut image, 1, &[(MS, "-1")]);
    let seen = seen_by(&image, 0, &[(MS, "9")]);
    assert!(!seen.are_settings_safe_for_deletion());
    assert!(seen.overridden_setting_warnings()[0].ends_with("removed: 2"));

    let _ = image.apply(&MetadataRecord::NodeRemoved(NodeId(2)));
    start(&mut image, 0, &[(MS, "9")]);
    assert!(seen_by(&image, 0, &[(MS, "9")]).are_settings_safe_for_deletion());
    assert_eq!(retention(&image), None);
}

#[test]
fn nothing_is_recorded_while_the_cluster_is_forming() {
    let mut image = forming_cluster();

    start(&mut image, 0, &[(MS, "9")]);
    assert_eq!((image.cluster_settings(), image.config_files().count()), (None, 0));
    assert!(image.is_local_file_recorded());
}

#[test]
fn while_a_member_has_not_reported_only_an_edit_that_keeps_more_holds() {
    let mut image = formed(&[&[(MS, "50")]]);
    let _ = image.apply(&MetadataRecord::Learners(vec![crate::testing::voter(1)]));

    start(&mut image, 0, &[(MS, "90")]);
    assert_eq!(retention(&image), Some(90));

    start(&mut image, 0, &[(MS, "9")]);
    assert_eq!(retention(&image), Some(90));

    join(&mut image, 1, &[]);
    start(&mut image, 0, &[(MS, "9")]);
    assert_eq!(retention(&image), Some(9));
}
