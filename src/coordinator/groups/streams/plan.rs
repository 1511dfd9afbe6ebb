//! What follows from a topology and the topics that there are: tasks, or what stands in their way.
//!
//! A repartition topic gets as many partitions as the largest input of the parts that write to it, unless the
//! application says a number. Topics that are joined need the same number. A changelog has a partition per
//! task. A topic that is there already keeps its number, and if that is another one, nothing can run.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use corelog_base::CollectTree;

use super::{InternalTopic, Status, Subtopology, Topology};
use crate::Topics;

/// Of one group; with more, nothing runs.
const TASKS_MAX: u64 = 50_000;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Plan {
    /// By id; none as long as there is a flaw.
    pub(super) parts: BTreeMap<String, Part>,
    pub(super) flaw: Option<(Status, String)>,
    /// Topics that are to be made, with their partitions.
    pub(super) missing: Vec<InternalTopic>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Part {
    pub(super) tasks: u32,
    /// Its tasks have a state that others may have copies of.
    pub(super) stateful: bool,
}

type Flaw = (Status, String);

/// How many partitions topics have, or will have once they are made.
struct Counts<'a> {
    topics: &'a dyn Topics,
    decided: BTreeMap<&'a str, u32>,
}

impl Plan {
    pub(super) fn of(topology: &Topology, topics: &dyn Topics) -> Plan {
        let flawed = |flaw| Plan {
            flaw: Some(flaw),
            ..Plan::default()
        };
        let (parts, missing) = match decide(topology, topics) {
            Ok(decided) => decided,
            Err(flaw) => return flawed(flaw),
        };
        if missing.is_empty() {
            return Plan {
                parts,
                ..Plan::default()
            };
        }
        let names = missing.iter().map(|topic| topic.name.as_str());
        let why = format!("internal topics are missing: {}", list(names));
        Plan {
            missing,
            ..flawed((Status::MissingInternal, why))
        }
    }

    pub(super) fn is_ready(&self) -> bool {
        self.flaw.is_none()
    }
}

fn list<'a>(names: impl Iterator<Item = &'a str>) -> String {
    names.collect::<Vec<_>>().join(", ")
}

type Decided = (BTreeMap<String, Part>, Vec<InternalTopic>);

fn decide(topology: &Topology, topics: &dyn Topics) -> Result<Decided, Flaw> {
    let mut counts = Counts {
        topics,
        decided: BTreeMap::new(),
    };
    counts.find_sources(topology)?;
    counts.repartition(topology)?;
    for part in &topology.parts {
        counts.copartition(part)?;
    }
    let mut parts = BTreeMap::new();
    let mut missing = Vec::new();
    for part in &topology.parts {
        let tasks = part.inputs().filter_map(|name| counts.of(name)).max();
        let tasks = tasks.unwrap_or(0);
        for topic in &part.repartitions {
            let wanted = counts.decided.get(topic.name.as_str()).copied();
            counts.check(topic, wanted, &mut missing)?;
        }
        // A table may be restored from the topic that it is read from.
        let inputs: BTreeSet<&String> = part.inputs().collect_tree();
        let own = |topic: &&InternalTopic| !inputs.contains(&topic.name);
        for topic in part.changelogs.iter().filter(own) {
            counts.check(topic, Some(tasks), &mut missing)?;
        }
        let stateful = !part.changelogs.is_empty();
        parts.insert(part.id.clone(), Part { tasks, stateful });
    }
    let tasks: u64 = parts.values().map(|part| u64::from(part.tasks)).sum();
    if tasks > TASKS_MAX {
        let why = format!("{tasks} tasks are more than the {TASKS_MAX} that a group may have");
        Err((Status::WronglyPartitioned, why))
    } else {
        Ok((parts, missing))
    }
}

impl<'a> Counts<'a> {
    fn of(&self, name: &str) -> Option<u32> {
        let there = self.topics.named(name).map(|(_, count)| count);
        there.or_else(|| self.decided.get(name).copied())
    }

