//! Derives the tasks and the internal topics from a topology and the existing topics.
//!
//! A repartition topic gets as many partitions as the largest input of the subtopology that writes
//! to it, unless the application specifies a number. Copartitioned topics need the same number. A
//! changelog has one partition per task. An existing topic keeps its number, and no task can run if
//! that is the wrong one.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use corelog_base::CollectTree;

use super::{InternalTopic, Status, Subtopology, Topology};
use crate::Topics;

/// The most tasks of one group. A group with more gets no assignment.
const TASKS_MAX: u64 = 50_000;

/// The tasks that a topology has with the existing topics, or the problem that prevents them from
/// running.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Plan/*>TopologyPlan*/ {
    /// The tasks of each subtopology, by id. It is empty while there is a problem.
    pub(super) parts/*>subtopologies*/: BTreeMap<String, Part>,
    /// The reason why no task can run, with a message.
    pub(super) flaw/*>problem*/: Option<(Status, String)>,
    /// The internal topics to create, with their partition counts.
    pub(super) missing/*>missing_topics*/: Vec<InternalTopic>,
}

/// The number and the kind of one subtopology's tasks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Part/*>SubtopologyPlan*/ {
    pub(super) tasks/*>task_count*/: u32,
    /// Whether the tasks have changelogs, so that they can have standbys.
    pub(super) stateful: bool,
}

/// The reason why a topology's tasks cannot run, with a message.
type Flaw/*>PlanProblem*/ = (Status, String);

/// The partition counts that a topology's topics have, or will have once they are created.
struct Counts/*>PartitionCounts*/<'a> {
    topics: &'a dyn Topics,
    /// The counts that were specified or derived for repartition topics.
    decided/*>planned*/: BTreeMap<&'a str, u32>,
}

impl Plan {
    /// Plans a topology against the existing topics.
    pub(super) fn of/*>new*/(topology: &Topology, topics: &dyn Topics) -> Plan {
        let with_problem = |problem| Plan {
            flaw: Some(problem),
            ..Plan::default()
        };
        let (subtopologies, missing) = match decide(topology, topics) {
            Ok(resolved) => resolved,
            Err(problem) => return with_problem(problem),
        };
        if missing.is_empty() {
            return Plan {
                parts: subtopologies,
                ..Plan::default()
            };
        }
        let names = missing.iter().map(|topic| topic.name.as_str());
        let message = format!("internal topics are missing: {}", list(names));
        Plan {
            missing,
            ..with_problem((Status::MissingInternal, message))
        }
    }

    /// Returns whether the tasks can run.
    pub(super) fn is_ready(&self) -> bool {
        self.flaw.is_none()
    }
}

fn list/*>join_names*/<'a>(names: impl Iterator<Item = &'a str>) -> String {
    names.collect::<Vec<_>>().join(", ")
}

/// The tasks of each subtopology, and the internal topics that are missing.
type Decided/*>ResolvedTopology*/ = (BTreeMap<String, Part>, Vec<InternalTopic>);

/// Determines the partition counts of all topics, and from them the tasks and the missing internal
/// topics.
fn decide/*>resolve_topology*/(topology: &Topology, topics: &dyn Topics) -> Result<Decided, Flaw> {
    let mut counts = Counts {
        topics,
        decided: BTreeMap::new(),
    };
    counts.find_sources(topology)?;
    counts.repartition(topology)?;
    for subtopology in &topology.parts {
        counts.copartition(subtopology)?;
    }
    let mut subtopologies = BTreeMap::new();
    let mut missing = Vec::new();
    for subtopology in &topology.parts {
        let tasks = subtopology.inputs().filter_map(|name| counts.of(name)).max();
        let tasks = tasks.unwrap_or(0);
        for topic in &subtopology.repartitions {
            let required = counts.decided.get(topic.name.as_str()).copied();
            counts.check(topic, required, &mut missing)?;
        }
        // A table may use its source topic as its changelog. That needs no internal topic.
        let inputs: BTreeSet<&String> = subtopology.inputs().collect_tree();
        let is_internal = |topic: &&InternalTopic| !inputs.contains(&topic.name);
        for topic in subtopology.changelogs.iter().filter(is_internal) {
            counts.check(topic, Some(tasks), &mut missing)?;
        }
        let stateful = !subtopology.changelogs.is_empty();
        subtopologies.insert(subtopology.id.clone(), Part { tasks, stateful });
    }
    let tasks: u64 = subtopologies.values().map(|subtopology| u64::from(subtopology.tasks)).sum();
    if tasks > TASKS_MAX {
        let message = format!("{tasks} tasks are more than the {TASKS_MAX} that a group may have");
        Err((Status::WronglyPartitioned, message))
    } else {
        Ok((subtopologies, missing))
    }
}

impl<'a> Counts<'a> {
    /// Returns a topic's partition count: the actual one if it exists, or else the planned one.
    fn of/*>get*/(&self, name: &str) -> Option<u32> {
        let actual = self.topics.named(name).map(|(_, count)| count);
        actual.or_else(|| self.decided.get(name).copied())
    }

