//! Computes the target assignment of a Kafka Streams group.
//!
//! The members' numbers of active tasks differ by at most one, and so do their numbers of stateful
//! ones. Within that bound, a task stays with its member, or goes to one that has a standby of it.
//! Standbys are placed afterwards. A process never gets a task twice, and processes with the fewest
//! tasks per member are preferred.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::CollectTree;

use super::plan::SubtopologyPlan;
use super::{StreamsTask, TaskAssignment};

/// The members, the tasks and the previous target from which a task assignment is computed.
pub(super) struct TaskAssignorInput<'a> {
    /// The process id of each member, by member id.
    pub(super) members: BTreeMap<&'a str, &'a str>,
    pub(super) subtopologies: &'a BTreeMap<String, SubtopologyPlan>,
    pub(super) previous_target: &'a BTreeMap<String, TaskAssignment>,
    /// The number of standbys per stateful task.
    pub(super) standby_replicas: u32,
}

/// A member, with the tasks that were assigned to it so far.
struct MemberLoad<'a> {
    id: &'a str,
    /// The index of the member's process.
    process: usize,
    tasks: TaskAssignment,
}

/// A process of the application, with the tasks that were assigned to its members so far.
#[derive(Default)]
struct ProcessLoad {
    member_count: usize,
    tasks: BTreeSet<StreamsTask>,
}

/// The state of a task assignment in progress. It refers to members and processes by index.
struct TaskAssignor<'a> {
    members: Vec<MemberLoad<'a>>,
    processes: Vec<ProcessLoad>,
    /// The members that had each task in the previous target, and whether it was active there.
    previous_owners: BTreeMap<&'a StreamsTask, Vec<(usize, bool)>>,
}

/// Computes each member's target tasks: first the stateful active ones, then the stateless ones,
/// then the standbys.
pub(super) fn assign(input: &TaskAssignorInput<'_>) -> BTreeMap<String, TaskAssignment> {
    if input.members.is_empty() {
        return BTreeMap::new();
    }

    let mut stateful = Vec::new();
    let mut stateless = Vec::new();
    for (id, subtopology) in input.subtopologies {
        let tasks = (0..subtopology.task_count)
            .filter_map(|index| i32::try_from(index).ok())
            .map(|partition| (id.clone(), partition));
        if subtopology.stateful {
            stateful.extend(tasks);
        } else {
            stateless.extend(tasks);
        }
    }

    let mut assignor = TaskAssignor::new(input);
    assignor.place_active(&stateful);
    assignor.place_active(&stateless);
    assignor.place_standbys(&stateful, input.standby_replicas);

    assignor
        .members
        .into_iter()
        .map(|member| (member.id.to_owned(), member.tasks))
        .collect_tree()
}

impl<'a> TaskAssignor<'a> {
    fn new(input: &TaskAssignorInput<'a>) -> Self {
        let names: BTreeSet<&str> = input.members.values().copied().collect_tree();
        let process_indexes: BTreeMap<&str, usize> = names.into_iter().zip(0..).collect_tree();
        let mut processes: Vec<ProcessLoad> = Vec::new();
        processes.resize_with(process_indexes.len(), ProcessLoad::default);

        let mut members = Vec::new();
        let mut previous_owners: BTreeMap<&StreamsTask, Vec<(usize, bool)>> = BTreeMap::new();
        for (id, process_id) in &input.members {
            let process = process_indexes.get(process_id).copied().unwrap_or(0);
            processes[process].member_count += 1;

            if let Some(previous) = input.previous_target.get(*id) {
                for task in previous.iter() {
                    let was_active = previous.active.contains(task);
                    let owners = previous_owners.entry(task).or_default();
                    owners.push((members.len(), was_active));
                }
            }

            members.push(MemberLoad {
                id,
                process,
                tasks: TaskAssignment::default(),
            });
        }

        Self {
            members,
            processes,
            previous_owners,
        }
    }

    /// Returns the member whose process has the fewest tasks per member. Ties go to the member with
    /// the fewest tasks.
    fn least_loaded(&self, members: impl Iterator<Item = usize>) -> Option<usize> {
        members.min_by_key(|index| {
            let member = &self.members[*index];
            let process = &self.processes[member.process];
            // The load is counted in thousandths of a task per member.
            let load = process.tasks.len() * 1_000 / process.member_count;
            (load, member.tasks.len(), *index)
        })
    }

    /// Assigns each task as active to one member. Active tasks from earlier calls count towards the
    /// balance.
    fn place_active(&mut self, tasks: &[StreamsTask]) {
        let count = self.members.len();
        let active_counts = self.members.iter().map(|member| member.tasks.active.len());
        let total = active_counts.clone().sum::<usize>() + tasks.len();
        let quota = total / count;
        let above_quota = active_counts.filter(|active| *active > quota);
        // The number of members that may still get one task more than the quota.
        let mut extra_slots = (total % count).saturating_sub(above_quota.count());

        let mut unassigned: Vec<&StreamsTask> = tasks.iter().collect();
        // Round 0 tries the member where the task was active, round 1 also those with a standby of
        // it, and round 2 any member.
        for round in 0..3 {
            unassigned.retain(|task| {
                let has_capacity = |index: &usize| {
                    let active = self.members[*index].tasks.active.len();
                    active < quota || (active == quota && extra_slots > 0)
                };
                let chosen = if round < 2 {
                    let owners = self
                        .previous_owners
                        .get(task)
                        .into_iter()
                        .flatten()
                        .filter(|(_, was_active)| *was_active || round > 0)
                        .map(|(index, _)| *index);
                    self.least_loaded(owners.filter(has_capacity))
                } else {
                    self.least_loaded((0..count).filter(has_capacity))
                };
                let Some(index) = chosen else {
                    return true;
                };

                let member = &mut self.members[index];
                if member.tasks.active.len() == quota {
                    extra_slots -= 1;
                }
                member.tasks.active.insert((*task).clone());
                self.processes[member.process].tasks.insert((*task).clone());
                false
            });
        }

        debug_assert!(unassigned.is_empty(), "there is room for every task");
    }

    /// Assigns up to `replicas` standbys of each task, each in a process that does not have the
    /// task yet. Prefers previous owners that are below their fair share.
    fn place_standbys(&mut self, tasks: &[StreamsTask], replicas: u32) {
        // One process has the active task, and each other one can have one standby of it.
        let replicas = (replicas as usize).min(self.processes.len() - 1);
        let placed: usize = self.members.iter().map(|member| member.tasks.len()).sum();
        let fair_share = (placed + replicas * tasks.len()).div_ceil(self.members.len());

        for task in tasks.iter().cycle().take(replicas * tasks.len()) {
            let lacks_task: Vec<bool> = self
                .processes
                .iter()
                .map(|p| !p.tasks.contains(task))
                .collect();
            let is_eligible = |index: &usize| lacks_task[self.members[*index].process];

            let sticky = self
                .previous_owners
                .get(task)
                .into_iter()
                .flatten()
                .map(|(index, _)| *index)
                .filter(is_eligible)
                .filter(|index| self.members[*index].tasks.len() < fair_share);
            let eligible = (0..self.members.len()).filter(is_eligible);
            let chosen = self
                .least_loaded(sticky)
                .or_else(|| self.least_loaded(eligible));

            if let Some(index) = chosen {
                let member = &mut self.members[index];
                member.tasks.standby.insert(task.clone());
                let is_new = self.processes[member.process].tasks.insert(task.clone());
                debug_assert!(is_new, "a process has a task in one role at most");
            }
        }
    }
}
