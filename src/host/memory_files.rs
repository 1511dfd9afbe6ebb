//! Reads the limits on this process's memory and their use, from `/proc` and `/sys`.
//!
//! A `root` is the directory that contains `proc` and `sys`.

use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};

use super::kernel_files::KernelFiles;

/// The smallest number that cgroup v1 may show in place of "no limit".
const UNLIMITED_BYTES_MIN: u64 = 1 << 62;

/// Some memory from which this process allocates: the host's, its NUMA nodes', or a cgroup's.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct MemoryPool {
    pub(crate) total_bytes: u64,
    /// The part that is free, or that the kernel can take from its page cache.
    pub(crate) available_bytes: u64,
}

/// The names of the files and statistics of one version of cgroups.
struct CgroupVersion {
    mount: &'static str,
    /// The files with limits. The first has the one at which the kernel kills.
    limit_files: &'static [&'static str],
    usage_file: &'static str,
    reclaimable_key: &'static str,
}

const CGROUP_V1: CgroupVersion = CgroupVersion {
    mount: "sys/fs/cgroup/memory",
    limit_files: &["memory.limit_in_bytes"],
    usage_file: "memory.usage_in_bytes",
    reclaimable_key: "total_inactive_file",
};
const CGROUP_V2: CgroupVersion = CgroupVersion {
    mount: "sys/fs/cgroup",
    limit_files: &["memory.max", "memory.high"],
    usage_file: "memory.current",
    reclaimable_key: "inactive_file",
};

/// The cgroup that accounts for this process's memory, with its visible ancestors.
struct MemoryCgroups<'a> {
    files: &'a KernelFiles,
    version: &'static CgroupVersion,
    /// The directories that exist, from the process's own group up to the root of the mount.
    dirs: Vec<PathBuf>,
}

/// Returns the minimum of the host's memory and the limits of the process's cgroups. A value that
/// can't be read counts as unlimited.
pub fn memory_limit_bytes(root: &Path) -> u64 {
    let files = &KernelFiles::new(root);
    let host_bytes = find_kib(&files.read("proc/meminfo"), "MemTotal:");
    let cgroup_bytes = lowest_cgroup_limit(files, |version| &version.limit_files[..1]);
    cgroup_bytes.min(host_bytes.unwrap_or(u64::MAX))
}

/// Returns the lowest of the limits that only lower the default budgets: `memory.high` in the
/// process's cgroups, a limit of cgroup v1 above its container, the memory of the NUMA nodes that
/// it is confined to, and the commit limit. A value that can't be read counts as unlimited.
pub fn preferred_memory_bytes(root: &Path) -> u64 {
    let files = &KernelFiles::new(root);
    let numa_memory = allowed_numa_memory(files, &files.read("proc/self/status"));
    let cgroups = MemoryCgroups::find(files, &files.read("proc/self/cgroup"));

    let limits = [
        Some(lowest_cgroup_limit(files, |version| &version.limit_files[1..])),
        cgroups.and_then(|cgroups| cgroups.inherited_limit_bytes()),
        numa_memory.map(|pool| pool.total_bytes),
        commit_limit_bytes(files),
    ];
    limits
        .into_iter()
        .flatten()
        .filter(|bytes| *bytes < UNLIMITED_BYTES_MIN)
        .min()
        .unwrap_or(u64::MAX)
}

/// Returns how much memory all processes together may map, if the kernel enforces that
/// (`vm.overcommit_memory=2`).
fn commit_limit_bytes(files: &KernelFiles) -> Option<u64> {
    if files.read_number("proc/sys/vm/overcommit_memory") != Some(2) {
        return None;
    }
    find_kib(&files.read("proc/meminfo"), "CommitLimit:")
}

/// Returns the lowest number that these files have in the process's cgroups.
fn lowest_cgroup_limit(files: &KernelFiles, names: fn(&CgroupVersion) -> &[&str]) -> u64 {
    let groups = files.read("proc/self/cgroup");
    let Some(MemoryCgroups { version, dirs, .. }) = MemoryCgroups::find(files, &groups) else {
        return u64::MAX;
    };

    let paths = (dirs.iter()).flat_map(|dir| names(version).iter().map(|name| dir.join(name)));
    paths.filter_map(|path| files.read_number(path)).min().unwrap_or(u64::MAX)
}

