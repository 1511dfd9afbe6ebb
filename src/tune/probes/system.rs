//! The kernel: its version, io_uring, sysctls, the clock and swap.

use super::machine::Machine;
use crate::finding::Finding;
use crate::value::{Change, Form};

const CLOCK: &str = "/sys/devices/system/clocksource/clocksource0";

pub(super) fn sysctl(machine: &Machine, row: Finding) -> Finding {
    let path = format!("/proc/sys/{}", row.setting.id.replace('.', "/"));
    machine.compare(row, [path])
}

pub(super) fn file(machine: &Machine, row: Finding) -> Finding {
    let path = row.setting.path.clone();
    machine.compare(row, [path])
}

pub(super) fn kernel(machine: &Machine, row: Finding) -> Finding {
    let version = |text: &str| -> Option<(u32, u32)> {
        let mut numbers = text.split(|c: char| !c.is_ascii_digit());
        Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
    };
    let release = machine.host.line("/proc/sys/kernel/osrelease");
    let release = release.unwrap_or_default();
    let want = &row.setting.want;
    match version(&release) {
        None => row,
        now if now >= version(want) => row.good(release),
        _ => row.manual(release, &format!("{want} or later")),
    }
}

/// An operator who has given io_uring to one group has decided already.
pub(super) fn io_uring(machine: &Machine, row: Finding) -> Finding {
    let read = |name| machine.host.line(&format!("/proc/sys/kernel/{name}"));
    match (read("io_uring_disabled"), read("io_uring_group")) {
        (Some(level), Some(group)) if level == "1" && group != "-1" => {
            row.note(format!("1, allowed to group {group}"))
        }
        _ => sysctl(machine, row),
    }
}

/// No file says what a filter forbids.
pub(super) fn seccomp(machine: &Machine, row: Finding) -> Finding {
    match machine.host.field("/proc/self/status", "Seccomp:").first() {
        None => row,
        Some(mode) if mode == "0" => row.good("none"),
        Some(_) => row.note("on"),
    }
}

pub(super) fn clock_source(machine: &Machine, row: Finding) -> Finding {
    let setting = row.setting;
    let form = Form::Text;
    let path = format!("{CLOCK}/current_clocksource");
    let Some(from) = form.read(machine.host, &path) else {
        return row;
    };
    if setting.instead_of(&from).is_none() {
        return row.good(from);
    }
    let offered = machine.host.line(&format!("{CLOCK}/available_clocksource"));
    let offered = offered.unwrap_or_default();
    let is_offered = |good: &&str| offered.split(' ').any(|one| one == *good);
    let Some(to) = setting.good_values().find(is_offered).map(str::to_owned) else {
        return row.manual(from, &setting.want);
    };
    row.change(
        from.clone(),
        to.clone(),
        vec![Change {
            path,
            form,
            from,
            to,
        }],
    )
}

pub(super) fn swap(machine: &Machine, row: Finding) -> Finding {
    // The first line has the names of the columns.
    match machine.host.text("/proc/swaps") {
        None => row,
        Some(table) if table.lines().count() > 1 => row.good_or_manual("on"),
        Some(_) => row.good_or_manual("off"),
    }
}
