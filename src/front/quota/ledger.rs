//! The buckets of a node, by who shares them.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use corelog_base::{Monotonic, Principal};
use corelog_cluster::{Quota, QuotaKind};

use super::bucket::Usage;

/// Each takes about 160 bytes, however long the names are.
const BUCKETS_MAX: usize = 32_768;
/// Beyond that, the client ids of a user share one of so many buckets. So a flood of ids slows mostly its own user.
const SPARE_BUCKETS: u64 = 1024;
/// A full ledger is searched for unused buckets at most this often.
const SWEEP_EVERY: Duration = Duration::from_secs(1);

/// One per node. Clones share it.
#[derive(Clone, Default, Debug)]
pub struct Ledger(Arc<Inner>);

#[derive(Default, Debug)]
struct Inner {
    /// Its key is random, so no client can choose a name that gets another client's bucket.
    hasher: RandomState,
    buckets: Mutex<Buckets>,
}

#[derive(Default, Debug)]
struct Buckets {
    by_hash: BTreeMap<u64, Arc<Usage>>,
    spare: BTreeMap<u64, Arc<Usage>>,
    next_sweep: Monotonic,
}

/// The client that a bucket is looked up for.
#[derive(Clone, Copy)]
pub(super) struct Holder<'a> {
    pub(super) principal: &'a Principal,
    pub(super) client_id: &'a str,
}

impl Ledger {
    /// It takes a lock. A quota with another limit has another bucket, so a change of the limit forgives the debt.
    pub(super) fn bucket(
        &self,
        now: Monotonic,
        kind: QuotaKind,
        quota: Quota,
        holder: Holder<'_>,
    ) -> Arc<Usage> {
        let user = quota.is_per_user.then_some(holder.principal);
        let client_id = quota.is_per_client_id.then_some(holder.client_id);
        let limit = (kind, quota.limit.to_bits());
        let hash = self.0.hasher.hash_one((limit, user, client_id));
        let mut all = self
            .0
            .buckets
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if all.by_hash.contains_key(&hash) || all.make_space(now) {
            return Arc::clone(all.by_hash.entry(hash).or_default());
        }
        let spare = self.0.hasher.hash_one((limit, holder.principal)) % SPARE_BUCKETS;
        Arc::clone(all.spare.entry(spare).or_default())
    }
}

impl Buckets {
    /// Whether there may be one more.
    fn make_space(&mut self, now: Monotonic) -> bool {
        if self.by_hash.len() >= BUCKETS_MAX && now >= self.next_sweep {
            self.next_sweep = now + SWEEP_EVERY;
            let is_used =
                |b: &Arc<Usage>| Arc::strong_count(b) > 1 || !b.all.missing(now).is_zero();
            self.by_hash.retain(|_, bucket| is_used(bucket));
        }
        self.by_hash.len() < BUCKETS_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_client_ids_is_bounded_and_stays_limited() {
        let ledger = Ledger::default();
        let principal = Principal::user("ann");
        let quota = Quota {
            limit: 1.0,
            is_per_user: false,
            is_per_client_id: true,
        };
        let bucket = |seconds: u64, client_id: &str| {
            let now = Monotonic(0) + Duration::from_secs(seconds);
            let principal = &principal;
            let holder = Holder {
                principal,
                client_id,
            };
            let bucket = ledger.bucket(now, QuotaKind::Produce, quota, holder);
            bucket.all.charge(now, SWEEP_EVERY, Duration::MAX);
            bucket
        };
        let count = || ledger.0.buckets.lock().unwrap().by_hash.len();
        let connected = bucket(0, "connected");
        (0..BUCKETS_MAX + 100).for_each(|n| drop(bucket(0, &n.to_string())));
        assert_eq!(count(), BUCKETS_MAX);
        assert!(bucket(0, "one more").all.debt(Monotonic(0)) > 90 * SWEEP_EVERY);
        // Buckets that are full again are forgotten, unless a connection has them.
        drop(bucket(5, "later"));
        assert_eq!(count(), 2);
        assert!(Arc::ptr_eq(&connected, &bucket(5, "connected")));
    }
}
