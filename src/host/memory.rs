//! Checks that the configured budgets fit into the memory limit of the process.
//!
//! Budgets bound the memory that clients can make the broker hold. If their sum exceeds the limit,
//! the kernel kills the process under load. So the node lowers the defaults, and refuses to start
//! if that is not enough. With more memory, a node never accepts fewer connections.

use corelog_config::{ListenerKind, NodeSettings};
use corelog_node_error::Error;
use corelog_peers::connections_between_max;

use crate::default_budgets::{DefaultBudgets, LoweredDefault};
use crate::machine::MachineResources;

/// The memory that the process needs outside of all budgets: code, stacks, rings, HTTP, the growth
/// of a decompressed batch, and allocator overhead.
const BASE_BYTES: u64 = 128 << 20;
/// The maximum private memory of a client connection. See the options of the Kafka listener.
const CONNECTION_BYTES: u64 = 256 << 10;
/// The maximum memory that TLS adds to a client connection: the TLS records of one receive and one
/// send.
const TLS_CONNECTION_BYTES: u64 = 320 << 10;
/// The number of client connections per core for which memory must suffice, or the node doesn't
/// start.
const CONNECTIONS_PER_CORE_MIN: u64 = 64;

/// The number of file descriptors per core that must remain for clients after the peer connections.
const CLIENT_DESCRIPTORS_PER_CORE_MIN: u64 = 16;

/// The share of the file descriptors that sockets may use, in eighths. Two eighths are for
/// segments, and one is for journals, HTTP and everything else.
const SOCKET_DESCRIPTOR_EIGHTHS: u64 = 5;

/// The limits of this process on memory and file descriptors.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ProcessLimits {
    pub memory_bytes: u64,
    /// The lowest of the other limits, such as `memory.high`. It only lowers default budgets: it
    /// refuses no start, and no connection or request.
    pub preferred_memory_bytes: u64,
    pub descriptors: u64,
}

/// The outcome of fitting a node's settings to the limits of its process.
#[derive(Debug)]
pub struct FittedLimits {
    /// The default budgets that were lowered.
    pub lowered: Vec<LoweredDefault>,
    /// The limit on client connections per core.
    pub connections_max: u32,
    /// The warning that the preferred memory is too small for the budgets.
    pub warning: Option<String>,
}

impl ProcessLimits {
    pub fn from_resources(resources: MachineResources) -> Self {
        Self {
            memory_bytes: resources.memory_bytes,
            preferred_memory_bytes: resources.preferred_memory_bytes,
            descriptors: resources.descriptors,
        }
    }

    /// Lowers the default budgets in `settings` if memory is short, and limits the connections to
    /// what is left. `peer_cores` has the core count of each other node.
    ///
    /// # Errors
    /// If the memory doesn't cover the budgets, or the descriptors don't cover the peer
    /// connections. The message states how much is needed.
    pub fn fit(
        self,
        settings: &mut NodeSettings,
        cores: u16,
        peer_cores: &[u16],
    ) -> Result<FittedLimits, Error> {
        let defaults = DefaultBudgets::new(settings);
        let needed = needed_bytes(settings, cores, peer_cores);
        let (mut budget_bytes, spare_bytes) = self.fit_budgets(settings, cores, needed)?;

        let preferred_bytes = self.preferred_budget_bytes(&defaults, cores, needed);
        let exceeds_preferred = preferred_bytes < budget_bytes;
        if exceeds_preferred {
            let unnoticed_bytes_min = defaults.total_bytes() - defaults.unnoticed_savings_bytes();
            budget_bytes = budget_bytes.min(preferred_bytes.max(unnoticed_bytes_min));
        }
        let lowered = defaults.shrink_to(budget_bytes, settings);

        let needed = needed_bytes(settings, cores, peer_cores);
        let is_short = self.preferred_memory_bytes < needed || exceeds_preferred;
        let warning = is_short.then(|| self.preferred_memory_warning(cores, needed));

        let spare_core_bytes = spare_bytes / u64::from(cores.max(1));
        let by_memory = CONNECTIONS_PER_CORE_MIN + spare_core_bytes / connection_bytes(settings);
        let by_descriptors = self.client_descriptors_per_core(cores, peer_cores)?;

        let affordable = by_memory.min(by_descriptors).max(1);
        let affordable = u32::try_from(affordable).unwrap_or(u32::MAX);
        Ok(FittedLimits {
            lowered,
            warning,
            connections_max: settings.connections_max.min(affordable),
        })
    }