/// Returns all pools from which this process allocates. Returns `None` if one can't be read, or if
/// one may exist that the process can't see.
///
/// Also returns `None` under a commit limit. A cache that shrinks keeps its mappings, so it could
/// never give that memory back.
pub(crate) fn memory_pools(files: &KernelFiles) -> Option<Vec<MemoryPool>> {
    if commit_limit_bytes(files).is_some() {
        return None;
    }

    let meminfo = files.read("proc/meminfo");
    let mut pools = vec![MemoryPool {
        total_bytes: find_kib(&meminfo, "MemTotal:")?,
        available_bytes: find_kib(&meminfo, "MemAvailable:")?,
    }];

    let status = files.read_if_present("proc/self/status")?;
    pools.extend(allowed_numa_memory(files, &status));
    let groups = files.read_if_present("proc/self/cgroup")?;
    if let Some(cgroups) = MemoryCgroups::find(files, &groups) {
        pools.extend(cgroups.pools()?);
    }

    // Memory that has become free because this process was swapped out is not for it to take again.
    let swapped_bytes = find_kib(&status, "VmSwap:").unwrap_or(0);
    for pool in &mut pools {
        pool.available_bytes = pool.available_bytes.saturating_sub(swapped_bytes);
    }
    Some(pools)
}

/// Returns the number of TCP sockets in this process's network namespace.
pub(crate) fn tcp_socket_count(files: &KernelFiles) -> u64 {
    let counts = [("sockstat", "TCP:"), ("sockstat6", "TCP6:")].map(|(file, protocol)| {
        let text = files.read(format!("proc/self/net/{file}"));
        let line = text.lines().find(|line| line.starts_with(protocol))?;
        find_number(line, "inuse")
    });
    counts.into_iter().flatten().sum()
}

impl<'a> MemoryCgroups<'a> {
    /// Finds the group from the text of `/proc/self/cgroup`. Returns `None` if it lists none.
    fn find(files: &'a KernelFiles, groups: &str) -> Option<Self> {
        let group_with = |controllers: &str| {
            groups.lines().find_map(|line| {
                let (_, rest) = line.split_once(':')?;
                rest.strip_prefix(controllers)?.strip_prefix(':')
            })
        };
        // cgroup v2 has an empty list of controllers. If both are mounted, v1 has the memory.
        let (version, group) = match group_with("memory") {
            Some(group) => (&CGROUP_V1, group),
            None => (&CGROUP_V2, group_with("")?),
        };

        // In a container, the group's path may be the host's, and only the root of the mount
        // exists.
        let mount = Path::new(version.mount);
        let ancestors = Path::new(group.trim_start_matches('/')).ancestors();
        let dirs = ancestors.map(|ancestor| mount.join(ancestor));
        Some(Self { files, version, dirs: dirs.filter(|dir| files.path(dir).is_dir()).collect() })
    }

    /// Returns one pool per limit, or `None` as [`memory_pools`] does.
    fn pools(&self) -> Option<Vec<MemoryPool>> {
        let mut pools = Vec::new();
        for dir in &self.dirs {
            let mut limit_bytes = u64::MAX;
            for file in self.version.limit_files {
                let text = self.files.read_if_present(dir.join(file))?;
                limit_bytes = limit_bytes.min(text.trim().parse().unwrap_or(u64::MAX));
            }
            if limit_bytes < UNLIMITED_BYTES_MIN {
                pools.push(self.pool(dir, limit_bytes)?);
            }
        }

        // A container can't see the groups above its own, nor how much of their limits others use.
        let top = self.dirs.last()?;
        let may_have_hidden_limit = if self.version.mount == CGROUP_V1.mount {
            let lowest = self.inherited_limit_bytes()?;
            lowest < UNLIMITED_BYTES_MIN && pools.iter().all(|pool| pool.total_bytes > lowest)
        } else {
            // v2 reports nothing about them. Only the host's root has no type.
            let has_file = |name| self.files.path(top.join(name)).exists();
            let is_host_root = || has_file("cgroup.controllers") && !has_file("cgroup.type");
            pools.is_empty() && !is_host_root()
        };
        if may_have_hidden_limit {
            return None;
        }
        Some(pools)
    }