    /// Checks that every source topic exists, or is one of the topology's repartition topics.
    fn find_sources/*>check_sources_exist*/(&self, topology: &Topology) -> Result<(), Flaw> {
        let repartitions = topology.parts.iter().flat_map(|subtopology| &subtopology.repartitions);
        let repartitions: BTreeSet<&String> = repartitions.map(|topic| &topic.name).collect_tree();
        let sources = topology.parts.iter().flat_map(|subtopology| &subtopology.sources);
        let missing = sources.filter(|name| self.of(name).is_none() && !repartitions.contains(name));
        let mut missing: Vec<&str> = missing.map(String::as_str).collect();
        missing.sort_unstable();
        missing.dedup();
        if missing.is_empty() {
            Ok(())
        } else {
            let message = format!("source topics are missing: {}", list(missing.into_iter()));
            Err((Status::MissingSources, message))
        }
    }

    /// Derives the partition count of each repartition topic from the inputs of its writer. Counts
    /// propagate along chains of such topics.
    fn repartition/*>size_repartition_topics*/(&mut self, topology: &'a Topology) -> Result<(), Flaw> {
        let repartitions = || topology.parts.iter().flat_map(|subtopology| &subtopology.repartitions);
        for topic in repartitions() {
            if let Some(count) = u32::try_from(topic.partitions).ok().filter(|n| *n > 0) {
                self.decided.insert(&topic.name, count);
            }
        }
        let mut readers: BTreeMap<&String, Vec<&Subtopology>> = BTreeMap::new();
        for subtopology in &topology.parts {
            for name in subtopology.inputs() {
                readers.entry(name).or_default().push(subtopology);
            }
        }
        let mut resolved = BTreeSet::new();
        let mut queue: VecDeque<&Subtopology> = topology.parts.iter().collect();
        while let Some(subtopology) = queue.pop_front() {
            if resolved.contains(&subtopology.id) {
                continue;
            }
            let Some(count) = subtopology.inputs().filter_map(|name| self.of(name)).max() else {
                // The subtopology is queued again once one of its inputs has a count.
                continue;
            };
            resolved.insert(&subtopology.id);
            for sink in &subtopology.sinks {
                if self.of(sink).is_none() {
                    self.decided.insert(sink, count);
                    queue.extend(readers.remove(sink).into_iter().flatten());
                }
            }
        }
        match repartitions().find(|topic| self.of(&topic.name).is_none()) {
            None => Ok(()),
            Some(topic) => {
                let message = format!("the number of partitions of {} cannot be determined", topic.name);
                Err((Status::WronglyPartitioned, message))
            }
        }
    }

    /// Plans the same partition count for all topics of each copartition group. Topics with a fixed
    /// count must already agree.
    fn copartition/*>enforce_copartitioning*/(&mut self, subtopology: &'a Subtopology) -> Result<(), Flaw> {
        let derived = subtopology.repartitions.iter().filter(|t| t.partitions == 0);
        let derived: BTreeSet<&String> = derived.map(|topic| &topic.name).collect_tree();
        for group in &subtopology.copartitioned {
            let names = subtopology.together(group);
            let (flexible, fixed): (Vec<&String>, Vec<&String>) =
                names.into_iter().partition(|name| derived.contains(name));
            let mut fixed_counts = fixed.iter().filter_map(|name| self.of(name));
            let count = fixed_counts.next();
            if fixed_counts.any(|other| Some(other) != count) {
                let details = fixed.iter().map(|name| {
                    let count = self.of(name).unwrap_or(0);
                    format!("{name} has {count}")
                });
                let details: Vec<String> = details.collect();
                let message = format!(
                    "topics that are joined need the same number of partitions: {}",
                    list(details.iter().map(String::as_str)),
                );
                return Err((Status::WronglyPartitioned, message));
            }
            let largest = || flexible.iter().filter_map(|name| self.of(name)).max();
            if let Some(count) = count.or_else(largest) {
                for name in flexible {
                    self.decided.insert(name, count);
                }
            }
        }
        Ok(())
    }

    /// Adds an internal topic to `missing` if it does not exist. Fails if it exists with another
    /// partition count than `required`.
    fn check/*>check_internal_topic*/(
        &self,
        topic: &InternalTopic,
        required: Option<u32>,
        missing: &mut Vec<InternalTopic>,
    ) -> Result<(), Flaw> {
        let actual = self.topics.named(&topic.name).map(|(_, count)| count);
        match (actual, required) {
            (Some(actual), Some(required)) if actual != required => {
                let message = format!(
                    "the internal topic {} has {actual} partitions, and {required} are needed",
                    topic.name,
                );
                Err((Status::WronglyPartitioned, message))
            }
            (None, required) => {
                missing.push(InternalTopic {
                    partitions: i32::try_from(required.unwrap_or(0)).unwrap_or(i32::MAX),
                    ..topic.clone()
                });
                Ok(())
            }
            _ => Ok(()),
        }
    }
}
