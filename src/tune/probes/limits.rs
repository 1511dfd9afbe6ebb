//! Resource limits. Those of this process say nothing about a service, so an installed unit counts instead.

use crate::cpus::{self, Cpus};
use crate::finding::Finding;
use crate::host::Host;
use crate::table::Setting;

const UNIT: &str = "corelog.service";
/// The first that has the unit counts.
const UNIT_FOLDERS: [&str; 4] = [
    "/etc/systemd/system",
    "/usr/local/lib/systemd/system",
    "/usr/lib/systemd/system",
    "/lib/systemd/system",
];

/// How one limit is written down.
pub(super) struct Limit {
    in_unit: &'static str,
    in_proc: &'static str,
    /// Of the soft and the hard limit, the index of the one that binds the broker.
    binding: usize,
}

/// The broker raises its soft limit itself.
pub(super) const OPEN_FILES: Limit = Limit {
    in_unit: "LimitNOFILE",
    in_proc: "Max open files",
    binding: 1,
};

pub(super) const LOCKED_MEMORY: Limit = Limit {
    in_unit: "LimitMEMLOCK",
    in_proc: "Max locked memory",
    binding: 0,
};

pub(super) fn limit(host: &Host, setting: &'static Setting, limit: &Limit) -> Finding {
    let (subject, values) = match unit(host) {
        Some(unit) => (UNIT, assigned(&unit, limit.in_unit)),
        None => ("this shell", host.field("/proc/self/limits", limit.in_proc)),
    };
    let row = Finding::about(setting, subject);
    let Some(now) = values.get(limit.binding).or(values.first()) else {
        return row;
    };
    match number(now) {
        None => row,
        have if have >= number(&setting.want) => row.good(now),
        _ => row.manual(now, &setting.want),
    }
}

/// The CPUs that the broker is started on. Empty if the unit doesn't say.
pub(super) fn affinity(host: &Host) -> Cpus {
    let lists: Vec<String> = match unit(host) {
        // systemd merges these lines, and an empty one discards those before it.
        Some(unit) => assignments(&unit, "CPUAffinity")
            .take_while(|list| !list.is_empty())
            .map(|list| list.replace(' ', ","))
            .collect(),
        None => host.field("/proc/self/status", "Cpus_allowed_list:"),
    };
    cpus::from_list(&lists.join(",")).unwrap_or_default()
}

/// The unit, followed by what `systemctl edit` has added.
fn unit(host: &Host) -> Option<String> {
    let read = |folder: &&str| host.text(&format!("{folder}/{UNIT}"));
    let mut text = UNIT_FOLDERS.iter().find_map(read)?;
    let edits = format!("{}/{UNIT}.d", UNIT_FOLDERS[0]);
    for name in host.names(&edits).iter().filter(|n| n.ends_with(".conf")) {
        text += "\n";
        text += &host.text(&format!("{edits}/{name}")).unwrap_or_default();
    }
    Some(text)
}

/// The last `KEY=BOTH` or `KEY=SOFT:HARD`.
fn assigned(unit: &str, key: &str) -> Vec<String> {
    let values = assignments(unit, key)
        .take(1)
        .flat_map(|value| value.split(':'));
    values.map(str::to_owned).collect()
}

/// The values of `key`, the last one first.
fn assignments<'a>(unit: &'a str, key: &'a str) -> impl Iterator<Item = &'a str> {
    let pairs = unit.lines().rev().filter_map(|line| line.split_once('='));
    pairs.filter_map(move |(name, value)| (name.trim() == key).then_some(value.trim()))
}

fn number(text: &str) -> Option<u64> {
    if ["infinity", "unlimited"].contains(&text) {
        return Some(u64::MAX);
    }
    let units = [("K", 10), ("M", 20), ("G", 30), ("T", 40), ("", 0)];
    units.into_iter().find_map(|(unit, shift)| {
        let count: u64 = text.strip_suffix(unit)?.parse().ok()?;
        Some(count.saturating_mul(1 << shift))
    })
}