    fn find_sources(&self, topology: &Topology) -> Result<(), Flaw> {
        let between = topology.parts.iter().flat_map(|part| &part.repartitions);
        let between: BTreeSet<&String> = between.map(|topic| &topic.name).collect_tree();
        let sources = topology.parts.iter().flat_map(|part| &part.sources);
        let lost = sources.filter(|name| self.of(name).is_none() && !between.contains(name));
        let mut lost: Vec<&str> = lost.map(String::as_str).collect();
        lost.sort_unstable();
        lost.dedup();
        if lost.is_empty() {
            Ok(())
        } else {
            let why = format!("source topics are missing: {}", list(lost.into_iter()));
            Err((Status::MissingSources, why))
        }
    }

    /// Repartition topics, from the first part on: one may follow from another.
    fn repartition(&mut self, topology: &'a Topology) -> Result<(), Flaw> {
        let between = || topology.parts.iter().flat_map(|part| &part.repartitions);
        for topic in between() {
            if let Some(count) = u32::try_from(topic.partitions).ok().filter(|n| *n > 0) {
                self.decided.insert(&topic.name, count);
            }
        }
        let mut readers: BTreeMap<&String, Vec<&Subtopology>> = BTreeMap::new();
        for part in &topology.parts {
            for name in part.inputs() {
                readers.entry(name).or_default().push(part);
            }
        }
        let mut settled = BTreeSet::new();
        let mut next: VecDeque<&Subtopology> = topology.parts.iter().collect();
        while let Some(part) = next.pop_front() {
            if settled.contains(&part.id) {
                continue;
            }
            let Some(count) = part.inputs().filter_map(|name| self.of(name)).max() else {
                // It comes again with the first of its inputs that is decided.
                continue;
            };
            settled.insert(&part.id);
            for sink in &part.sinks {
                if self.of(sink).is_none() {
                    self.decided.insert(sink, count);
                    next.extend(readers.remove(sink).into_iter().flatten());
                }
            }
        }
        match between().find(|topic| self.of(&topic.name).is_none()) {
            None => Ok(()),
            Some(topic) => {
                let why = format!("nothing says how many partitions {} needs", topic.name);
                Err((Status::WronglyPartitioned, why))
            }
        }
    }

    /// Gives topics that are joined the same number. Those that can't follow must agree already.
    fn copartition(&mut self, part: &'a Subtopology) -> Result<(), Flaw> {
        let follow = part.repartitions.iter().filter(|t| t.partitions == 0);
        let follow: BTreeSet<&String> = follow.map(|topic| &topic.name).collect_tree();
        for group in &part.copartitioned {
            let names = part.together(group);
            let (free, fixed): (Vec<&String>, Vec<&String>) =
                names.into_iter().partition(|name| follow.contains(name));
            let mut given = fixed.iter().filter_map(|name| self.of(name));
            let count = given.next();
            if given.any(|other| Some(other) != count) {
                let each = fixed.iter().map(|name| {
                    let count = self.of(name).unwrap_or(0);
                    format!("{name} has {count}")
                });
                let each: Vec<String> = each.collect();
                let why = format!(
                    "topics that are joined need as many partitions as each other: {}",
                    list(each.iter().map(String::as_str)),
                );
                return Err((Status::WronglyPartitioned, why));
            }
            let largest = || free.iter().filter_map(|name| self.of(name)).max();
            if let Some(count) = count.or_else(largest) {
                for name in free {
                    self.decided.insert(name, count);
                }
            }
        }
        Ok(())
    }

    /// A topic that is not there is to be made; one that is there must have as many partitions as wanted.
    fn check(
        &self,
        topic: &InternalTopic,
        wanted: Option<u32>,
        missing: &mut Vec<InternalTopic>,
    ) -> Result<(), Flaw> {
        let there = self.topics.named(&topic.name).map(|(_, count)| count);
        match (there, wanted) {
            (Some(there), Some(wanted)) if there != wanted => {
                let why = format!(
                    "the internal topic {} has {there} partitions, and {wanted} are needed",
                    topic.name,
                );
                Err((Status::WronglyPartitioned, why))
            }
            (None, wanted) => {
                missing.push(InternalTopic {
                    partitions: i32::try_from(wanted.unwrap_or(0)).unwrap_or(i32::MAX),
                    ..topic.clone()
                });
                Ok(())
            }
            _ => Ok(()),
        }
    }
}
