//! Decides how far the cores' block caches may grow, from the memory that is free.
//!
//! A thread reads the kernel's numbers ten times per second. In each `MemoryPool`, it leaves
//! free: a tenth of the pool, all budgets of the node, and the memory of the open connections. The
//! budgets count in full even if they are in use, so the caches never take what a client may claim.
//!
//! While the caches can't grow, the node has no memory to spare. It then also limits the freed
//! memory that its heap keeps.

use std::path::Path;
use std::time::Duration;

use corelog_config::NodeSettings;
use corelog_log::CacheGrowth;
use corelog_node_error::{Context, Error};

use super::kernel_files::KernelFiles;
use super::memory::{connection_bytes, needed_bytes};
use super::memory_files::{MemoryPool, memory_pools, tcp_socket_count};

/// The time between two readings of the free memory.
const INTERVAL: Duration = Duration::from_millis(100);
/// That time while no cache has grown, so that there is nothing to give back.
const IDLE_INTERVAL: Duration = Duration::from_millis(500);
/// A pool's size divided by this stays free, for the kernel and for other processes that grow.
const RESERVE_DIVISOR: u64 = 10;
/// The settings with which an operator fixes the size of the caches.
const CACHE_KEYS: [&str; 2] = ["log.tail_cache_bytes", "log.block_cache_bytes"];
/// The number of failed readings in a row after which the caches are emptied. A single one may
/// only lack a file descriptor.
const FAILED_READINGS_MAX: u32 = 10;

/// The memory that a node's clients and peers may claim at any time.
pub struct CacheSizer {
    /// Whether a setting fixes the size of the caches.
    is_fixed: bool,
    core_count: u16,
    budget_bytes: u64,
    /// The part of the budgets that the caches of all cores have.
    cache_bytes: u64,
    /// The most memory that one connection takes outside of the budgets.
    connection_bytes: u64,
    /// The limit on the connections of all cores together.
    connections_max: u64,
}

impl CacheSizer {
    /// Returns the sizer for a node whose budgets are final. `connections_max` is the limit per
    /// core.
    pub fn new(
        settings: &NodeSettings,
        core_count: u16,
        peer_cores: &[u16],
        connections_max: u32,
    ) -> Self {
        let log = &settings.log;
        let core_cache_bytes = log.tail_cache_bytes_max + log.block_cache_bytes_max;

        Self {
            is_fixed: CACHE_KEYS.iter().any(|key| settings.is_set(key)),
            core_count,
            budget_bytes: needed_bytes(settings, core_count, peer_cores),
            cache_bytes: u64::from(core_count) * core_cache_bytes,
            connection_bytes: connection_bytes(settings),
            connections_max: u64::from(connections_max) * u64::from(core_count),
        }
    }

    /// Limits the process's freed memory, and starts the thread, which runs until the process ends.
    /// Returns the limit that it maintains. Fixed caches have no thread and no limit.
    ///
    /// # Errors
    /// If the thread can't be started.
    pub fn start(self) -> Result<Option<CacheGrowth>, Error> {
        corelog_rt::return_freed_memory_above(self.resident_bytes_max(0));
        if self.is_fixed {
            return Ok(None);
        }

        let growth = CacheGrowth::new(self.core_count, 0);
        let files = KernelFiles::new(Path::new("/"));
        match self.read_limit(&files, &growth) {
            Some(bytes_max) => self.set_limit(&growth, bytes_max),
            None => tracing::info!(
                "the cache of records doesn't grow, because this process can't see all limits on \
                 its memory, or vm.overcommit_memory is 2: give its container a memory limit, or set \
                 log.block_cache_bytes"
            ),
        }

        let thread_growth = growth.clone();
        let thread = std::thread::Builder::new().name("cache-size".into());
        let started = thread.spawn(move || self.run(&files, &thread_growth));
        started.context("start the thread that sizes the cache")?;
        Ok(Some(growth))
    }

    fn run(&self, files: &KernelFiles, growth: &CacheGrowth) -> ! {
        let mut failed_count: u32 = 0;
        loop {
            let has_grown = growth.grown_bytes().iter().any(|bytes| *bytes > 0);
            #[expect(clippy::disallowed_methods, reason = "this thread has no other work")]
            std::thread::sleep(if has_grown { INTERVAL } else { IDLE_INTERVAL });

            if let Some(bytes_max) = self.read_limit(files, growth) {
                failed_count = 0;
                self.set_limit(growth, bytes_max);
            } else if failed_count < FAILED_READINGS_MAX {
                failed_count += 1;
            } else {
                self.set_limit(growth, 0);
            }
        }
    }

    fn set_limit(&self, growth: &CacheGrowth, growth_bytes_max: u64) {
        growth.set_bytes_max(growth_bytes_max);
        corelog_rt::return_freed_memory_above(self.resident_bytes_max(growth_bytes_max));
    }

