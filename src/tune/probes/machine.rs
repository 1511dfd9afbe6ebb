//! The facts about a host that several probes need, read once.

use std::collections::BTreeSet;
use std::path::PathBuf;

use crate::finding::Finding;
use crate::former::Former;
use crate::host::{Device, Disks, Host, Mount, Topology, network_cards};
use crate::layout::{Cores, Layout};
use crate::value::{Change, Form};

/// The settings of the broker that a host is tuned for.
#[derive(Clone, Debug)]
pub struct Broker/*>TuningTarget*/ {
    /// The absolute path of the data directory, which need not exist yet.
    pub data/*>data_dir*/: PathBuf,
    pub cores: Cores,
}

/// The mount, devices and CPU layout of a host, read once and shared by all probes.
pub(super) struct Machine/*>ProbeContext*/<'a> {
    pub(super) host: &'a Host,
    /// The data directory, as the names of findings show it.
    pub(super) data/*>data_dir*/: String,
    /// The mount that contains the data directory.
    pub(super) mount: Option<Mount>,
    /// The block devices that back the data directory.
    pub(super) disks: Disks,
    pub(super) cards/*>network_cards*/: Vec<Device>,
    pub(super) topology: Topology,
    pub(super) layout: Layout,
    /// The affinity files of interrupts that an `apply` of this boot could not move.
    pub(super) managed/*>managed_irq_files*/: BTreeSet<String>,
}

impl<'a> Machine<'a> {
    /// Discovers the host's devices and CPUs, and computes the CPU layout for `broker`.
    pub(super) fn of/*>read*/(host: &'a Host, broker: &Broker) -> Self {
        let mount = Mount::of(host, &broker.data);
        let disks = mount.as_ref().map(|mount| Disks::below(host, mount));
        let disks = disks.unwrap_or_default();
        let cards = network_cards(host);
        let topology = Topology::of(host);
        let devices = disks.physical.iter().chain(&cards);
        let numa_nodes = devices.filter_map(|device| device.node).collect();
        Self {
            host,
            data: broker.data.display().to_string(),
            layout: Layout::of(&topology, &broker.cores, &numa_nodes),
            // If the saved state can't be read, moving these interrupts is merely proposed again.
            managed: Former::load(host).unwrap_or_default().managed,
            mount,
            disks,
            cards,
            topology,
        }
    }

    /// Returns the physical disks of the data directory, and the network cards.
    pub(super) fn devices(&self) -> impl Iterator<Item = &Device> {
        self.disks.physical.iter().chain(&self.cards)
    }

    /// Checks that all files have the table's value, and plans a write to each that doesn't. The
    /// verdict stays `Unknown` if the host has none of the files.
    pub(super) fn compare/*>check_files*/(&self, finding: Finding, paths: impl IntoIterator<Item = String>) -> Finding {
        let form = Form::Text;
        let read = |path: String| Some((form.read(self.host, &path)?, path));
        let values: Vec<(String, String)> = paths.into_iter().filter_map(read).collect();
        if values.is_empty() {
            return finding;
        }
        let current = form.summary(values.iter().map(|(value, _)| &**value));
        let changes = values.into_iter().filter_map(|(from, path)| {
            let to = finding.setting.instead_of(&from)?;
            Some(Change {
                path,
                form,
                from,
                to,
            })
        });
        let changes: Vec<Change> = changes.collect();
        let proposed = form.summary(changes.iter().map(|change| &*change.to));
        finding.change(current, proposed, changes)
    }
}
