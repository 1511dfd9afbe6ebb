//! Divides a run's load among its generators.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::schedule::RateShare;
use crate::RunSettings;

/// Identifies one of the generators that share a load equally.
///
/// Each has partitions of its own, which it both writes and reads. So one clock sees both ends of
/// every end-to-end latency.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct GeneratorShare {
    pub index: usize,
    pub count: usize,
}

impl GeneratorShare {
    /// The share of a run's only generator.
    pub(crate) const WHOLE: Self = Self { index: 0, count: 1 };

    /// Returns the indexes of this generator's partitions. They are consecutive, because a broker
    /// leads every n-th partition.
    pub(crate) fn partitions(self, total: i32) -> Range<i32> {
        let boundary = |index: usize| {
            let boundary = total.unsigned_abs() as usize * index / self.count;
            i32::try_from(boundary).unwrap_or(total)
        };
        boundary(self.index)..boundary(self.index + 1)
    }

    /// Returns `settings` with this generator's numbers of producers and consumers.
    pub(crate) fn of_connections(self, settings: &RunSettings) -> RunSettings {
        let divide = |total: usize| ((total + self.index) / self.count).max(1);
        let mut own = settings.clone();
        own.load.connections = divide(settings.load.connections);
        own.load.consumers = divide(settings.load.consumers);
        own
    }

    /// Returns the share of the whole rate for one of this generator's `worker_count` workers. Its
    /// schedule interleaves with those of the other generators.
    pub(crate) fn of_worker(self, worker_index: usize, worker_count: usize) -> RateShare {
        RateShare {
            worker_index: worker_index * self.count + self.index,
            worker_count: worker_count * self.count,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_partition_belongs_to_one_generator_and_each_generator_has_one() {
        for (count, total) in [(1, 1), (2, 3), (3, 3), (7, 64), (9, 360)] {
            let shares = (0..count).map(|index| GeneratorShare { index, count }.partitions(total));

            assert!(shares.clone().all(|partitions| !partitions.is_empty()));
            assert!(shares.flatten().eq(0..total), "{count} generators, {total} partitions");
        }
    }
}
