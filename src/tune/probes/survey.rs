//! Runs the probes of the table.

use std::path::Path;

use super::machine::{Broker, Machine};
use super::{disk, interrupts, limits, processor, system};
use crate::finding::Finding;
use crate::host::{Device, Disks, Host, Mount};
use crate::table::{Probe, Selection, Setting};

/// A host, compared with the table.
#[derive(Debug)]
pub struct Survey {
    /// In the table's order. Each selected setting has at least one.
    pub findings: Vec<Finding>,
    /// The CPUs that the broker has or should get, ascending.
    pub cpus: Vec<usize>,
    /// The names of the physical disks below the data directory.
    pub disks: Vec<String>,
}

/// Only reads, and needs no root. What the host doesn't show is `Unknown`.
pub fn survey(host: &Host, broker: &Broker, selection: &Selection) -> Survey {
    let machine = Machine::of(host, broker);
    let mut findings = Vec::new();
    for setting in Setting::all().iter().filter(|s| selection.has(&s.id)) {
        let found = probe(&machine, setting);
        if found.is_empty() {
            findings.push(Finding::about(setting, "this host"));
        }
        findings.extend(found);
    }
    Survey {
        findings,
        cpus: machine.layout.broker.iter().copied().collect(),
        disks: machine.disks.physical.into_iter().map(|d| d.name).collect(),
    }
}

/// One sentence, with the remedy, for each setting that keeps flushes of the folder `data` from its disks. `data` is an
/// absolute path. It reads only the mounts and these disks, so that each start can afford it.
pub fn dropped_flushes(host: &Host, data: &Path) -> Vec<String> {
    let Some(mount) = Mount::of(host, data) else {
        return Vec::new();
    };
    let disks = Disks::below(host, &mount);
    let mut findings = Vec::new();
    for setting in Setting::all() {
        let row = |subject: &str| Finding::about(setting, subject);
        match setting.probe {
            Probe::WriteCache => {
                findings.extend(
                    disks
                        .all()
                        .map(|d| disk::write_cache(host, row(&d.name), d)),
                );
            }
            Probe::Barriers => {
                findings.push(disk::barriers(Some(&mount), row(&data.to_string_lossy())))
            }
            _ => {}
        }
    }
    let sentence = |found: &Finding| {
        let name = &found.name;
        let now = found.now.as_ref()?;
        let how = found.verdict.by_hand()?;
        Some(format!(
            "flushes don't reach the disk ({name}: {now}), so {how}"
        ))
    };
    findings.iter().filter_map(sentence).collect()
}

fn probe(machine: &Machine, setting: &'static Setting) -> Vec<Finding> {
    type OfDevice = fn(&Machine, Finding, &Device) -> Finding;
    let of_host = |probe: fn(&Machine, Finding) -> Finding| {
        vec![probe(machine, Finding::about(setting, &machine.data))]
    };
    let of_each = |devices: &mut dyn Iterator<Item = &Device>, probe: OfDevice| {
        let rows = devices.map(|d| probe(machine, Finding::about(setting, &d.name), d));
        rows.collect::<Vec<_>>()
    };
    let disks = &machine.disks;
    let cards = &machine.cards;
    match setting.probe {
        Probe::Sysctl => of_host(system::sysctl),
        Probe::File => of_host(system::file),
        Probe::Kernel => of_host(system::kernel),
        Probe::IoUring => of_host(system::io_uring),
        Probe::Seccomp => of_host(system::seccomp),
        Probe::ClockSource => of_host(system::clock_source),
        Probe::Swap => of_host(system::swap),
        Probe::OpenFiles => vec![limits::limit(machine.host, setting, &limits::OPEN_FILES)],
        Probe::LockedMemory => vec![limits::limit(machine.host, setting, &limits::LOCKED_MEMORY)],
        Probe::Cores => of_host(processor::cores),
        Probe::Governor => of_host(processor::governor),
        Probe::IdleStates => of_host(processor::idle_states),
        Probe::Numa => of_each(&mut machine.devices(), processor::numa),
        Probe::NetworkInterrupts => of_each(&mut cards.iter(), interrupts::movable),
        Probe::DiskInterrupts => of_each(&mut disks.physical.iter(), interrupts::movable),
        Probe::ManagedInterrupts => of_each(&mut machine.devices(), interrupts::managed),
        Probe::PacketSteering => of_each(&mut cards.iter(), interrupts::packet_steering),
        Probe::Irqbalance => of_host(interrupts::irqbalance),
        Probe::Queue => of_each(&mut disks.with_queues(machine.host), disk::queue),
        Probe::WriteCache => of_each(&mut disks.all(), |machine, row, disk| {
            disk::write_cache(machine.host, row, disk)
        }),
        Probe::DiskKind => of_each(&mut disks.physical.iter(), disk::kind),
        Probe::FileSystem => of_host(disk::file_system),
        Probe::AccessTimes => of_host(disk::access_times),
        Probe::Barriers => of_host(|machine, row| disk::barriers(machine.mount.as_ref(), row)),
        Probe::Trim => of_host(disk::trim),
    }
}