    /// Returns the size of the process above which it keeps no freed memory. That leaves a quarter
    /// of the budgets for a sudden load, not counting the caches, which are usually full. There is
    /// no such size while the caches may grow, because they shrink as the heap grows.
    fn resident_bytes_max(&self, growth_bytes_max: u64) -> Option<u64> {
        let spare_bytes = (self.budget_bytes - self.cache_bytes) / 4;
        (growth_bytes_max == 0).then_some(self.budget_bytes - spare_bytes)
    }

    /// Returns how far each core's cache may grow now, or `None` if the free memory is not known.
    fn read_limit(&self, files: &KernelFiles, growth: &CacheGrowth) -> Option<u64> {
        let grown_bytes = growth.grown_bytes();
        let pools = memory_pools(files)?;

        let total_bytes = self.total_limit(&pools, tcp_socket_count(files), &grown_bytes);
        Some(limit_per_core(total_bytes, grown_bytes))
    }

    /// Returns the memory for the growth of all caches together.
    fn total_limit(&self, pools: &[MemoryPool], socket_count: u64, grown_bytes: &[u64]) -> u64 {
        let connection_count = socket_count.min(self.connections_max);
        let claimable_bytes = self.budget_bytes + connection_count * self.connection_bytes;
        let grown_bytes: u64 = grown_bytes.iter().sum();

        let limits = pools.iter().map(|pool| {
            let kept_free_bytes = claimable_bytes + pool.total_bytes / RESERVE_DIVISOR;
            (grown_bytes + pool.available_bytes).saturating_sub(kept_free_bytes)
        });
        limits.min().unwrap_or(0)
    }
}

/// Returns one limit for all cores, with which their caches together stay at `total_bytes`.
///
/// A core with a small cache leaves the rest of its share to the others. If it grows later, the
/// limit falls, and the largest caches shrink.
fn limit_per_core(total_bytes: u64, mut grown_bytes: Vec<u64>) -> u64 {
    grown_bytes.sort_unstable();
    let core_count = grown_bytes.len() as u64;

    let mut remaining_bytes = total_bytes;
    for (smaller_count, bytes) in (0..).zip(&grown_bytes) {
        let share_bytes = remaining_bytes / (core_count - smaller_count);
        if *bytes > share_bytes {
            return share_bytes;
        }
        remaining_bytes -= bytes;
    }

    grown_bytes.last().unwrap_or(&0) + remaining_bytes / core_count.max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scarcest_pool_leaves_room_for_budgets_connections_and_the_reserve() {
        let sizer = CacheSizer {
            is_fixed: false,
            core_count: 2,
            budget_bytes: 100,
            cache_bytes: 20,
            connection_bytes: 2,
            connections_max: 20,
        };
        let limit = |available_bytes, socket_count| {
            let pools = [(9000, 8000), (1000, available_bytes)];
            let pools = pools
                .map(|(total_bytes, available_bytes)| MemoryPool { total_bytes, available_bytes });
            sizer.total_limit(&pools, socket_count, &[30, 20])
        };

        assert_eq!(limit(500, 0), 350);
        assert_eq!(limit(500, 10), 330);
        assert_eq!(limit(500, 1000), 310, "other processes have sockets too");
        assert_eq!(limit(170, 0), 20);
        assert_eq!(limit(100, 0), 0);
    }

    #[test]
    fn busy_cores_get_the_memory_that_idle_ones_leave() {
        assert_eq!(limit_per_core(900, vec![0, 0, 0]), 300);
        assert_eq!(limit_per_core(900, vec![600, 0, 0]), 700);
        assert_eq!(limit_per_core(900, vec![900, 0, 100]), 800);
        assert_eq!(limit_per_core(900, vec![800, 500, 100]), 400);
        assert_eq!(limit_per_core(0, vec![800, 0, 100]), 0);
    }

    #[test]
    fn either_setting_fixes_the_caches() {
        assert!(!CacheSizer::new(&NodeSettings::default(), 2, &[], 64).is_fixed);
        for key in CACHE_KEYS {
            let mut settings = NodeSettings::default();
            settings.set(key, "64MiB").unwrap();
            assert!(CacheSizer::new(&settings, 2, &[], 64).is_fixed, "{key}");
        }
    }

    #[test]
    fn freed_memory_is_limited_only_while_the_caches_cannot_grow() {
        let sizer = CacheSizer::new(&NodeSettings::default(), 1, &[], 64);
        assert_eq!(sizer.resident_bytes_max(0), Some((752 - (752 - 128) / 4) << 20));
        assert_eq!(sizer.resident_bytes_max(1), None);
    }
}
