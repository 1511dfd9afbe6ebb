//! Keeps interrupts, and the work that follows them, away from the broker's CPUs.

use super::machine::Machine;
use crate::cpus::{self, Cpus};
use crate::finding::Finding;
use crate::host::{Device, Host};
use crate::value::{Change, Form};

const IRQBALANCE_SETTINGS: [&str; 2] = ["/etc/default/irqbalance", "/etc/sysconfig/irqbalance"];

/// One of the kernel's files that names CPUs.
struct Affinity {
    path: String,
    cpus: Cpus,
}

impl Affinity {
    fn read(machine: &Machine, form: Form, path: String) -> Option<Self> {
        let cpus = form.cpus(&form.read(machine.host, &path)?)?;
        Some(Self { path, cpus })
    }

    fn change(&self, form: Form, to: &Cpus) -> Change {
        Change {
            path: self.path.clone(),
            form,
            from: form.spell(&self.cpus),
            to: form.spell(to),
        }
    }
}

/// Each interrupt gets one CPU, in turns. Given several, an interrupt controller may send all to the first.
pub(super) fn movable(machine: &Machine, row: Finding, device: &Device) -> Finding {
    let (_, interrupts) = managed_and_movable(machine, device);
    if interrupts.is_empty() {
        return row;
    }
    let now = cpus::named(&union(&interrupts));
    let near = machine.layout.spare_near(&machine.topology, device.node);
    let mut proposed = Cpus::new();
    let mut changes = Vec::new();
    for (interrupt, cpu) in interrupts.iter().zip(near.iter().cycle()) {
        if interrupt.cpus.is_subset(&machine.layout.spare) {
            proposed.extend(&interrupt.cpus);
        } else {
            proposed.insert(*cpu);
            changes.push(interrupt.change(Form::CpuList, &[*cpu].into()));
        }
    }
    row.change(now, cpus::named(&proposed), changes)
}

pub(super) fn managed(machine: &Machine, row: Finding, device: &Device) -> Finding {
    let (interrupts, _) = managed_and_movable(machine, device);
    if interrupts.is_empty() {
        return row.good("none");
    }
    let layout = &machine.layout;
    let now = cpus::named(&union(&interrupts));
    let avoided = avoided_at_boot(machine);
    // The kernel chooses among the CPUs of an interrupt's own mask, and never beyond them.
    let has_choice = |interrupt: &Affinity| {
        let exposed = &(&interrupt.cpus & &layout.broker) - &avoided;
        !exposed.is_empty() && !interrupt.cpus.is_disjoint(&layout.spare)
    };
    if !interrupts.iter().any(has_choice) {
        return row.note(now);
    }
    let broker = cpus::list(&layout.broker);
    row.manual(now, &broker).shown_as(format!("avoid {broker}"))
}

pub(super) fn packet_steering(machine: &Machine, row: Finding, card: &Device) -> Finding {
    let folder = format!("{}/queues", card.folder);
    let form = Form::CpuMask;
    let numbers = machine.host.numbered(&folder, "rx-").into_iter();
    let read = |queue| Affinity::read(machine, form, format!("{folder}/rx-{queue}/rps_cpus"));
    let queues: Vec<Affinity> = numbers.filter_map(read).collect();
    if queues.is_empty() {
        return row;
    }
    let near = machine.layout.spare_near(&machine.topology, card.node);
    let is_wrong = |q: &&Affinity| !near.is_empty() && !q.cpus.is_subset(&machine.layout.spare);
    let changes = queues
        .iter()
        .filter(is_wrong)
        .map(|q| q.change(form, &near));
    row.change(
        cpus::named(&union(&queues)),
        cpus::named(&near),
        changes.collect(),
    )
}

pub(super) fn irqbalance(machine: &Machine, row: Finding) -> Finding {
    let host = machine.host;
    let mut processes = host.numbered("/proc", "").into_iter();
    let is_it =
        |pid: &usize| host.line(&format!("/proc/{pid}/comm")).as_deref() == Some("irqbalance");
    let Some(pid) = processes.find(is_it) else {
        return row.good("not running");
    };
    let banned = banned_by_irqbalance(host, pid).unwrap_or_default();
    let now = if banned.is_empty() {
        "running".to_owned()
    } else {
        format!("avoids {}", cpus::list(&banned))
    };
    let spare = &machine.layout.spare;
    let to_ban = &machine.topology.online - spare;
    if spare.is_empty() || to_ban.is_subset(&banned) {
        return row.good(now);
    }
    let to_ban = cpus::list(&to_ban);
    row.manual(now, &to_ban).shown_as(format!("avoid {to_ban}"))
}

/// As irqbalance decides: by the mask, else by the list, else by the kernel's command line. Only root may read the
/// environment of the process. Others read the file that it comes from, where the last line of a name counts.
fn banned_by_irqbalance(host: &Host, pid: usize) -> Option<Cpus> {
    let of_file = || IRQBALANCE_SETTINGS.iter().find_map(|path| host.text(path));
    let text = host
        .text(&format!("/proc/{pid}/environ"))
        .or_else(of_file)
        .unwrap_or_default();
    let value = |name: &str| {
        let mut pairs = text
            .rsplit(['\0', '\n'])
            .filter_map(|line| line.split_once('='));
        let (_, value) = pairs.find(|(key, _)| key.trim() == name)?;
        Some(value.trim().trim_matches(['"', '\''])).filter(|value| !value.is_empty())
    };
    let of_kernel =
        |file: &str| cpus::from_list(&host.line(&format!("/sys/devices/system/cpu/{file}"))?);
    match (
        value("IRQBALANCE_BANNED_CPUS"),
        value("IRQBALANCE_BANNED_CPULIST"),
    ) {
        (Some(mask), _) => cpus::from_mask(mask),
        (None, Some(list)) => cpus::from_list(list),
        (None, None) => Some(
            ["isolated", "nohz_full"]
                .into_iter()
                .filter_map(of_kernel)
                .flatten()
                .collect(),
        ),
    }
}

/// Newer kernels make the file of a managed interrupt read-only.
fn managed_and_movable(machine: &Machine, device: &Device) -> (Vec<Affinity>, Vec<Affinity>) {
    let numbers = device.interrupts.iter();
    let paths = numbers.map(|number| format!("/proc/irq/{number}/smp_affinity_list"));
    let all = paths.filter_map(|path| Affinity::read(machine, Form::CpuList, path));
    all.partition(|one| machine.host.is_read_only(&one.path) || machine.managed.contains(&one.path))
}

/// The list of `isolcpus=managed_irq,LIST` on the kernel's command line. Other flags may stand before the list.
fn avoided_at_boot(machine: &Machine) -> Cpus {
    let line = machine.host.line("/proc/cmdline").unwrap_or_default();
    let values = line.split(' ').filter_map(|w| w.strip_prefix("isolcpus="));
    let parts = values
        .filter(|value| value.contains("managed_irq"))
        .flat_map(|v| v.split(','));
    parts.filter_map(cpus::from_list).flatten().collect()
}

fn union(files: &[Affinity]) -> Cpus {
    files.iter().flat_map(|file| &file.cpus).copied().collect()
}
