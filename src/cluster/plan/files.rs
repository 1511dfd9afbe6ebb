//! Derives the cluster-wide settings from the members' configuration files.
//!
//! Each node reports the values that its file has for these settings. The effect depends on the
//! report:
//!
//! - The last missing report of a new or upgraded cluster records the settings. Where the files
//!   differ, the value that retains more data wins.
//! - After that, the first report of a data directory changes no setting. Its node has joined, or
//!   has replaced a lost directory.
//! - A changed report proposes the edited values. Each takes effect once no member's file has
//!   another value.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::{CollectTree, NodeId};

use crate::Image;
use crate::config::Configs;
use crate::config::{Layers, SHARED, Shared};
use crate::record::{ConfigScope, ConfigsChanged, LEVEL_OF_SAFETY_RULES, NodeFile, Record};

/// A started node's report of the cluster-wide settings in its configuration file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FileReport/*>ConfigFileReport*/ {
    pub node: NodeId,
    /// The incarnation of the data directory that the node runs on.
    pub incarnation: u64,
    /// The cluster-wide settings in the file, by name. See [`Local::shared`](crate::Local::shared).
    pub values: BTreeMap<String, String>,
}

/// The latest reported configuration file of each node.
type Files/*>ReportedFiles*/ = BTreeMap<NodeId, NodeFile>;

/// Returns the records that store a node's report, and any change of the cluster-wide settings that
/// follows from it.
///
/// There are none if the report is unchanged, the feature level is too low, or the data directory
/// is not the registered one.
pub fn plan_file/*>plan_config_file_report*/(image: &Image, report: &FileReport) -> Vec<Record> {
    let registered = image.node(report.node).map(|node| node.incarnation);
    if image.level() < LEVEL_OF_SAFETY_RULES || registered != Some(report.incarnation) {
        return Vec::new();
    }
    let previous = image.file(report.node);
    let previous = previous.filter(|previous| previous.incarnation == report.incarnation);
    let mut files: Files = image
        .files()
        .map(|file| (file.node, file.clone()))
        .collect_tree();
    let file = NodeFile {
        node: report.node,
        incarnation: report.incarnation,
        values: report.values.clone(),
        proposes: previous.map_or_else(BTreeSet::new, |previous| previous.proposes.clone()),
    };
    files.insert(report.node, file);
    let settings = match (image.cluster_settings(), previous) {
        (None, _) => first_settings(image, &files),
        (Some(recorded), Some(previous)) => edit(image, recorded, previous, &mut files),
        (Some(_), None) => Vec::new(),
    };
    let changed = files.into_values();
    let changed = changed.filter(|file| image.file(file.node) != Some(file));
    changed.map(Record::NodeFile).chain(settings).collect()
}

/// Returns the records that must precede the registration of `node` as the cluster's second node.
///
/// Per-broker values of cluster-wide settings apply only in a single-node cluster, so they become
/// defaults for all brokers.
pub(super) fn plan_growth/*>plan_configs_for_second_node*/(image: &Image, node: NodeId) -> Vec<Record> {
    match image.cluster_settings() {
        Some(recorded) if image.is_single() && image.node(node).is_none() => {
            for_all_brokers(image, recorded, |_| recorded)
        }
        _ => Vec::new(),
    }
}

/// Returns the records that set the cluster-wide settings for the first time, or none until all
/// nodes have reported.
fn first_settings/*>plan_initial_settings*/(image: &Image, files: &Files) -> Vec<Record> {
    if image.nodes().any(|node| !files.contains_key(&node.id)) {
        return Vec::new();
    }
    let mut recorded = Configs::new();
    for setting in SHARED {
        let value = |file: &NodeFile| setting.value(&image.file_layers(&file.values));
        let safest = setting.keeping_most(files.values().map(value));
        let safest = safest.expect("one node has just reported");
        // Prefer a file that sets the value explicitly, so that the value stays if its default
        // changes.
        let with_safest = files.values().filter(|file| value(file) == safest);
        let entries = with_safest.map(|file| setting.part(&file.values)).max();
        recorded.extend(entries.unwrap_or_else(|| [(setting.name.to_owned(), safest)].into()));
    }
    let mut records = if image.is_single() {
        Vec::new()
    } else {
        for_all_brokers(image, &recorded, |node| &files[&node].values)
    };
    records.push(Record::ClusterSettings(recorded));
    records
}