    /// Returns the sum of a core's default budgets with which a reserve is left for partitions,
    /// further connections and the kernel, and the bytes that are left. `needed` is the memory for
    /// the full budgets.
    ///
    /// The reserve is a quarter of the memory, up to a quarter of what the full budgets need. So
    /// further memory first restores the budgets, and what is left never shrinks. The reserve is
    /// also at most what the defaults can save without limiting requests. So a node that has memory
    /// for the full budgets accepts the largest request.
    fn fit_budgets(
        self,
        settings: &NodeSettings,
        cores: u16,
        needed: u64,
    ) -> Result<(u64, u64), Error> {
        let defaults = DefaultBudgets::new(settings);
        let core_count = u64::from(cores.max(1));
        let fixed_bytes = needed - core_count * defaults.total_bytes();
        let needed_min = fixed_bytes + core_count * defaults.total_bytes_min();

        // If the operator has set most of the sum, the rest can't make room for a reserve. Such a
        // node keeps its defaults, and starts as soon as they fit.
        let enough = needed.min(needed_min.div_ceil(3) * 4);
        if self.memory_bytes < enough {
            return Err(self.memory_error(settings, cores, enough));
        }

        let reserve_bytes_max = (needed / 4).min(core_count * defaults.unnoticed_savings_bytes());
        let reserve_bytes = reserve_bytes_max.min(self.memory_bytes / 4);
        if enough == needed || self.memory_bytes - reserve_bytes >= needed {
            return Ok((defaults.total_bytes(), self.memory_bytes - needed));
        }

        // Budgets shrink in steps, and may leave a little more than the reserve. That rest is not
        // counted, because the next step takes it back.
        let budget_bytes = (self.memory_bytes - reserve_bytes - fixed_bytes) / core_count;
        Ok((budget_bytes, reserve_bytes))
    }

    /// Returns the sum of a core's default budgets that leaves a reserve in the preferred memory.
    fn preferred_budget_bytes(self, defaults: &DefaultBudgets, cores: u16, needed: u64) -> u64 {
        if self.preferred_memory_bytes >= self.memory_bytes {
            return u64::MAX;
        }

        let core_count = u64::from(cores.max(1));
        let fixed_bytes = needed - core_count * defaults.total_bytes();
        let reserve_bytes = needed.min(self.preferred_memory_bytes) / 4;
        (self.preferred_memory_bytes - reserve_bytes).saturating_sub(fixed_bytes) / core_count
    }

    /// Returns the warning for a node whose final budgets need `needed_bytes`.
    fn preferred_memory_warning(self, cores: u16, needed_bytes: u64) -> String {
        let outcome = if needed_bytes <= self.preferred_memory_bytes {
            "so the default budgets were lowered"
        } else {
            "so under load the kernel may slow the node down or kill it"
        };
        format!(
            "memory.high, the allowed NUMA nodes, a limit above the container or the commit limit \
             leave this process {} MiB, {outcome}. The budgets for {cores} cores need {} MiB: \
             allow it more, or take fewer --cores",
            self.preferred_memory_bytes >> 20,
            needed_bytes.div_ceil(1 << 20),
        )
    }

    /// Returns the file descriptors that the peer connections leave for each core's clients.
    fn client_descriptors_per_core(self, cores: u16, peer_cores: &[u16]) -> Result<u64, Error> {
        let peer_sockets = peer_socket_count(cores, peer_cores);
        let cores = u64::from(cores.max(1));
        let for_sockets = self.descriptors / 8 * SOCKET_DESCRIPTOR_EIGHTHS;
        let needed = peer_sockets + cores * CLIENT_DESCRIPTORS_PER_CORE_MIN;
        if peer_sockets > 0 && for_sockets < needed {
            return Err(Error::new(format!(
                "this process may open {} files and sockets, and needs {} for {cores} cores and up to {peer_sockets} \
                 connections with {} other nodes: raise it with ulimit -n, or LimitNOFILE in the unit file, or take \
                 fewer --cores. `corelog tune` checks this host's other limits too",
                self.descriptors,
                needed.div_ceil(SOCKET_DESCRIPTOR_EIGHTHS) * 8,
                peer_cores.len(),
            )));
        }
        Ok((for_sockets - peer_sockets) / cores)
    }

