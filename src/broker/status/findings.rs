//! What the parts of a core tell `corelog cluster health`.
//!
//! The owner of a state declares a [`FindingKind`] as a constant, and sets or clears a [`Finding`] of this kind in its
//! core's [`Findings`]. Nothing is sent until somebody asks for the cluster's health.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::{ColdSort, CollectTree, GroupId, NodeId, PartitionIndex};
use corelog_cluster::{Image, is_internal};

/// As Apache Kafka calls the log of its metadata.
pub(crate) const METADATA_NAME: &str = "__cluster_metadata";
/// So many partitions are named in one summary. The rest is counted.
const NAMED_MAX: usize = 100;
/// So many summaries are told. Warnings are left out first.
const SUMMARIES_MAX: usize = 200;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Severity {
    /// The cluster is not healthy.
    Problem,
    /// It is named, and the cluster stays healthy. Otherwise the rolling restart that ends it would wait for ever.
    Warning,
}

/// A kind of finding. Programs read its name, so a name that was released stays.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct FindingKind {
    severity: Severity,
    name: &'static str,
}

/// What a finding is about.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Subject {
    /// Equal findings of several nodes are shown once.
    Cluster,
    /// Equal findings of several cores are shown once.
    Node,
    /// This node's replica of a partition, or of the metadata.
    Group(GroupId),
}

/// Both texts may have `{node}`, and for a group `{topic}` and `{partition}`: these are filled in.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Finding {
    why: String,
    command: Option<String>,
}

/// The findings of one core: at most one per kind and subject.
#[derive(Clone, Default, Debug)]
pub(crate) struct Findings(BTreeMap<(Subject, FindingKind), Finding>);

/// A [`Subject`] as people know it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Scope {
    Cluster,
    Node,
    Partition {
        topic: String,
        partition: PartitionIndex,
    },
}

/// One finding, with its names filled in.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Reported {
    pub node: NodeId,
    pub kind: String,
    pub severity: Severity,
    pub scope: Scope,
    pub why: String,
    pub command: Option<String>,
}

/// One line of the cluster's health: a finding, or all of one kind that a node has about partitions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Summary {
    /// None if it is about the cluster.
    pub node: Option<NodeId>,
    pub kind: String,
    pub severity: Severity,
    /// The first ones, users' topics before the cluster's own. `why` and `command` are those of the very first.
    pub partitions: Vec<(String, PartitionIndex)>,
    /// Of all, also those that are not named.
    pub partition_count: u32,
    pub why: String,
    pub command: Option<String>,
}

impl FindingKind {
    pub const fn problem(name: &'static str) -> Self {
        let severity = Severity::Problem;
        Self { severity, name }
    }

    pub const fn warning(name: &'static str) -> Self {
        let severity = Severity::Warning;
        Self { severity, name }
    }

    pub const fn name(self) -> &'static str {
        self.name
    }
}

impl Finding {
    /// The node and the partition are put before the sentence, so it need not name them.
    pub fn new(why: impl Into<String>) -> Self {
        let why = why.into();
        let command = None;
        Self { why, command }
    }

    /// The command that ends it.
    #[must_use]
    pub fn with_command(mut self, command: impl Into<String>) -> Self {
        self.command = Some(command.into());
        self
    }

    fn reported(&self, kind: FindingKind, node: NodeId, scope: Scope) -> Reported {
        let fill = |text: &String| {
            let text = text.replace("{node}", &node.to_string());
            match &scope {
                Scope::Partition { topic, partition } => text
                    .replace("{topic}", topic)
                    .replace("{partition}", &partition.0.to_string()),
                Scope::Cluster | Scope::Node => text,
            }
        };
        Reported {
            node,
            kind: kind.name.to_owned(),
            severity: kind.severity,
            why: fill(&self.why),
            command: self.command.as_ref().map(fill),
            scope,
        }
    }
}

impl Findings {
    pub(crate) fn set(&mut self, kind: FindingKind, subject: Subject, finding: Finding) {
        self.0.insert((subject, kind), finding);
    }

    pub(crate) fn clear(&mut self, kind: FindingKind, subject: Subject) {
        self.0.remove(&(subject, kind));
    }

    /// Sets the finding, or clears it if there is none.
    pub(crate) fn put(&mut self, kind: FindingKind, subject: Subject, finding: Option<Finding>) {
        match finding {
            Some(finding) => self.set(kind, subject, finding),
            None => self.clear(kind, subject),
        }
    }

    /// The sentence of a finding that is set.
    pub(crate) fn why(&self, kind: FindingKind, subject: Subject) -> Option<&str> {
        self.0.get(&(subject, kind)).map(|finding| &*finding.why)
    }

    /// These groups were deleted.
    pub(crate) fn forget(&mut self, groups: &[GroupId]) {
        let gone: BTreeSet<Subject> = groups.iter().copied().map(Subject::Group).collect_tree();
        self.0.retain(|(subject, _), _| !gone.contains(subject));
    }