/// Turns per-broker values of cluster-wide settings into a default for all brokers, choosing the
/// value that retains the most data.
fn for_all_brokers/*>promote_broker_configs*/<'a>(
    image: &'a Image,
    recorded: &'a Configs,
    file_of: impl Fn(NodeId) -> &'a Configs,
) -> Vec<Record> {
    let layers = |file| Layers {
        brokers: Some(image.brokers_configs()),
        ..image.file_layers(file)
    };
    let mut changes = BTreeMap::new();
    for setting in SHARED {
        let per_broker = |node| image.broker_configs(node).and_then(|set| setting.named(set));
        let effective = |node| per_broker(node).unwrap_or_else(|| setting.value(&layers(file_of(node))));
        let safest = setting.keeping_most(image.nodes().map(|node| effective(node.id)));
        let is_set = image.nodes().any(|node| per_broker(node.id).is_some());
        if is_set && safest != Some(setting.value(&layers(recorded))) {
            changes.insert(setting.name.to_owned(), safest);
        }
    }
    if changes.is_empty() {
        return Vec::new();
    }
    let scope = ConfigScope::Brokers;
    vec![Record::ConfigsChanged(ConfigsChanged { scope, changes })]
}

/// Turns the edits since a member's `previous` report into proposals, and adopts those that no file
/// contradicts.
///
/// `files` already has the new report. Its proposals are updated in place.
fn edit/*>plan_edited_settings*/(image: &Image, recorded: &Configs, previous: &NodeFile, files: &mut Files) -> Vec<Record> {
    let mut next = recorded.clone();
    let mut members = image.voters().iter().chain(image.learners());
    let have_all_reported = members.all(|member| files.contains_key(&member.node));
    for setting in SHARED {
        let file = files.get_mut(&previous.node).expect("the node has just reported");
        let is_edited = setting.part(&file.values) != setting.part(&previous.values);
        // Removing an overruled value only silences its warning. It doesn't propose the default.
        let was_in_effect = setting.named(&previous.values) == setting.named(recorded);
        if is_edited && (was_in_effect || setting.named(&file.values).is_some()) {
            file.proposes.insert(setting.name.to_owned());
        }
        if !is_edited && !file.proposes.contains(setting.name) {
            continue;
        }
        // A member that has not reported may have the current value in its file. Until all have
        // reported, adopt only values that retain at least as much.
        let retains_as_much = |entries: &Configs| {
            let [old, new] = [recorded, entries].map(|file| setting.value(&image.file_layers(file)));
            setting.keeping_most([old, new.clone()].into_iter()) == Some(new)
        };
        if let Some(entries) =
            agreed(setting, files).filter(|entries| have_all_reported || retains_as_much(entries))
        {
            next.retain(|name, _| !setting.has(name));
            next.extend(entries);
            for file in files.values_mut() {
                file.proposes.remove(setting.name);
            }
        }
    }
    let is_new = next != *recorded;
    Vec::from_iter(is_new.then_some(Record::ClusterSettings(next)))
}

/// Returns the entries of a file that proposes `setting`, if no file has another value for it.
fn agreed/*>uncontested_proposal*/(setting: &Shared, files: &Files) -> Option<Configs> {
    let is_agreed = |proposer: &&NodeFile| {
        let proposed = setting.named(&proposer.values);
        let mut values = files.values().filter_map(|file| setting.named(&file.values));
        proposer.proposes.contains(setting.name) && values.all(|value| Some(value) == proposed)
    };
    let proposer = files.values().find(is_agreed)?;
    Some(setting.part(&proposer.values))
}

#[cfg(test)]
#[path = "files_test.rs"]
mod tests;
