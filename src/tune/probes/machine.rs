//! What several probes need, read once.

use std::collections::BTreeSet;
use std::path::PathBuf;

use crate::finding::Finding;
use crate::former::Former;
use crate::host::{Device, Disks, Host, Mount, Topology, network_cards};
use crate::layout::{Cores, Layout};
use crate::value::{Change, Form};

/// The settings of the broker that a host is tuned for.
#[derive(Clone, Debug)]
pub struct Broker {
    /// An absolute path. The folder need not exist yet.
    pub data: PathBuf,
    pub cores: Cores,
}

pub(super) struct Machine<'a> {
    pub(super) host: &'a Host,
    /// The data directory, for the names of rows.
    pub(super) data: String,
    pub(super) mount: Option<Mount>,
    pub(super) disks: Disks,
    pub(super) cards: Vec<Device>,
    pub(super) topology: Topology,
    pub(super) layout: Layout,
    /// The files of interrupts that an `apply` of this boot could not move.
    pub(super) managed: BTreeSet<String>,
}

impl<'a> Machine<'a> {
    pub(super) fn of(host: &'a Host, broker: &Broker) -> Self {
        let mount = Mount::of(host, &broker.data);
        let disks = mount.as_ref().map(|mount| Disks::below(host, mount));
        let disks = disks.unwrap_or_default();
        let cards = network_cards(host);
        let topology = Topology::of(host);
        let devices = disks.physical.iter().chain(&cards);
        let nodes = devices.filter_map(|device| device.node).collect();
        Self {
            host,
            data: broker.data.display().to_string(),
            layout: Layout::of(&topology, &broker.cores, &nodes),
            // Without the file, such an interrupt is proposed once more.
            managed: Former::load(host).unwrap_or_default().managed,
            mount,
            disks,
            cards,
            topology,
        }
    }

    pub(super) fn devices(&self) -> impl Iterator<Item = &Device> {
        self.disks.physical.iter().chain(&self.cards)
    }

    /// Compares files that should all have the table's value. Unknown if the host has none of them.
    pub(super) fn compare(&self, row: Finding, paths: impl IntoIterator<Item = String>) -> Finding {
        let form = Form::Text;
        let read = |path: String| Some((form.read(self.host, &path)?, path));
        let found: Vec<(String, String)> = paths.into_iter().filter_map(read).collect();
        if found.is_empty() {
            return row;
        }
        let now = form.summary(found.iter().map(|(value, _)| &**value));
        let changes = found.into_iter().filter_map(|(from, path)| {
            let to = row.setting.instead_of(&from)?;
            Some(Change {
                path,
                form,
                from,
                to,
            })
        });
        let changes: Vec<Change> = changes.collect();
        let proposed = form.summary(changes.iter().map(|change| &*change.to));
        row.change(now, proposed, changes)
    }
}