    /// Returns the refusal of a start that needs `needed_bytes` of memory.
    fn memory_error(self, settings: &NodeSettings, cores: u16, needed_bytes: u64) -> Error {
        let has_tier = settings.tier.core_budget_bytes() > 0;
        let tier = if has_tier { "tier.memory_bytes, " } else { "" };
        let registry = match settings.registry_listen {
            Some(_) => format!(
                ". The schema registry takes {} MiB of that",
                corelog_registry::MEMORY_BYTES >> 20
            ),
            None => String::new(),
        };
        Error::new(format!(
            "this process may take {} MiB of memory (of the host, or of its cgroup), and its \
             budgets for {cores} cores need {} MiB: allow it more, take fewer --cores, or lower \
             kafka.memory_bytes with socket.request.max.bytes, {tier}log.unsettled_bytes, \
             log.tail_cache_bytes, log.block_cache_bytes and log.compaction_bytes{registry}",
            self.memory_bytes >> 20,
            needed_bytes.div_ceil(1 << 20),
        ))
    }
}

/// Returns the memory that a node needs for its budgets, its peers, and the fewest clients.
pub(super) fn needed_bytes(settings: &NodeSettings, cores: u16, peer_cores: &[u16]) -> u64 {
    // Only received data counts. Data that waits to be sent consists of records, which the log's
    // budgets already cover.
    let peer_receive_bytes = peer_cores.len() as u64
        * corelog_peers::TransportOptions::default().received_bulk_bytes_max;
    let client_bytes = CONNECTIONS_PER_CORE_MIN * connection_bytes(settings);
    let core_bytes = core_budget_bytes(settings) + peer_receive_bytes + client_bytes;

    let peer_tls_bytes = settings.security_dir().map_or(0, |_| corelog_peers::TLS_CONNECTION_BYTES);
    let peer_socket_bytes = corelog_peers::CONNECTION_BUFFER_BYTES + peer_tls_bytes;

    let registry_bytes = settings.registry_listen.map_or(0, |_| corelog_registry::MEMORY_BYTES);

    BASE_BYTES
        + registry_bytes
        + u64::from(cores.max(1)) * core_bytes
        + peer_socket_count(cores, peer_cores) * peer_socket_bytes
}

/// Returns the most connections between this node and all others.
fn peer_socket_count(cores: u16, peer_cores: &[u16]) -> u64 {
    peer_cores.iter().map(|other| connections_between_max(cores, *other)).sum()
}

/// Returns the memory to plan for each client connection. All listeners of a core share its
/// connection slots, so the most expensive kind counts.
pub(super) fn connection_bytes(settings: &NodeSettings) -> u64 {
    let mut endpoints = settings.endpoints().into_iter();
    if endpoints.any(|endpoint| endpoint.kind != ListenerKind::Http && endpoint.protocol.has_tls())
    {
        CONNECTION_BYTES + TLS_CONNECTION_BYTES
    } else {
        CONNECTION_BYTES
    }
}

