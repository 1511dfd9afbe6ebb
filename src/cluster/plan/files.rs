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

use crate::MetadataImage;
use crate::config::Configs;
use crate::config::{CLUSTER_WIDE_SETTINGS, ClusterWideSetting, ConfigLayers};
use crate::record::{ConfigScope, ConfigsChanged, MetadataRecord, NodeConfigFile};

/// A started node's report of the cluster-wide settings in its configuration file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConfigFileReport {
    pub node: NodeId,
    /// The incarnation of the data directory that the node runs on.
    pub incarnation: u64,
    /// The cluster-wide settings in the file, by name. See
    /// [`StaticBrokerConfig::cluster_wide_values`](crate::StaticBrokerConfig::cluster_wide_values).
    pub values: BTreeMap<String, String>,
}

/// The latest reported configuration file of each node.
type ReportedFiles = BTreeMap<NodeId, NodeConfigFile>;

/// Returns the records that store a node's report, and any change of the cluster-wide settings that
/// follows from it.
///
/// There are none if the report is unchanged, the cluster is forming, or the data directory
/// is not the registered one.
pub fn plan_config_file_report(
    image: &MetadataImage,
    report: &ConfigFileReport,
) -> Vec<MetadataRecord> {
    let registered = image.node(report.node).map(|node| node.incarnation);
    if image.is_forming() || registered != Some(report.incarnation) {
        return Vec::new();
    }

    let previous = image.config_file(report.node);
    let previous = previous.filter(|previous| previous.incarnation == report.incarnation);
    let mut files: ReportedFiles =
        image.config_files().map(|file| (file.node, file.clone())).collect_tree();
    let file = NodeConfigFile {
        node: report.node,
        incarnation: report.incarnation,
        values: report.values.clone(),
        pending_edits: previous
            .map_or_else(BTreeSet::new, |previous| previous.pending_edits.clone()),
    };
    files.insert(report.node, file);

    let settings = match (image.cluster_settings(), previous) {
        (None, _) => plan_initial_settings(image, &files),
        (Some(recorded), Some(previous)) => {
            plan_edited_settings(image, recorded, previous, &mut files)
        }
        (Some(_), None) => Vec::new(),
    };

    let changed = files.into_values().filter(|file| image.config_file(file.node) != Some(file));
    changed.map(MetadataRecord::NodeConfigFile).chain(settings).collect()
}

/// Returns the records that must precede the registration of `node` as the cluster's second node.
///
/// Per-broker values of cluster-wide settings apply only in a single-node cluster, so they become
/// defaults for all brokers.
pub(super) fn plan_configs_for_second_node(
    image: &MetadataImage,
    node: NodeId,
) -> Vec<MetadataRecord> {
    match image.cluster_settings() {
        Some(recorded) if image.has_always_been_single_node() && image.node(node).is_none() => {
            promote_broker_configs(image, recorded, |_| recorded)
        }
        _ => Vec::new(),
    }
}

/// Returns the records that set the cluster-wide settings for the first time, or none until all
/// nodes have reported.
fn plan_initial_settings(image: &MetadataImage, files: &ReportedFiles) -> Vec<MetadataRecord> {
    if image.nodes().any(|node| !files.contains_key(&node.id)) {
        return Vec::new();
    }

    let mut recorded = Configs::new();
    for setting in CLUSTER_WIDE_SETTINGS {
        let value =
            |file: &NodeConfigFile| setting.effective_value(&image.file_layers(&file.values));
        let safest = setting.safest_value(files.values().map(value));
        let safest = safest.expect("one node has just reported");

        // Prefer a file that sets the value explicitly, so that the value stays if its default
        // changes.
        let with_safest = files.values().filter(|file| value(file) == safest);
        let entries = with_safest.map(|file| setting.entries_in(&file.values)).max();
        recorded.extend(entries.unwrap_or_else(|| [(setting.name.to_owned(), safest)].into()));
    }

    let mut records = if image.has_always_been_single_node() {
        Vec::new()
    } else {
        promote_broker_configs(image, &recorded, |node| &files[&node].values)
    };
    records.push(MetadataRecord::ClusterSettings(recorded));
    records
}

