//! Runs the probes of the table.

use std::path::Path;

use super::machine::{Broker, Machine};
use super::{disk, interrupts, limits, processor, system};
use crate::finding::Finding;
use crate::host::{Device, Disks, Host, Mount};
use crate::table::{Probe, Selection, Setting};

/// The result of comparing a host with the table of recommended settings.
#[derive(Debug)]
pub struct Survey/*>HostReport*/ {
    /// The findings in the table's order. Each selected setting has at least one.
    pub findings: Vec<Finding>,
    /// The CPUs that the broker has or should get, ascending.
    pub cpus: Vec<usize>,
    /// The names of the physical disks that back the data directory.
    pub disks: Vec<String>,
}

/// Checks the selected settings of a host. It only reads, and doesn't need root. A setting that the
/// host doesn't expose is `Unknown`.
pub fn survey/*>inspect_host*/(host: &Host, broker: &Broker, selection: &Selection) -> Survey {
    let machine = Machine::of(host, broker);
    let mut findings = Vec::new();
    for setting in Setting::all().iter().filter(|s| selection.has(&s.id)) {
        let setting_findings = probe(&machine, setting);
        // A probe that runs per device returns nothing if there is no such device.
        if setting_findings.is_empty() {
            findings.push(Finding::about(setting, "this host"));
        }
        findings.extend(setting_findings);
    }
    Survey {
        findings,
        cpus: machine.layout.broker.iter().copied().collect(),
        disks: machine.disks.physical.into_iter().map(|d| d.name).collect(),
    }
}

/// Returns a warning, with the remedy, for each setting that keeps flushes in `data_dir` from
/// reaching its disks.
///
/// `data_dir` is an absolute path. Only the mounts and these disks are read, which is cheap enough
/// for every start of a broker.
pub fn dropped_flushes/*>dropped_flush_warnings*/(host: &Host, data_dir: &Path) -> Vec<String> {
    let Some(mount) = Mount::of(host, data_dir) else {
        return Vec::new();
    };
    let disks = Disks::below(host, &mount);
    let mut findings = Vec::new();
    for setting in Setting::all() {
        let new_finding = |subject: &str| Finding::about(setting, subject);
        match setting.probe {
            Probe::WriteCache => {
                findings.extend(
                    disks
                        .all()
                        .map(|d| disk::write_cache(host, new_finding(&d.name), d)),
                );
            }
            Probe::Barriers => {
                findings.push(disk::barriers(Some(&mount), new_finding(&data_dir.to_string_lossy())))
            }
            _ => {}
        }
    }
    let warning = |finding: &Finding| {
        let name = &finding.name;
        let current = finding.now.as_ref()?;
        let remedy = finding.verdict.by_hand()?;
        Some(format!(
            "flushes don't reach the disk ({name}: {current}), so {remedy}"
        ))
    };
    findings.iter().filter_map(warning).collect()
}

/// Runs a setting's probe, and returns one finding for the host or one per device.
fn probe/*>run_probe*/(machine: &Machine, setting: &'static Setting) -> Vec<Finding> {
    /// A probe that checks one disk or network card.
    type DeviceProbe = fn(&Machine, Finding, &Device) -> Finding;
    let on_host = |probe: fn(&Machine, Finding) -> Finding| {
        vec![probe(machine, Finding::about(setting, &machine.data))]
    };
    let on_devices = |devices: &mut dyn Iterator<Item = &Device>, probe: DeviceProbe| {
        let findings = devices.map(|d| probe(machine, Finding::about(setting, &d.name), d));
        findings.collect::<Vec<_>>()
    };
    let disks = &machine.disks;
    let cards = &machine.cards;
    match setting.probe {
        Probe::Sysctl => on_host(system::sysctl),
        Probe::File => on_host(system::file),
        Probe::Kernel => on_host(system::kernel),
        Probe::IoUring => on_host(system::io_uring),
        Probe::Seccomp => on_host(system::seccomp),
        Probe::ClockSource => on_host(system::clock_source),
        Probe::Swap => on_host(system::swap),
        Probe::OpenFiles => vec![limits::limit(machine.host, setting, &limits::OPEN_FILES)],
        Probe::LockedMemory => vec![limits::limit(machine.host, setting, &limits::LOCKED_MEMORY)],
        Probe::Cores => on_host(processor::cores),
        Probe::Governor => on_host(processor::governor),
        Probe::IdleStates => on_host(processor::idle_states),
        Probe::Numa => on_devices(&mut machine.devices(), processor::numa),
        Probe::NetworkInterrupts => on_devices(&mut cards.iter(), interrupts::movable),
        Probe::DiskInterrupts => on_devices(&mut disks.physical.iter(), interrupts::movable),
        Probe::ManagedInterrupts => on_devices(&mut machine.devices(), interrupts::managed),
        Probe::PacketSteering => on_devices(&mut cards.iter(), interrupts::packet_steering),
        Probe::Irqbalance => on_host(interrupts::irqbalance),
        Probe::Queue => on_devices(&mut disks.with_queues(machine.host), disk::queue),
        Probe::WriteCache => on_devices(&mut disks.all(), |machine, finding, disk| {
            disk::write_cache(machine.host, finding, disk)
        }),
        Probe::DiskKind => on_devices(&mut disks.physical.iter(), disk::kind),
        Probe::FileSystem => on_host(disk::file_system),
        Probe::AccessTimes => on_host(disk::access_times),
        Probe::Barriers => on_host(|machine, finding| disk::barriers(machine.mount.as_ref(), finding)),
        Probe::Trim => on_host(disk::trim),
    }
}
