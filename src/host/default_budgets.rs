//! Lowers the default memory budgets of the cores on a host that is too small for them.
//!
//! All defaults shrink by one factor, each down to its own minimum. A budget that the operator has
//! set is never changed.

use corelog_config::NodeSettings;

const MIB: u64 = 1 << 20;
/// The setting of the pool for requests and responses.
const REQUEST_MEMORY_KEY: &str = "kafka.memory_bytes";
/// Kafka's name for the size of the largest request.
const REQUEST_SIZE_KEY: &str = "socket.request.max.bytes";
/// Kafka's name for the size of the largest batch.
const BATCH_SIZE_KEY: &str = "message.max.bytes";
/// The smallest pool for requests. It holds a request of 24 MiB, and clients send 1 MiB by default.
const REQUEST_MEMORY_BYTES_MIN: u64 = 32 * MIB;
/// The denominator of the factor by which budgets shrink.
const FACTOR_STEPS: u64 = 1000;

/// The budgets of one core that the operator has not set.
pub(super) struct DefaultBudgets {
    budgets: Vec<DefaultBudget>,
    /// The smallest pool for requests that holds the largest request.
    request_memory_bytes_needed: u64,
    /// Whether `socket.request.max.bytes` may shrink with the pool. It may not if the operator has
    /// set it, or has set a size for batches.
    may_limit_requests: bool,
}

/// A setting whose default was lowered, and its new value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LoweredDefault {
    key: &'static str,
    bytes: u64,
}

/// One memory budget of a core that has its default size.
struct DefaultBudget {
    key: &'static str,
    bytes: u64,
    /// The size below which the budget would slow down or refuse ordinary work.
    bytes_min: u64,
    store: fn(&mut NodeSettings, u64),
}

impl DefaultBudgets {
    /// Collects the budgets that `settings` use, and that have their defaults.
    pub(super) fn new(settings: &NodeSettings) -> Self {
        let log = &settings.log;
        let mut budgets = vec![
            DefaultBudget {
                key: REQUEST_MEMORY_KEY,
                bytes: settings.request_memory(),
                bytes_min: REQUEST_MEMORY_BYTES_MIN,
                store: |settings, bytes| settings.request_memory_bytes = Some(bytes),
            },
            DefaultBudget {
                key: "log.unsettled_bytes",
                bytes: log.unsettled_bytes_max,
                // A partition may take a third, and should fill two settling cycles of 4 MiB.
                bytes_min: 32 * MIB,
                store: |settings, bytes| settings.log.unsettled_bytes_max = bytes,
            },
            DefaultBudget {
                key: "log.tail_cache_bytes",
                bytes: log.tail_cache_bytes_max,
                bytes_min: 8 * MIB,
                store: |settings, bytes| settings.log.tail_cache_bytes_max = bytes,
            },
            DefaultBudget {
                key: "log.block_cache_bytes",
                bytes: log.block_cache_bytes_max,
                // Half of it is for reading ahead.
                bytes_min: 16 * MIB,
                store: |settings, bytes| settings.log.block_cache_bytes_max = bytes,
            },
            DefaultBudget {
                key: "log.compaction_bytes",
                bytes: log.compaction_bytes_max,
                // This holds 131,072 keys per pass.
                bytes_min: 4 * MIB,
                store: |settings, bytes| settings.log.compaction_bytes_max = bytes,
            },
        ];
        if settings.tier.core_budget_bytes() > 0 {
            budgets.push(DefaultBudget {
                key: "tier.memory_bytes",
                bytes: settings.tier.options.memory_bytes,
                // The half for uploads must hold one object.
                bytes_min: (2 * settings.tier.options.object_bytes_max).max(16 * MIB),
                store: |settings, bytes| settings.tier.options.memory_bytes = bytes,
            });
        }
        budgets.retain(|budget| !settings.is_set(budget.key));

        let is_configured = |key: &str| settings.broker.contains_key(key);

        Self {
            budgets,
            request_memory_bytes_needed: settings.request_memory_needed().next_multiple_of(MIB),
            may_limit_requests: !is_configured(REQUEST_SIZE_KEY) && !is_configured(BATCH_SIZE_KEY),
        }
    }

    /// Returns the sum of the defaults.
    pub(super) fn total_bytes(&self) -> u64 {
        self.budgets.iter().map(|budget| budget.bytes).sum()
    }

