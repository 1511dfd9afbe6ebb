//! Tasks are shared out evenly, and stay where they are.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::Random;

use super::assignor::{Input, assign};
use super::plan::Part;
use super::*;

fn parts(all: &[(&str, u32, bool)]) -> BTreeMap<String, Part> {
    let parts = all.iter();
    parts
        .map(|(id, tasks, stateful)| {
            let tasks = *tasks;
            let stateful = *stateful;
            ((*id).to_owned(), Part { tasks, stateful })
        })
        .collect()
}

type Target = BTreeMap<String, Tasks>;

fn share_out(members: &[(String, String)], before: &Target, standbys: u32) -> Target {
    let parts = parts(&[("0", 7, false), ("1", 10, true)]);
    let members = members.iter();
    let target = assign(&Input {
        members: members
            .map(|(id, process)| (id.as_str(), process.as_str()))
            .collect(),
        parts: &parts,
        before,
        standbys,
    });
    check(&target, &parts);
    target
}

/// Every task is active once, and nobody has two active tasks more than another.
fn check(target: &Target, parts: &BTreeMap<String, Part>) {
    let mut all = BTreeSet::new();
    for task in target.values().flat_map(|tasks| &tasks.active) {
        assert!(all.insert(task), "{task:?} is active twice");
    }
    let count: u32 = parts.values().map(|part| part.tasks).sum();
    assert_eq!(all.len(), count as usize);
    let stateful = |tasks: &Tasks| {
        tasks
            .active
            .iter()
            .filter(|(p, _)| parts[p].stateful)
            .count()
    };
    let loads: [Vec<usize>; 2] = [
        target.values().map(|tasks| tasks.active.len()).collect(),
        target.values().map(stateful).collect(),
    ];
    for loads in loads {
        let least = loads.iter().min().unwrap();
        let most = loads.iter().max().unwrap();
        assert!(most - least <= 1, "{loads:?}");
    }
}

#[test]
fn tasks_are_even_and_copies_are_elsewhere() {
    let mut random = Random::new(1);
    let mut members: Vec<(String, String)> = vec![("m".to_owned(), "p".to_owned())];
    let mut target = Target::new();
    for step in 0..300 {
        if members.len() > 1 && random.chance(450) {
            members.remove(random.below(members.len() as u64) as usize);
        } else if members.len() < 25 {
            members.push((format!("m{step}"), format!("p{}", random.below(5))));
        }
        let standbys = random.below(3) as u32;
        target = share_out(&members, &target, standbys);
        let processes: BTreeSet<&String> = members.iter().map(|(_, process)| process).collect();
        let mut held: BTreeMap<&Task, BTreeSet<&String>> = BTreeMap::new();
        for (id, process) in &members {
            for task in target[id].each() {
                assert!(
                    held.entry(task).or_default().insert(process),
                    "{task:?} twice"
                );
            }
        }
        let copies = (standbys as usize + 1).min(processes.len());
        for (task, processes) in held {
            let wanted = if task.0 == "1" { copies } else { 1 };
            assert_eq!(processes.len(), wanted, "{task:?}");
        }
    }
}

#[test]
fn a_task_only_moves_if_it_must() {
    let all: Vec<(String, String)> = (0..4).map(|i| (format!("m{i}"), format!("p{i}"))).collect();
    let first = share_out(&all, &Target::new(), 1);
    assert_eq!(share_out(&all, &first, 1), first);
    let next = share_out(&all[..3], &first, 1);
    for (id, tasks) in &next {
        assert!(first[id].active.is_subset(&tasks.active), "{id}");
    }
    // With state, it goes to where a copy is, if that member may have one more.
    let lost = first["m3"].active.iter().filter(|(part, _)| part == "1");
    let copied = lost.filter(|task| {
        let mut members = next.iter();
        members.any(|(id, tasks)| tasks.active.contains(task) && first[id].standby.contains(task))
    });
    assert!(copied.count() > 0);
}