    /// Returns the lowest limit of the topmost visible group and of all groups above it. Only
    /// cgroup v1 reports that.
    fn inherited_limit_bytes(&self) -> Option<u64> {
        let statistics = self.files.read(self.dirs.last()?.join("memory.stat"));
        find_number(&statistics, "hierarchical_memory_limit")
    }

    /// Returns the pool of the group in `dir`, which has this limit.
    fn pool(&self, dir: &Path, total_bytes: u64) -> Option<MemoryPool> {
        let usage_bytes = self.files.read_number(dir.join(self.version.usage_file))?;
        let statistics = self.files.read(dir.join("memory.stat"));
        let reclaimable_bytes = find_number(&statistics, self.version.reclaimable_key).unwrap_or(0);
        let used_bytes = usage_bytes.saturating_sub(reclaimable_bytes);
        Some(MemoryPool { total_bytes, available_bytes: total_bytes.saturating_sub(used_bytes) })
    }
}

/// Returns the memory of the NUMA nodes that the process's cpuset and memory policy allow, unless
/// they allow all.
fn allowed_numa_memory(files: &KernelFiles, status: &str) -> Option<MemoryPool> {
    let nodes_dir = Path::new("sys/devices/system/node");
    let all_nodes = parse_list(&files.read(nodes_dir.join("has_memory")))?;
    if all_nodes.len() == 1 {
        return None;
    }

    let mut lines = status.lines();
    let mut allowed = parse_list(lines.find_map(|line| line.strip_prefix("Mems_allowed_list:"))?)?;
    if let Some(bound) = bound_numa_nodes(files) {
        allowed = bound;
    }
    if all_nodes.iter().all(|node| allowed.contains(node)) {
        return None;
    }

    let mut pool = MemoryPool { total_bytes: 0, available_bytes: 0 };
    for node in allowed {
        let meminfo = files.read(nodes_dir.join(format!("node{node}/meminfo")));
        let bytes = |key| find_kib(&meminfo, key).unwrap_or(0);
        pool.total_bytes += bytes("MemTotal:");
        pool.available_bytes += bytes("MemFree:") + bytes("Inactive(file):");
    }
    Some(pool)
}

/// Returns the NUMA nodes to which `numactl --membind` or systemd's `NUMAPolicy=bind` has bound the
/// process. The kernel keeps them within the cpuset.
fn bound_numa_nodes(files: &KernelFiles) -> Option<Vec<u16>> {
    // The kernel counts the pages of each mapping that is read, so only the first one is. Its line
    // begins like `55d0c0a00000 bind:0-1 file=` or `55d0c0a00000 bind=static:1 file=`.
    let mut start = [0; 64];
    let mut file = fs::File::open(files.path("proc/self/numa_maps")).ok()?;
    let length = file.read(&mut start).ok()?;

    let start = String::from_utf8_lossy(&start[..length]);
    let [_, policy, _] = start.splitn(3, ' ').collect::<Vec<_>>()[..] else {
        return None;
    };
    parse_list(policy.strip_prefix("bind")?.split_once(':')?.1)
}

/// Parses a list of the kernel such as `0-1,3`.
fn parse_list(text: &str) -> Option<Vec<u16>> {
    let mut numbers = Vec::new();
    for item in text.trim().split(',') {
        let (first, last) = item.split_once('-').unwrap_or((item, item));
        numbers.extend(first.parse::<u16>().ok()?..=last.parse().ok()?);
    }
    Some(numbers)
}

/// Returns the number that follows the word `key`.
fn find_number(text: &str, key: &str) -> Option<u64> {
    let mut words = text.split_ascii_whitespace();
    words.find(|word| *word == key)?;
    words.next()?.parse().ok()
}

/// Returns the size that follows `key` in a `meminfo` file, in bytes.
fn find_kib(meminfo: &str, key: &str) -> Option<u64> {
    Some(find_number(meminfo, key)? << 10)
}

#[cfg(test)]
#[path = "memory_files_test.rs"]
mod tests;