    /// Returns the smallest sum that [`DefaultBudgets::shrink_to`] can reach.
    pub(super) fn total_bytes_min(&self) -> u64 {
        self.sizes(0, self.request_memory_bytes_min()).sum()
    }

    /// Returns the most that [`DefaultBudgets::shrink_to`] can save without limiting requests.
    pub(super) fn unnoticed_savings_bytes(&self) -> u64 {
        self.total_bytes() - self.sizes(0, self.request_memory_bytes_needed).sum::<u64>()
    }

    /// Stores budgets in `settings` whose sum is at most `total_bytes_max`, or else the smallest
    /// ones. Returns the settings that it has changed.
    ///
    /// Clients notice a lower `socket.request.max.bytes`, so that is the last resort.
    pub(super) fn shrink_to(
        &self,
        total_bytes_max: u64,
        settings: &mut NodeSettings,
    ) -> Vec<LoweredDefault> {
        let fits = |factor, pool_min| self.sizes(factor, pool_min).sum::<u64>() <= total_bytes_max;
        let pool_min = if fits(0, self.request_memory_bytes_needed) {
            self.request_memory_bytes_needed
        } else {
            self.request_memory_bytes_min()
        };
        let factor = (0..=FACTOR_STEPS).rfind(|factor| fits(*factor, pool_min));

        let mut lowered = Vec::new();
        let sizes = self.sizes(factor.unwrap_or(0), pool_min);
        for (budget, bytes) in self.budgets.iter().zip(sizes) {
            if bytes < budget.bytes {
                (budget.store)(settings, bytes);
                lowered.push(LoweredDefault { key: budget.key, bytes });
            }
        }

        // The largest request must fit into three quarters of the pool.
        let pool = lowered.iter().find(|pool| pool.key == REQUEST_MEMORY_KEY);
        if let Some(pool) = pool
            && pool.bytes < self.request_memory_bytes_needed
        {
            let key = REQUEST_SIZE_KEY;
            let bytes = pool.bytes / 4 * 3 / MIB * MIB;
            settings.broker.insert(key.to_owned(), bytes.to_string());
            lowered.push(LoweredDefault { key, bytes });
        }
        lowered
    }

    /// Returns the size below which the pool for requests never shrinks.
    fn request_memory_bytes_min(&self) -> u64 {
        if self.may_limit_requests {
            REQUEST_MEMORY_BYTES_MIN
        } else {
            self.request_memory_bytes_needed
        }
    }

    /// Iterates over the sizes of the budgets at `factor` thousandths of their defaults, in whole
    /// MiB. The pool for requests keeps at least `pool_bytes_min`.
    fn sizes(&self, factor: u64, pool_bytes_min: u64) -> impl Iterator<Item = u64> {
        self.budgets.iter().map(move |budget| {
            let mut bytes =
                (budget.bytes * factor / FACTOR_STEPS / MIB * MIB).max(budget.bytes_min);
            if budget.key == REQUEST_MEMORY_KEY {
                bytes = bytes.max(pool_bytes_min);
            }
            bytes.min(budget.bytes)
        })
    }
}

/// Logs the lowered defaults, if there are any. A limit that clients can notice makes it a warning.
pub fn log_lowered_defaults(lowered: &[LoweredDefault]) {
    match describe_lowered_defaults(lowered) {
        Some(message) if limits_requests(lowered) => tracing::warn!("{message}"),
        Some(message) => tracing::info!("{message}"),
        None => {}
    }
}

/// Returns a message with the lowered defaults, if there are any.
pub fn describe_lowered_defaults(lowered: &[LoweredDefault]) -> Option<String> {
    if lowered.is_empty() {
        return None;
    }

    let values =
        lowered.iter().map(|LoweredDefault { key, bytes }| format!("{key}={}MiB", bytes / MIB));
    let mut message = format!(
        "the memory is too small for the default budgets of all cores, so this node uses {}",
        values.collect::<Vec<_>>().join(", ")
    );
    if limits_requests(lowered) {
        message += ". To accept larger requests, add memory or take fewer --cores";
    }
    Some(message)
}

/// Returns whether the size of the largest request was lowered, which clients can notice.
pub fn limits_requests(lowered: &[LoweredDefault]) -> bool {
    lowered.iter().any(|setting| setting.key == REQUEST_SIZE_KEY)
}
