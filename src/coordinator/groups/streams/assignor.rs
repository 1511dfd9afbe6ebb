//! Who is to work on which task.
//!
//! Every member gets as many active tasks as any other, or one less; so does it of those with state. Within
//! that, a task stays where it is, or goes to where a copy of its state is. Then the copies are placed: never
//! two of a task in one process, and most on processes that have the least to do per member.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::CollectTree;

use super::plan::Part;
use super::{Task, Tasks};

pub(super) struct Input<'a> {
    /// Each with its process.
    pub(super) members: BTreeMap<&'a str, &'a str>,
    pub(super) parts: &'a BTreeMap<String, Part>,
    pub(super) before: &'a BTreeMap<String, Tasks>,
    /// How many copies of each state there are to be.
    pub(super) standbys: u32,
}

/// A member with what it gets.
struct Member<'a> {
    id: &'a str,
    /// Its place among the processes.
    process: usize,
    tasks: Tasks,
}

#[derive(Default)]
struct Process {
    members: usize,
    tasks: BTreeSet<Task>,
}

/// Members and processes are told by their places.
struct Assignor<'a> {
    members: Vec<Member<'a>>,
    processes: Vec<Process>,
    /// Who had a task, and whether it was active there.
    before: BTreeMap<&'a Task, Vec<(usize, bool)>>,
}

pub(super) fn assign(input: &Input<'_>) -> BTreeMap<String, Tasks> {
    let tasks = |stateful: bool| -> Vec<Task> {
        let parts = input.parts.iter();
        let parts = parts.filter(|(_, part)| part.stateful == stateful);
        let each = parts.flat_map(|(id, part)| {
            let partitions = (0..part.tasks).filter_map(|index| i32::try_from(index).ok());
            partitions.map(|partition| (id.clone(), partition))
        });
        each.collect()
    };
    let mut assignor = Assignor::new(input);
    if !input.members.is_empty() {
        let stateful = tasks(true);
        assignor.place_active(&stateful);
        assignor.place_active(&tasks(false));
        assignor.place_standbys(&stateful, input.standbys);
    }
    let members = assignor.members.into_iter();
    members
        .map(|member| (member.id.to_owned(), member.tasks))
        .collect_tree()
}

impl<'a> Assignor<'a> {
    fn new(input: &Input<'a>) -> Self {
        let names: BTreeSet<&str> = input.members.values().copied().collect_tree();
        let places: BTreeMap<&str, usize> = names.into_iter().zip(0..).collect_tree();
        let mut processes: Vec<Process> = Vec::new();
        processes.resize_with(places.len(), Process::default);
        let mut members = Vec::new();
        let mut before: BTreeMap<&Task, Vec<(usize, bool)>> = BTreeMap::new();
        for (id, process) in &input.members {
            let process = places.get(process).copied().unwrap_or(0);
            processes[process].members += 1;
            for task in input.before.get(*id).into_iter().flat_map(Tasks::each) {
                let was_active = input.before[*id].active.contains(task);
                let known = before.entry(task).or_default();
                known.push((members.len(), was_active));
            }
            members.push(Member {
                id,
                process,
                tasks: Tasks::default(),
            });
        }
        Self {
            members,
            processes,
            before,
        }
    }

    /// The one with the least to do, if there are any.
    fn idlest(&self, members: impl Iterator<Item = usize>) -> Option<usize> {
        members.min_by_key(|index| {
            let member = &self.members[*index];
            let process = &self.processes[member.process];
            // In thousandths of a task per member.
            let load = process.tasks.len() * 1_000 / process.members;
            (load, member.tasks.len(), *index)
        })
    }

    /// Hands out tasks that nobody has yet. What is active already counts.
    fn place_active(&mut self, tasks: &[Task]) {
        let count = self.members.len();
        let active = |member: &Member<'_>| member.tasks.active.len();
        let total = self.members.iter().map(active).sum::<usize>() + tasks.len();
        let each = total / count;
        let above = self.members.iter().filter(|member| active(member) > each);
        // So many members may still get one more than the others.
        let mut more = (total % count).saturating_sub(above.count());
        let mut rest: Vec<&Task> = tasks.iter().collect();
        // First to whom it was active, then to who has a copy of its state.
        for round in 0..3 {
            rest.retain(|task| {
                let room = |index: &usize| {
                    let active = active(&self.members[*index]);
                    active < each || active == each && more > 0
                };
                let known = self.before.get(task).into_iter().flatten();
                let known = known.filter(|(_, was_active)| *was_active || round > 0);
                let chosen = match round {
                    0 | 1 => self.idlest(known.map(|(index, _)| *index).filter(room)),
                    _ => self.idlest((0..count).filter(room)),
                };
                let Some(index) = chosen else {
                    return true;
                };
                more -= usize::from(active(&self.members[index]) == each);
                let member = &mut self.members[index];
                member.tasks.active.insert((*task).clone());
                self.processes[member.process].tasks.insert((*task).clone());
                false
            });
        }
        debug_assert!(rest.is_empty(), "there is room for every task");
    }

    fn place_standbys(&mut self, tasks: &[Task], copies: u32) {
        let copies = (copies as usize).min(self.processes.len() - 1);
        let placed: usize = self.members.iter().map(|member| member.tasks.len()).sum();
        let fair = (placed + copies * tasks.len()).div_ceil(self.members.len());
        for task in tasks.iter().cycle().take(copies * tasks.len()) {
            let processes = self.processes.iter();
            let free: Vec<bool> = processes.map(|p| !p.tasks.contains(task)).collect();
            let able = |index: &usize| free[self.members[*index].process];
            let known = self.before.get(task).into_iter().flatten();
            let stays = known.map(|(index, _)| *index).filter(able);
            let stays = stays.filter(|index| self.members[*index].tasks.len() < fair);
            let anybody = || self.idlest((0..self.members.len()).filter(able));
            if let Some(index) = self.idlest(stays).or_else(anybody) {
                let member = &mut self.members[index];
                member.tasks.standby.insert(task.clone());
                self.processes[member.process].tasks.insert(task.clone());
            }
        }
    }
}
