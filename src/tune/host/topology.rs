//! Physical cores, their hyperthreads, and NUMA nodes.

use std::collections::BTreeMap;

use super::files::Host;
use crate::cpus::{self, CpuSet};

/// A physical CPU core with its hyperthreads.
#[derive(Debug)]
pub(crate) struct PhysicalCore {
    /// The core's logical CPUs. There is at least one.
    pub(crate) threads: CpuSet,
    pub(crate) numa_node: usize,
}

/// The host's logical CPUs, grouped into physical cores.
#[derive(Debug)]
pub(crate) struct CpuTopology {
    /// All online CPUs, including isolated ones.
    pub(crate) online: CpuSet,
    /// The physical cores, ordered by their first CPU. CPUs of `isolcpus` are left out: a process
    /// can't use them unless it was started on them.
    pub(crate) cores: Vec<PhysicalCore>,
}

impl CpuTopology {
    /// Reads the topology from `/sys/devices/system`.
    pub(crate) fn read(host: &Host) -> Self {
        let read_list = |path: &str| {
            let text = host.read_line(&format!("/sys/devices/system/{path}"));
            text.and_then(|t| cpus::parse_list(&t)).unwrap_or_default()
        };

        let mut node_by_cpu = BTreeMap::new();
        for node in host.list_numbered("/sys/devices/system/node", "node") {
            let cpus = read_list(&format!("node/node{node}/cpulist"));
            node_by_cpu.extend(cpus.into_iter().map(|cpu| (cpu, node)));
        }

        let online = read_list("cpu/online");
        let mut remaining = &online - &read_list("cpu/isolated");
        let mut cores = Vec::new();
        while let Some(cpu) = remaining.pop_first() {
            let mut threads =
                &read_list(&format!("cpu/cpu{cpu}/topology/thread_siblings_list")) & &remaining;
            remaining = &remaining - &threads;
            threads.insert(cpu);
            let node = node_by_cpu.get(&cpu).copied().unwrap_or(0);
            cores.push(PhysicalCore {
                threads,
                numa_node: node,
            });
        }

        Self { online, cores }
    }

    /// Returns the logical CPUs of all cores that satisfy `predicate`.
    pub(crate) fn cpus_where(&self, predicate: impl Fn(&PhysicalCore) -> bool) -> CpuSet {
        let cores = self.cores.iter().filter(|core| predicate(core));
        cores.flat_map(|core| &core.threads).copied().collect()
    }

    pub(crate) fn has_several_numa_nodes(&self) -> bool {
        self.cores
            .windows(2)
            .any(|pair| pair[0].numa_node != pair[1].numa_node)
    }
}
