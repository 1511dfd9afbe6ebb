//! Network cards, and the disks below a mount.

use super::files::Host;
use super::mounts::Mount;

/// A disk or a network card.
#[derive(Clone, Debug)]
pub(crate) struct Device {
    pub(crate) name: String,
    /// Below `/sys/devices`.
    pub(crate) folder: String,
    /// None if the firmware doesn't say.
    pub(crate) node: Option<usize>,
    pub(crate) interrupts: Vec<usize>,
}

/// The block devices that a mount's writes pass.
#[derive(Debug, Default)]
pub(crate) struct Disks {
    /// Those at the bottom.
    pub(crate) physical: Vec<Device>,
    /// Those above: md, device mapper, and the head of a multipath NVMe namespace.
    pub(crate) stacked: Vec<Device>,
}

/// The cards that are in use. Bonds, bridges and VLANs have no hardware: the cards below them are listed.
pub(crate) fn network_cards(host: &Host) -> Vec<Device> {
    let names = host.names("/sys/class/net").into_iter();
    let folders = names.filter_map(|name| host.resolve(format!("/sys/class/net/{name}")));
    let is_used = |folder: &String| {
        let state = host.line(&format!("{folder}/operstate"));
        host.has(&format!("{folder}/device")) && state.is_none_or(|state| state != "down")
    };
    let used = folders.filter(is_used);
    used.map(|folder| Device::at(host, folder)).collect()
}

impl Disks {
    pub(crate) fn below(host: &Host, mount: &Mount) -> Self {
        // Btrfs has device numbers of its own, so its source must tell.
        let by_source = || {
            let source = host.resolve(&mount.source)?;
            host.resolve(format!(
                "/sys/class/block/{}",
                source.strip_prefix("/dev/")?
            ))
        };
        let top = host.resolve(format!("/sys/dev/block/{}", mount.device));
        Self::starting_at(host, top.or_else(by_source))
    }

    /// The device with this folder, and all below it.
    pub(crate) fn starting_at(host: &Host, top: Option<String>) -> Self {
        let mut waiting: Vec<String> = top.into_iter().collect();
        let mut disks = Self::default();
        while let Some(mut folder) = waiting.pop() {
            if host.has(&format!("{folder}/partition")) {
                folder.truncate(folder.rfind('/').unwrap_or(0));
            }
            if disks.all().any(|known| known.folder == folder) {
                continue;
            }
            let device = Device::at(host, folder);
            let below = device.lower_devices(host);
            if below.is_empty() {
                disks.physical.push(device)
            } else {
                disks.stacked.push(device)
            }
            waiting.extend(below.into_iter().rev());
        }
        disks
    }

    /// Most stacked devices pass requests on at once. One of dm-multipath queues them, and offers a choice of schedulers.
    pub(crate) fn with_queues(&self, host: &Host) -> impl Iterator<Item = &Device> {
        let queuing = self.stacked.iter().filter(move |device| {
            let schedulers = host.line(&format!("{}/queue/scheduler", device.folder));
            schedulers.is_some_and(|offer| offer.contains('['))
        });
        queuing.chain(&self.physical)
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Device> {
        self.stacked.iter().chain(&self.physical)
    }
}

impl Device {
    fn at(host: &Host, folder: String) -> Self {
        let name = folder.rsplit('/').next().unwrap_or_default().to_owned();
        // The nearest PCI function above it. Those further up are bridges, with interrupts of their own.
        let mut above = folder.rmatch_indices('/').map(|(end, _)| &folder[..end]);
        let is_function = |at: &&str| {
            at.starts_with("/sys/devices/")
                && (host.has(&format!("{at}/irq")) || host.has(&format!("{at}/msi_irqs")))
        };
        let function = above.find(is_function);
        let number = |file: &str| -> Option<usize> {
            host.line(&format!("{}/{file}", function?))?.parse().ok()
        };
        let msi = function.map(|at| host.numbered(&format!("{at}/msi_irqs"), ""));
        let interrupts = match (msi.unwrap_or_default(), number("irq")) {
            (msi, _) if !msi.is_empty() => msi,
            (_, Some(line @ 1..)) => vec![line],
            _ => interrupts_named(host, &name),
        };
        Self {
            node: number("numa_node"),
            interrupts,
            name,
            folder,
        }
    }

    fn lower_devices(&self, host: &Host) -> Vec<String> {
        let slaves = format!("{}/slaves", self.folder);
        let names = host.names(&slaves).into_iter();
        let mut links: Vec<String> = names.map(|name| format!("{slaves}/{name}")).collect();
        // The namespace nvme0n1 of a subsystem is reached by the paths nvme0c0n1, nvme0c1n1 and so on.
        if self.folder.contains("/nvme-subsystem/")
            && let Some((subsystem, namespace)) = self.name.rsplit_once('n')
        {
            let start = format!("{subsystem}c");
            let end = format!("n{namespace}");
            let names = host.names("/sys/block").into_iter();
            let paths = names.filter(|name| name.starts_with(&start) && name.ends_with(&end));
            links.extend(paths.map(|name| format!("/sys/block/{name}")));
        }
        links.iter().filter_map(|link| host.resolve(link)).collect()
    }
}

/// For devices without PCI, as under Xen: their lines in `/proc/interrupts` end with `eth0` or `eth0-q0-rx`.
fn interrupts_named(host: &Host, name: &str) -> Vec<usize> {
    let table = host.text("/proc/interrupts").unwrap_or_default();
    let numbers = table.lines().filter_map(|line| {
        let rest = line.split_whitespace().last()?.strip_prefix(name)?;
        let number = line.split_once(':')?.0.trim().parse().ok()?;
        (rest.is_empty() || rest.starts_with('-')).then_some(number)
    });
    numbers.collect()
}
