//! How the members' files become the cluster's settings.
//!
//! Each node reports what its file says about the settings that belong to the cluster.
//!
//! | report | what follows |
//! |---|---|
//! | the last one that a new or upgraded cluster lacks | where files differ, the value that keeps more is recorded |
//! | the first one of a data directory, later on | nothing: it joins, or replaces a lost one |
//! | another one than before | it proposes the edited values. Each holds once no member's file names another one |

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::{CollectTree, NodeId};

use crate::Image;
use crate::config::Configs;
use crate::config::{Layers, SHARED, Shared};
use crate::record::{ConfigScope, ConfigsChanged, LEVEL_OF_SAFETY_RULES, NodeFile, Record};

/// What the file of a node that has started says about the settings that belong to the cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FileReport {
    pub node: NodeId,
    /// Of the data directory that the node runs on.
    pub incarnation: u64,
    /// See [`Local::shared`](crate::Local::shared).
    pub values: BTreeMap<String, String>,
}

type Files = BTreeMap<NodeId, NodeFile>;

/// The records that follow from a report. None if it says nothing new, if the cluster's level has no such records, or if
/// this data directory is not the one that the node has registered.
pub fn plan_file(image: &Image, report: &FileReport) -> Vec<Record> {
    let registered = image.node(report.node).map(|node| node.incarnation);
    if image.level() < LEVEL_OF_SAFETY_RULES || registered != Some(report.incarnation) {
        return Vec::new();
    }
    let before = image.file(report.node);
    let before = before.filter(|before| before.incarnation == report.incarnation);
    let mut files: Files = image
        .files()
        .map(|file| (file.node, file.clone()))
        .collect_tree();
    let file = NodeFile {
        node: report.node,
        incarnation: report.incarnation,
        values: report.values.clone(),
        proposes: before.map_or_else(BTreeSet::new, |before| before.proposes.clone()),
    };
    files.insert(report.node, file);
    let settings = match (image.cluster_settings(), before) {
        (None, _) => first_settings(image, &files),
        (Some(held), Some(before)) => edit(image, held, before, &mut files),
        (Some(_), None) => Vec::new(),
    };
    let changed = files.into_values();
    let changed = changed.filter(|file| image.file(file.node) != Some(file));
    changed.map(Record::NodeFile).chain(settings).collect()
}

/// Before a node registers. Values for the only broker of a cluster stop counting when it gets a second one, so they
/// become values for all brokers.
pub(super) fn plan_growth(image: &Image, node: NodeId) -> Vec<Record> {
    match image.cluster_settings() {
        Some(held) if image.is_single() && image.node(node).is_none() => {
            for_all_brokers(image, held, |_| held)
        }
        _ => Vec::new(),
    }
}

/// Nothing until all members have reported.
fn first_settings(image: &Image, files: &Files) -> Vec<Record> {
    if image.nodes().any(|node| !files.contains_key(&node.id)) {
        return Vec::new();
    }
    let mut held = Configs::new();
    for shared in SHARED {
        let value = |file: &NodeFile| shared.value(&image.file_layers(&file.values));
        let most = shared.keeping_most(files.values().map(value));
        let most = most.expect("one node has just reported");
        // A value that a file names stays when its default changes.
        let with_most = files.values().filter(|file| value(file) == most);
        let part = with_most.map(|file| shared.part(&file.values)).max();
        held.extend(part.unwrap_or_else(|| [(shared.name.to_owned(), most)].into()));
    }
    let mut records = if image.is_single() {
        Vec::new()
    } else {
        for_all_brokers(image, &held, |node| &files[&node].values)
    };
    records.push(Record::ClusterSettings(held));
    records
}

/// Where values for single brokers have counted so far, the one that keeps most is set for all.
fn for_all_brokers<'a>(
    image: &'a Image,
    held: &'a Configs,
    file_of: impl Fn(NodeId) -> &'a Configs,
) -> Vec<Record> {
    let layers = |file| Layers {
        brokers: Some(image.brokers_configs()),
        ..image.file_layers(file)
    };
    let mut changes = BTreeMap::new();
    for shared in SHARED {
        let own = |node| image.broker_configs(node).and_then(|set| shared.named(set));
        let so_far = |node| own(node).unwrap_or_else(|| shared.value(&layers(file_of(node))));
        let most = shared.keeping_most(image.nodes().map(|node| so_far(node.id)));
        let is_set = image.nodes().any(|node| own(node.id).is_some());
        if is_set && most != Some(shared.value(&layers(held))) {
            changes.insert(shared.name.to_owned(), most);
        }
    }
    if changes.is_empty() {
        return Vec::new();
    }
    let scope = ConfigScope::Brokers;
    vec![Record::ConfigsChanged(ConfigsChanged { scope, changes })]
}

/// A member has reported again. `files` has what it says now.
fn edit(image: &Image, held: &Configs, before: &NodeFile, files: &mut Files) -> Vec<Record> {
    let mut next = held.clone();
    let mut members = image.voters().iter().chain(image.learners());
    let have_all_reported = members.all(|member| files.contains_key(&member.node));
    for shared in SHARED {
        let file = files.get_mut(&before.node).expect("it has just reported");
        let is_edited = shared.part(&file.values) != shared.part(&before.values);
        // Removing a value that was overruled anyway mends a warning. It doesn't ask for the default.
        let has_held = shared.named(&before.values) == shared.named(held);
        if is_edited && (has_held || shared.named(&file.values).is_some()) {
            file.proposes.insert(shared.name.to_owned());
        }
        if !is_edited && !file.proposes.contains(shared.name) {
            continue;
        }
        // The file of a member that has not reported may name the value that holds.
        let keeps_no_less = |part: &Configs| {
            let [old, new] = [held, part].map(|file| shared.value(&image.file_layers(file)));
            shared.keeping_most([old, new.clone()].into_iter()) == Some(new)
        };
        if let Some(part) =
            agreed(shared, files).filter(|part| have_all_reported || keeps_no_less(part))
        {
            next.retain(|name, _| !shared.has(name));
            next.extend(part);
            for file in files.values_mut() {
                file.proposes.remove(shared.name);
            }
        }
    }
    let is_new = next != *held;
    Vec::from_iter(is_new.then_some(Record::ClusterSettings(next)))
}

/// The entries of a file that proposes this setting, if no file names another value.
fn agreed(shared: &Shared, files: &Files) -> Option<Configs> {
    let is_agreed = |proposer: &&NodeFile| {
        let wanted = shared.named(&proposer.values);
        let mut named = files.values().filter_map(|file| shared.named(&file.values));
        proposer.proposes.contains(shared.name) && named.all(|value| Some(value) == wanted)
    };
    let proposer = files.values().find(is_agreed)?;
    Some(shared.part(&proposer.values))
}

#[cfg(test)]
#[path = "files_test.rs"]
mod tests;