/// Turns per-broker values of cluster-wide settings into a default for all brokers, choosing the
/// value that retains the most data.
fn promote_broker_configs<'a>(
    image: &'a MetadataImage,
    recorded: &'a Configs,
    file_of: impl Fn(NodeId) -> &'a Configs,
) -> Vec<MetadataRecord> {
    let layers = |file| ConfigLayers {
        broker_defaults: Some(image.broker_defaults()),
        ..image.file_layers(file)
    };

    let mut changes = BTreeMap::new();
    for setting in CLUSTER_WIDE_SETTINGS {
        let per_broker = |node| image.broker_configs(node).and_then(|set| setting.value_in(set));
        let effective = |node| {
            per_broker(node).unwrap_or_else(|| setting.effective_value(&layers(file_of(node))))
        };

        let safest = setting.safest_value(image.nodes().map(|node| effective(node.id)));
        let is_set = image.nodes().any(|node| per_broker(node.id).is_some());
        if is_set && safest != Some(setting.effective_value(&layers(recorded))) {
            changes.insert(setting.name.to_owned(), safest);
        }
    }

    if changes.is_empty() {
        return Vec::new();
    }

    let scope = ConfigScope::AllBrokers;
    vec![MetadataRecord::ConfigsChanged(ConfigsChanged { scope, changes })]
}

/// Turns the edits since a member's `previous` report into proposals, and adopts those that no file
/// contradicts.
///
/// `files` already has the new report. Its proposals are updated in place.
fn plan_edited_settings(
    image: &MetadataImage,
    recorded: &Configs,
    previous: &NodeConfigFile,
    files: &mut ReportedFiles,
) -> Vec<MetadataRecord> {
    let mut next = recorded.clone();
    let mut members = image.voters().iter().chain(image.learners());
    let have_all_reported = members.all(|member| files.contains_key(&member.node));

    for setting in CLUSTER_WIDE_SETTINGS {
        let file = files.get_mut(&previous.node).expect("the node has just reported");
        let is_edited = setting.entries_in(&file.values) != setting.entries_in(&previous.values);
        // Removing an overruled value only silences its warning. It doesn't propose the default.
        let was_in_effect = setting.value_in(&previous.values) == setting.value_in(recorded);
        if is_edited && (was_in_effect || setting.value_in(&file.values).is_some()) {
            file.pending_edits.insert(setting.name.to_owned());
        }
        if !is_edited && !file.pending_edits.contains(setting.name) {
            continue;
        }

        // A member that has not reported may have the current value in its file. Until all have
        // reported, adopt only values that retain at least as much.
        let retains_as_much = |entries: &Configs| {
            let [old, new] = [recorded, entries]
                .map(|values| setting.effective_value(&image.file_layers(values)));
            setting.safest_value([old, new.clone()].into_iter()) == Some(new)
        };
        if let Some(entries) = uncontested_proposal(setting, files)
            .filter(|entries| have_all_reported || retains_as_much(entries))
        {
            next.retain(|name, _| !setting.has_name(name));
            next.extend(entries);
            for file in files.values_mut() {
                file.pending_edits.remove(setting.name);
            }
        }
    }

    let is_new = next != *recorded;
    Vec::from_iter(is_new.then_some(MetadataRecord::ClusterSettings(next)))
}

/// Returns the entries of a file that proposes `setting`, if no file has another value for it.
fn uncontested_proposal(setting: &ClusterWideSetting, files: &ReportedFiles) -> Option<Configs> {
    let is_agreed = |proposer: &&NodeConfigFile| {
        let proposed = setting.value_in(&proposer.values);
        let mut values = files.values().filter_map(|file| setting.value_in(&file.values));
        proposer.pending_edits.contains(setting.name) && values.all(|value| Some(value) == proposed)
    };

    let proposer = files.values().find(is_agreed)?;
    Some(setting.entries_in(&proposer.values))
}

#[cfg(test)]
#[path = "files_test.rs"]
mod tests;