/// Returns the sum of the memory budgets of one core.
fn core_budget_bytes(settings: &NodeSettings) -> u64 {
    let log = &settings.log;
    settings.request_memory()
        + log.unsettled_bytes_max
        + log.tail_cache_bytes_max
        + log.block_cache_bytes_max
        + log.compaction_bytes_max
        + settings.tier.core_budget_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each budget's setting, with the value of its default.
    const DEFAULT_BUDGETS: [(&str, &str); 6] = [
        ("kafka.memory_bytes", "256MiB"),
        ("log.unsettled_bytes", "192MiB"),
        ("log.tail_cache_bytes", "64MiB"),
        ("log.block_cache_bytes", "64MiB"),
        ("log.compaction_bytes", "32MiB"),
        ("tier.memory_bytes", "256MiB"),
    ];

    /// Returns the default settings, as if the operator had set each budget.
    fn fixed_budgets() -> NodeSettings {
        let mut settings = NodeSettings::default();
        for (key, value) in &DEFAULT_BUDGETS[..5] {
            settings.set(key, value).unwrap();
        }
        settings
    }

    impl ProcessLimits {
        fn connections_max(
            self,
            settings: &NodeSettings,
            cores: u16,
            peer_cores: &[u16],
        ) -> Result<u32, Error> {
            let fitted = self.fit(&mut settings.clone(), cores, peer_cores)?;
            Ok(fitted.connections_max)
        }
    }

    #[test]
    fn budgets_that_do_not_fit_are_refused_and_connections_give_way() {
        let settings = fixed_budgets();
        let limits_of = |memory_bytes, descriptors| ProcessLimits {
            memory_bytes,
            preferred_memory_bytes: u64::MAX,
            descriptors,
        };
        let connections = |limits: ProcessLimits| limits.connections_max(&settings, 2, &[]);

        assert_eq!(connections(limits_of(u64::MAX, 1 << 20)), Ok(16_384));
        assert_eq!(connections(limits_of(u64::MAX, 1024)), Ok(320));

        let budgets = BASE_BYTES + 2 * ((256 + 192 + 64 + 64 + 32) << 20);
        let least = budgets + 2 * 64 * CONNECTION_BYTES;
        assert_eq!(connections(limits_of(least, 1 << 20)), Ok(64));
        let refused = connections(limits_of(least - 1, 1 << 20)).unwrap_err().to_string();
        assert!(refused.contains("lower kafka.memory_bytes"), "{refused}");

        // Two other nodes may send 16 MiB to each core.
        let in_cluster = |bytes| limits_of(bytes, 1 << 20).connections_max(&settings, 2, &[2, 2]);
        assert!(in_cluster(least).is_err());
        let needed = least + 2 * 2 * (16 << 20) + 24 * (64 << 10);
        assert!(in_cluster(needed - 1).is_err());
        assert_eq!(in_cluster(needed), Ok(64));

        let mut secure = settings.clone();
        secure.set("security.dir", "keys").unwrap();
        let with_tls = |bytes| limits_of(bytes, 1 << 20).connections_max(&secure, 2, &[2, 2]);
        assert!(with_tls(needed).is_err());
        // Such a node has TLS with other nodes and with its clients.
        assert_eq!(with_tls(needed + (24 + 2 * 64) * (320 << 10)), Ok(64));
    }

    /// Fits these settings to a host, and checks what holds for every start. Returns the budgets of
    /// a core and the largest request in MiB, or the refusal.
    #[track_caller]
    fn fit(
        memory_mib: u64,
        cores: u16,
        peer_count: usize,
        given: &[(&str, &str)],
    ) -> Result<[u64; 7], String> {
        let limits = ProcessLimits {
            memory_bytes: memory_mib << 20,
            preferred_memory_bytes: u64::MAX,
            descriptors: 1 << 20,
        };
        let peers = vec![cores; peer_count];
        let mut settings = NodeSettings::default();
        for (key, value) in given {
            settings.set(key, value).unwrap();
        }
        let needed = needed_bytes(&settings, cores, &peers);

        let fitted = limits.fit(&mut settings, cores, &peers);
        let fitted = fitted.map_err(|error| error.to_string())?;

        let left_bytes = limits.memory_bytes - needed_bytes(&settings, cores, &peers);
        assert!(fitted.lowered.is_empty() || left_bytes >= limits.memory_bytes.min(needed) / 4);
        assert!(fitted.connections_max >= 64);
        assert!(settings.request_memory() + 4 >= settings.request_memory_needed());
        assert_eq!(settings.tier.check(), Ok(()));

        let budgets = [
            settings.request_memory(),
            settings.log.unsettled_bytes_max,
            settings.log.tail_cache_bytes_max,
            settings.log.block_cache_bytes_max,
            settings.log.compaction_bytes_max,
            settings.tier.options.memory_bytes,
            settings.request_memory_needed() / 4 * 3,
        ];
        Ok(budgets.map(|bytes| bytes >> 20))
    }

    #[test]
    fn defaults_shrink_only_if_they_leave_no_reserve() {
        let defaults = [256, 192, 64, 64, 32, 256, 100];
        let needed_mib = (128 + 128 * (608 + 16)) / 4 * 5;
        assert_eq!(fit(needed_mib, 128, 0, &[]), Ok(defaults));
        assert!(fit(needed_mib - 1, 128, 0, &[]).unwrap() < defaults);

        let large_server = [155, 116, 38, 38, 19, 256, 100];
        assert_eq!(fit(64 << 10, 128, 0, &[]), Ok(large_server));
    }

    #[test]
    fn the_preferred_memory_lowers_only_default_budgets_and_warns() {
        let fit = |preferred_mib: u64, mut settings: NodeSettings| {
            let limits = ProcessLimits {
                memory_bytes: 8 << 30,
                preferred_memory_bytes: preferred_mib << 20,
                descriptors: 1 << 20,
            };
            let fitted = limits.fit(&mut settings, 2, &[]).unwrap();
            assert_eq!(fitted.connections_max, 13_696);
            assert!(settings.broker.is_empty(), "requests keep their size");
            (needed_bytes(&settings, 2, &[]) >> 20, fitted.warning)
        };

        assert_eq!(fit(2048, NodeSettings::default()), (1376, None));
        let (needed_mib, warning) = fit(1024, NodeSettings::default());
        assert!((750..=768).contains(&needed_mib), "{needed_mib}");
        assert!(warning.unwrap().contains("were lowered"));

        for (settings, expected_mib) in [(NodeSettings::default(), 548), (fixed_budgets(), 1376)] {
            let (needed_mib, warning) = fit(100, settings);
            assert_eq!(needed_mib, expected_mib);
            assert!(warning.unwrap().contains("may slow the node down"));
        }
    }

    /// Fits these settings to ever more memory, in small steps near each size at which the rule
    /// changes.
    fn check_growing_memory(settings: &NodeSettings, cores: u16, peer_cores: &[u16]) {
        let needed = needed_bytes(settings, cores, peer_cores);
        let defaults = DefaultBudgets::new(settings);
        let savings = defaults.total_bytes() - defaults.total_bytes_min();
        let needed_min = needed - u64::from(cores) * savings;

        let edges = [needed_min / 3 * 4, needed, needed + needed / 4];
        let mut sizes = Vec::from_iter((1..=60).map(|step| needed / 41 * step));
        sizes.extend(edges.into_iter().flat_map(|edge| edge - 4..edge + 9));
        sizes.sort_unstable();

        let full_request = settings.request_memory_needed();
        let mut request_before = 0;
        let mut connections_before = 0;
        for memory_bytes in sizes {
            let case = format!("{memory_bytes} bytes, {cores} cores, peers {peer_cores:?}");
            let limits = ProcessLimits {
                memory_bytes,
                preferred_memory_bytes: u64::MAX,
                descriptors: 1 << 24,
            };
            let mut settings = settings.clone();
            let fitted = limits.fit(&mut settings, cores, peer_cores);

            let must_start = memory_bytes >= needed || memory_bytes / 4 * 3 >= needed_min;
            assert_eq!(fitted.is_ok(), must_start, "{case}");
            let Ok(FittedLimits { connections_max, .. }) = fitted else {
                continue;
            };
            assert!(connections_max >= connections_before, "{case}");
            connections_before = connections_max;

            let request = settings.request_memory_needed();
            assert!(request >= request_before, "{case}");
            assert!(memory_bytes < needed || request == full_request, "{case}");
            request_before = request;

            let further_connections = u64::from(connections_max) - CONNECTIONS_PER_CORE_MIN;
            let used_bytes = needed_bytes(&settings, cores, peer_cores)
                + u64::from(cores) * further_connections * connection_bytes(&settings);
            assert!(used_bytes <= memory_bytes, "{case}");
        }
    }

    #[test]
    fn more_memory_never_serves_fewer_clients_or_smaller_requests() {
        let configurations: [&[(&str, &str)]; 9] = [
            &[],
            &[("security.dir", "keys"), ("tier.credentials", "environment")],
            &[("broker.message.max.bytes", "50000000")],
            &[("kafka.memory_bytes", "512MiB")],
            &[("log.tail_cache_bytes", "1GiB")],
            &[("log.tail_cache_bytes", "4GiB")],
            &DEFAULT_BUDGETS[1..3],
            &DEFAULT_BUDGETS[1..],
            &DEFAULT_BUDGETS,
        ];
        for given in configurations {
            let mut settings = NodeSettings::default();
            for (key, value) in given {
                settings.set(key, value).unwrap();
            }

            for cores in [1, 2, 3, 7, 16, 128] {
                check_growing_memory(&settings, cores, &[]);
                check_growing_memory(&settings, cores, &[cores, 4]);
            }
        }
    }

    #[test]
    fn a_large_server_has_room_for_peers_tls_and_a_bucket() {
        let given = [("security.dir", "keys"), ("tier.credentials", "environment")];
        let [.., tier, request] = fit(64 << 10, 128, 2, &given).unwrap();
        assert_eq!((tier, request), (71, 100));

        for peer_count in 3..=6 {
            assert!(fit(64 << 10, 128, peer_count, &given).is_ok());
        }
    }

    #[test]
    fn the_largest_request_shrinks_last() {
        // The smallest budgets with room for a request of 100 MiB take 194 MiB per core.
        let needed_mib = (128 + 128 * (194 + 16_u64)).div_ceil(3) * 4;
        let smallest = [134, 32, 8, 16, 4, 256, 100];
        assert_eq!(fit(needed_mib, 128, 0, &[]), Ok(smallest));

        let [pool, .., request] = fit(needed_mib - 4, 128, 0, &[]).unwrap();
        assert_eq!(request, pool * 3 / 4);
        assert!(request < 100);
    }

    #[test]
    fn a_budget_that_is_set_never_changes() {
        let given = DEFAULT_BUDGETS;
        let defaults = [256, 192, 64, 64, 32, 256];
        let with_tier = ("tier.credentials", "environment");
        for (index, setting) in given.into_iter().enumerate() {
            let budgets = fit(96 << 10, 128, 0, &[with_tier, setting]).unwrap();
            let unchanged = (0..6).filter(|other| budgets[*other] == defaults[*other]);
            assert_eq!(Vec::from_iter(unchanged), [index], "{setting:?}");
        }

        let refused = fit(64 << 10, 128, 0, &given).unwrap_err();
        assert!(refused.contains("need 80000 MiB"), "{refused}");
        let request = [("broker.socket.request.max.bytes", "104857600")];
        assert!(fit(24 << 10, 128, 0, &[]).is_ok());
        assert!(fit(24 << 10, 128, 0, &request).is_err());
        let batch = [("broker.message.max.bytes", "50000000")];
        assert!(fit(24 << 10, 128, 0, &batch).is_err());
    }

    #[test]
    fn a_refusal_names_the_least_memory_that_is_enough() {
        let refused = fit(1 << 10, 128, 0, &[]).unwrap_err();
        assert!(refused.contains("need 18603 MiB"), "{refused}");

        assert!(fit(18_602, 128, 0, &[]).is_err());
        assert_eq!(fit(18_603, 128, 0, &[]), Ok([32, 32, 8, 16, 4, 256, 24]));
    }

    #[test]
    fn connections_with_other_nodes_come_before_those_of_clients() {
        let connections = |descriptors, cores, others: &[u16]| {
            let limits = ProcessLimits {
                memory_bytes: u64::MAX,
                preferred_memory_bytes: u64::MAX,
                descriptors,
            };
            limits.connections_max(&NodeSettings::default(), cores, others)
        };

        assert_eq!(connections(1024, 16, &[15, 14]), Ok((640 - 236) / 16));
        let refused = connections(1024, 64, &[63]).unwrap_err().to_string();
        assert!(refused.contains("needs 2448 for 64 cores and up to 504"), "{refused}");
        assert_eq!(connections(2448, 64, &[63]), Ok(16));
        assert_eq!(connections(1024, 64, &[]), Ok(10));
    }

    #[test]
    fn tiered_storage_counts_only_with_credentials() {
        let limits = ProcessLimits {
            memory_bytes: 1536 << 20,
            preferred_memory_bytes: u64::MAX,
            descriptors: 1 << 20,
        };
        let mut settings = fixed_budgets();
        assert!(limits.connections_max(&settings, 2, &[]).is_ok());

        settings.set("tier.credentials", "environment").unwrap();
        let refused = limits.connections_max(&settings, 2, &[]).unwrap_err();
        assert!(refused.to_string().contains("tier.memory_bytes"), "{refused}");

        settings.set("tier.memory_bytes", "64MiB").unwrap();
        assert!(limits.connections_max(&settings, 2, &[]).is_ok());
    }

    #[test]
    fn fewer_connections_fit_with_tls() {
        let limits = ProcessLimits {
            memory_bytes: 2 << 30,
            preferred_memory_bytes: u64::MAX,
            descriptors: 1 << 20,
        };
        let mut settings = NodeSettings::default();
        let plain = limits.connections_max(&settings, 1, &[]).unwrap();

        settings.set("protocol", "SSL").unwrap();
        let with_tls = limits.connections_max(&settings, 1, &[]).unwrap();
        assert!(plain.abs_diff(with_tls * 9 / 4) <= 3, "{plain} {with_tls}");
    }
}
