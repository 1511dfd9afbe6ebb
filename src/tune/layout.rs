//! Which CPUs serve partitions, and which are left to interrupts and the kernel.

use std::collections::BTreeSet;

use crate::cpus::Cpus;
use crate::host::{Core, Topology};

/// With fewer physical cores, leaving one to interrupts costs more than it gives.
const CORES_MIN: usize = 4;
/// One of so many physical cores of a NUMA node is left to interrupts.
const CORES_PER_SPARE: usize = 8;
/// What `--cores` takes.
const BROKER_CORES_MAX: usize = 256;

/// The broker's setting `cores`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Cores {
    All,
    /// The first so many CPUs.
    Count(usize),
    Cpus(Vec<usize>),
}

#[derive(Debug)]
pub(crate) struct Layout {
    /// What the broker takes with its present settings.
    pub(crate) configured: Cpus,
    /// Something better, if `configured` has a fault.
    pub(crate) proposed: Option<Cpus>,
    /// What interrupts are kept away from: the operator's choice if it leaves any CPU, and otherwise the proposal.
    pub(crate) broker: Cpus,
    /// Where interrupts may go. Empty on a small machine.
    pub(crate) spare: Cpus,
}

impl Layout {
    /// `device_nodes` has the NUMA nodes of the disks and network cards, as far as they are known.
    pub(crate) fn of(topology: &Topology, choice: &Cores, device_nodes: &BTreeSet<usize>) -> Self {
        let usable = topology.cpus(|_| true);
        let configured: Cpus = match choice {
            Cores::All => usable.clone(),
            Cores::Count(count) => usable.iter().copied().take(*count).collect(),
            Cores::Cpus(cpus) => cpus.iter().copied().collect(),
        };
        let best = propose(topology, device_nodes);
        let exists = configured.is_subset(&topology.online);
        let leaves_some = !usable.is_subset(&configured);
        let threads_taken = |core: &Core| core.threads.intersection(&configured).count();
        let shares_a_core = topology.cores.iter().any(|core| threads_taken(core) > 1);
        let near = topology.cpus(|core| device_nodes.contains(&core.node));
        let is_far =
            !near.is_empty() && near.is_disjoint(&configured) && configured.is_subset(&usable);
        let is_small = topology.cores.len() < CORES_MIN;
        let is_good = exists && (is_small || leaves_some && !shares_a_core && !is_far);
        let broker = if exists && leaves_some {
            configured.clone()
        } else {
            best.clone()
        };
        // An interrupt on the other hyperthread of a broker's core is the second choice.
        let mut spare = topology.cpus(|core| core.threads.is_disjoint(&broker));
        if spare.is_empty() {
            spare = &usable - &broker;
        }
        Self {
            proposed: (!is_good && best != configured).then_some(best),
            configured,
            broker,
            spare,
        }
    }

    /// The spare CPUs on a device's NUMA node, or all of them if it has none.
    pub(crate) fn spare_near(&self, topology: &Topology, node: Option<usize>) -> Cpus {
        let near = &self.spare & &topology.cpus(|core| Some(core.node) == node);
        if near.is_empty() {
            self.spare.clone()
        } else {
            near
        }
    }
}

fn propose(topology: &Topology, device_nodes: &BTreeSet<usize>) -> Cpus {
    if topology.cores.len() < CORES_MIN {
        return topology.cpus(|_| true);
    }
    let cores_of = |node: &usize| -> Vec<&Core> {
        let cores = topology.cores.iter();
        cores.filter(|core| core.node == *node).collect()
    };
    let is_enough = |node| cores_of(node).len() >= CORES_MIN;
    let nodes = if device_nodes.len() == 1 && device_nodes.iter().all(is_enough) {
        device_nodes.clone()
    } else {
        topology.cores.iter().map(|core| core.node).collect()
    };
    let taken = nodes.iter().flat_map(|node| {
        let cores = cores_of(node);
        let spare = match cores.len() {
            ..CORES_MIN => 0,
            count => count.div_ceil(CORES_PER_SPARE),
        };
        cores.into_iter().skip(spare)
    });
    let first_threads = taken.filter_map(|core| core.threads.first().copied());
    first_threads.take(BROKER_CORES_MAX).collect()
}
