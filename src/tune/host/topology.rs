//! Physical cores, their hyperthreads, and NUMA nodes.

use std::collections::BTreeMap;

use super::files::Host;
use crate::cpus::{self, Cpus};

/// One physical core.
#[derive(Debug)]
pub(crate) struct Core {
    /// At least one.
    pub(crate) threads: Cpus,
    pub(crate) node: usize,
}

#[derive(Debug)]
pub(crate) struct Topology {
    pub(crate) online: Cpus,
    /// By their first CPU. CPUs of `isolcpus` are left out: a process can't use them unless it was started there.
    pub(crate) cores: Vec<Core>,
}

impl Topology {
    pub(crate) fn of(host: &Host) -> Self {
        let list = |path: &str| {
            let text = host.line(&format!("/sys/devices/system/{path}"));
            text.and_then(|t| cpus::from_list(&t)).unwrap_or_default()
        };
        let mut nodes = BTreeMap::new();
        for node in host.numbered("/sys/devices/system/node", "node") {
            let cpus = list(&format!("node/node{node}/cpulist"));
            nodes.extend(cpus.into_iter().map(|cpu| (cpu, node)));
        }
        let online = list("cpu/online");
        let mut left = &online - &list("cpu/isolated");
        let mut cores = Vec::new();
        while let Some(cpu) = left.pop_first() {
            let mut threads = &list(&format!("cpu/cpu{cpu}/topology/thread_siblings_list")) & &left;
            left = &left - &threads;
            threads.insert(cpu);
            let node = nodes.get(&cpu).copied().unwrap_or(0);
            cores.push(Core { threads, node });
        }
        Self { online, cores }
    }

    /// All CPUs of the cores that pass.
    pub(crate) fn cpus(&self, passes: impl Fn(&Core) -> bool) -> Cpus {
        let cores = self.cores.iter().filter(|core| passes(core));
        cores.flat_map(|core| &core.threads).copied().collect()
    }

    pub(crate) fn has_several_nodes(&self) -> bool {
        self.cores.windows(2).any(|two| two[0].node != two[1].node)
    }
}