    /// All findings but those about groups that the image doesn't have.
    pub(crate) fn report(&self, node: NodeId, image: &Image) -> Vec<Reported> {
        let subjects: BTreeSet<Subject> = self.0.keys().map(|(subject, _)| *subject).collect_tree();
        if subjects.is_empty() {
            return Vec::new();
        }
        let partitions = image.topics().flat_map(|topic| {
            let partitions = topic.partitions().iter();
            partitions.map(|partition| (partition.group, topic.name.as_str(), partition.index))
        });
        let scopes: BTreeMap<Subject, Scope> = partitions
            .chain([(GroupId::METADATA, METADATA_NAME, PartitionIndex(0))])
            .filter(|(group, ..)| subjects.contains(&Subject::Group(*group)))
            .map(|(group, topic, partition)| {
                let topic = topic.to_owned();
                (Subject::Group(group), Scope::Partition { topic, partition })
            })
            .chain([
                (Subject::Cluster, Scope::Cluster),
                (Subject::Node, Scope::Node),
            ])
            .collect_tree();
        let reported = self.0.iter().filter_map(|((subject, kind), finding)| {
            Some(finding.reported(*kind, node, scopes.get(subject)?.clone()))
        });
        reported.collect()
    }
}

impl From<Reported> for Summary {
    fn from(reported: Reported) -> Self {
        let (node, partition) = match reported.scope {
            Scope::Cluster => (None, None),
            Scope::Node => (Some(reported.node), None),
            Scope::Partition { topic, partition } => {
                (Some(reported.node), Some((topic, partition)))
            }
        };
        Self {
            node,
            kind: reported.kind,
            severity: reported.severity,
            partition_count: u32::from(partition.is_some()),
            partitions: partition.into_iter().collect(),
            why: reported.why,
            command: reported.command,
        }
    }
}

/// Users' topics come before the cluster's own.
pub(crate) fn rank(topic: &str, partition: PartitionIndex) -> (bool, &str, PartitionIndex) {
    let is_own = is_internal(topic) || topic == METADATA_NAME;
    (is_own, topic, partition)
}

/// Joins what belongs on one line, and gives problems before warnings. Its results can be merged again.
pub(crate) fn merge(summaries: impl IntoIterator<Item = Summary>) -> Vec<Summary> {
    fn first(summary: &Summary) -> Option<(bool, &str, PartitionIndex)> {
        let first = summary.partitions.first();
        first.map(|(topic, partition)| rank(topic, *partition))
    }
    let mut summaries: Vec<Summary> = summaries.into_iter().collect();
    summaries.cold_sort_by(|one, other| first(one).cmp(&first(other)));
    let mut lines: BTreeMap<_, Summary> = BTreeMap::new();
    for summary in summaries {
        let own_line = summary.partitions.is_empty().then(|| summary.why.clone());
        let key = (summary.node, summary.kind.clone(), own_line);
        if let Some(line) = lines.get_mut(&key) {
            line.partition_count = line.partition_count.saturating_add(summary.partition_count);
            line.partitions.extend(summary.partitions);
        } else {
            lines.insert(key, summary);
        }
    }
    let mut lines: Vec<Summary> = lines.into_values().collect();
    for line in &mut lines {
        let partitions = &mut line.partitions;
        partitions.cold_sort_by(|one, other| rank(&one.0, one.1).cmp(&rank(&other.0, other.1)));
        partitions.truncate(NAMED_MAX);
    }
    lines.cold_sort_by_key(|line| (line.severity, first(line).map(|(is_own, ..)| is_own)));
    lines.truncate(SUMMARIES_MAX);
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    const FULL: FindingKind = FindingKind::problem("full");
    const CLOCK: FindingKind = FindingKind::warning("clock");

    fn summary(kind: FindingKind, node: i32, scope: Scope) -> Summary {
        let finding = Finding::new("why").with_command("end {topic} {partition} at {node}");
        finding.reported(kind, NodeId(node), scope).into()
    }

    fn partition(topic: &str, index: i32) -> Scope {
        let topic = topic.to_owned();
        let partition = PartitionIndex(index);
        Scope::Partition { topic, partition }
    }

    #[test]
    fn partitions_of_all_cores_share_a_line_and_users_topics_come_first() {
        let own = (0..150).map(|index| summary(FULL, 2, partition("__consumer_offsets", index)));
        let users = [7, 3].map(|index| summary(FULL, 2, partition("orders", index)));
        let lines = merge([merge(own), merge(users)].concat());
        let [line] = &lines[..] else {
            panic!("{lines:?}")
        };
        assert_eq!(line.command.as_deref(), Some("end orders 3 at 2"));
        assert_eq!(line.partitions[1], ("orders".into(), PartitionIndex(7)));
        let counts = (line.partitions.len(), line.partition_count);
        assert_eq!(counts, (NAMED_MAX, 152));
    }

    #[test]
    fn equal_findings_are_shown_once_and_problems_first() {
        let lines = merge([
            summary(CLOCK, 1, Scope::Cluster),
            summary(CLOCK, 2, Scope::Cluster),
            summary(FULL, 2, Scope::Node),
            summary(FULL, 2, Scope::Node),
            summary(FULL, 3, Scope::Node),
        ]);
        let nodes: Vec<_> = lines.iter().map(|line| line.node).collect();
        assert_eq!(nodes, [Some(NodeId(2)), Some(NodeId(3)), None]);
    }
}
