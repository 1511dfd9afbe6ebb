//! Divides the size limit of a response among its partitions.
//!
//! The cores read at the same time, so each partition gets its own limit beforehand: a *grant*.
//! Grants follow what the partitions are known to have, in the order of the request. A partition
//! may deliver less than its grant. Then another *round* gives the rest to those that were cut.

/// The size limit of one read from one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Grant {
    pub(super) bytes: u64,
    /// Whether the first batch is returned even if it is larger.
    pub(super) min_one_batch: bool,
}

/// What one partition could add to a response.
#[derive(Clone, Copy, Debug)]
pub(super) struct Demand {
    /// The client's limit for this partition.
    pub(super) bytes_max: u64,
    /// The estimated size of all readable batches from the requested offset on.
    pub(super) expected_bytes: u64,
    /// The partition's read in an earlier round for this response, if there was one.
    pub(super) previous: Option<PreviousRead>,
    /// The limit of the partition's read in this round. `None` if it isn't read.
    pub(super) grant: Option<Grant>,
}

/// The result of an earlier round for one partition.
#[derive(Clone, Copy, Debug)]
pub(super) struct PreviousRead {
    pub(super) grant: Grant,
    /// The size of the batches that the read has returned. Another read replaces them.
    pub(super) bytes: u64,
    /// Whether the partition has further batches.
    pub(super) has_more: bool,
}

/// The most rounds for a response that has records. Each delays the response by a read.
const ROUNDS_MAX: u32 = 3;

/// Sets the grants of round number `round`, counted from 0, for a response of `budget_bytes`.
///
/// The first round reads every partition, if only for its offsets and errors. The response is
/// complete once a round grants nothing.
pub(super) fn grant_round(demands: &mut [Demand], budget_bytes: u64, round: u32) {
    let held_bytes: u64 = demands.iter().map(Demand::held_bytes).sum();
    let mut free_bytes = budget_bytes.saturating_sub(held_bytes);
    let may_continue = held_bytes == 0 || round < ROUNDS_MAX;

    // As in Kafka, the first partition with records delivers a batch whatever its size. Otherwise
    // a large batch would never be sent while other partitions are busy.
    let first = demands.iter().position(Demand::has_records).unwrap_or(0);

    for (index, demand) in demands.iter_mut().enumerate() {
        let available_bytes = free_bytes + demand.held_bytes();
        let wanted_bytes = demand.wanted_bytes();
        let min_one_batch = index == first;

        if let Some(previous) = demand.previous {
            let lacks_first_batch =
                min_one_batch && previous.bytes == 0 && !previous.grant.min_one_batch;

            // Another read repeats the bytes of the previous one, so it must gain enough.
            let wants_more = wanted_bytes > previous.grant.bytes.max(previous.bytes);
            let doubled_bytes = previous.grant.bytes.saturating_mul(2);
            let is_large_gain =
                available_bytes > doubled_bytes && available_bytes >= budget_bytes / 2;
            let has_space = wanted_bytes <= available_bytes || is_large_gain;
            let is_worthwhile = may_continue && wants_more && has_space;

            let reads_again = previous.has_more && (lacks_first_batch || is_worthwhile);
            if !reads_again {
                continue;
            }
        }

        let bytes = wanted_bytes.min(available_bytes);
        free_bytes = available_bytes - bytes;
        demand.grant = Some(Grant {
            bytes,
            min_one_batch,
        });
    }

    share_surplus(demands, free_bytes);
}

/// Divides `surplus_bytes` evenly among the grants that are below their partitions' limits, because
/// more records may have arrived than are known.
fn share_surplus(demands: &mut [Demand], surplus_bytes: u64) {
    let count = demands.iter().filter(|demand| demand.can_grow()).count() as u64;
    let Some(share_bytes) = surplus_bytes.checked_div(count) else {
        return;
    };

    for demand in demands {
        if let Some(grant) = &mut demand.grant {
            grant.bytes = demand.bytes_max.min(grant.bytes + share_bytes);
        }
    }
}

impl Demand {
    /// Returns the size of the batches that the response has from this partition so far.
    fn held_bytes(&self) -> u64 {
        self.previous.map_or(0, |previous| previous.bytes)
    }

    /// Whether the partition is read in this round, with a grant below the client's limit.
    fn can_grow(&self) -> bool {
        self.grant.is_some_and(|grant| grant.bytes < self.bytes_max)
    }

    /// Whether the partition has records to deliver, or is expected to.
    fn has_records(&self) -> bool {
        match self.previous {
            Some(previous) => previous.bytes > 0 || previous.has_more,
            None => self.expected_bytes > 0,
        }
    }

    /// Returns the grant with which the partition is likely to deliver all that it may.
    fn wanted_bytes(&self) -> u64 {
        // An estimate that is one byte short would cost a whole batch.
        let padded_bytes = self.expected_bytes.saturating_add(self.expected_bytes / 4);
        // A grant that was too small is at least doubled, so that the rounds end.
        let doubled_bytes = self
            .previous
            .map_or(0, |previous| previous.grant.bytes.saturating_mul(2).max(1));
        padded_bytes.max(doubled_bytes).min(self.bytes_max)
    }
}

#[cfg(test)]
mod tests {
    use corelog_base::Random;

    use super::*;

    /// A partition of a test: the sizes of its batches, and what is expected of it at first.
    struct Partition {
        batches: Vec<u64>,
        expected_bytes: u64,
    }

    /// The bytes that each partition has in the response, and the bytes of all reads.
    struct Response {
        delivered: Vec<u64>,
        read_bytes: u64,
    }

    fn partition(batches: &[u64], expected_bytes: u64) -> Partition {
        Partition {
            batches: batches.to_vec(),
            expected_bytes,
        }
    }

    /// Runs rounds until the response is complete.
    fn respond(partitions: &[Partition], bytes_max: u64, budget_bytes: u64) -> Response {
        let demand_of = |partition: &Partition| Demand {
            bytes_max,
            expected_bytes: partition.expected_bytes,
            previous: None,
            grant: None,
        };
        let mut demands: Vec<Demand> = partitions.iter().map(demand_of).collect();
        let mut read_bytes = 0;

        for round in 0..=ROUNDS_MAX + 1 {
            grant_round(&mut demands, budget_bytes, round);
            if demands.iter().all(|demand| demand.grant.is_none()) {
                return Response {
                    delivered: demands.iter().map(Demand::held_bytes).collect(),
                    read_bytes,
                };
            }

            for (demand, partition) in demands.iter_mut().zip(partitions) {
                let Some(grant) = demand.grant.take() else {
                    continue;
                };
                let mut bytes = 0;
                for batch in &partition.batches {
                    if bytes + batch > grant.bytes && !(bytes == 0 && grant.min_one_batch) {
                        break;
                    }
                    bytes += batch;
                }

                read_bytes += bytes;
                demand.expected_bytes = partition.batches.iter().sum();
                demand.previous = Some(PreviousRead {
                    grant,
                    bytes,
                    has_more: bytes < demand.expected_bytes,
                });
            }
        }
        panic!("the rounds do not end");
    }

    #[test]
    fn lagging_partitions_fill_the_response_in_order() {
        let partitions = [(); 5].map(|()| partition(&[10; 50], 500));
        let response = respond(&partitions, 100, 250);
        assert_eq!(response.delivered, [100, 100, 50, 0, 0]);
        assert_eq!(response.read_bytes, 250);
    }

    #[test]
    fn a_partition_that_cannot_deliver_passes_its_budget_on() {
        let partitions = [
            partition(&[], u64::MAX),
            partition(&[], u64::MAX),
            partition(&[10; 50], u64::MAX),
            partition(&[10; 3], u64::MAX),
        ];
        let response = respond(&partitions, 100, 200);
        assert_eq!(response.delivered, [0, 0, 100, 30]);
        assert_eq!(response.read_bytes, 130);
    }

    #[test]
    fn a_large_first_batch_is_delivered_beside_busy_partitions() {
        let partitions = [partition(&[900], 0), partition(&[10; 50], 500)];
        assert_eq!(respond(&partitions, 100, 200).delivered[0], 900);
    }

    #[test]
    fn whatever_is_expected_a_response_makes_progress_and_holds_all_that_fits_easily() {
        let mut random = Random::new(7);
        for _ in 0..20_000 {
            let mut partitions = Vec::new();
            for _ in 0..=random.below(12) {
                let size_max = 1 << random.below(8);
                let sizes = (0..random.below(6)).map(|_| 1 + random.below(size_max));
                let batches: Vec<u64> = sizes.collect();
                let guesses = [0, 1, 100, batches.iter().sum(), u64::MAX];
                partitions.push(partition(&batches, guesses[random.below(5) as usize]));
            }
            let bytes_max = 1 << random.below(12);
            let budget_bytes = 1 << random.below(14);

            let response = respond(&partitions, bytes_max, budget_bytes);

            let sizes = partitions.iter().map(|each| each.batches.iter().sum());
            let sizes: Vec<u64> = sizes.collect();
            if let Some(first) = sizes.iter().position(|size| *size > 0) {
                assert!(response.delivered[first] > 0);
            }
            if sizes.iter().all(|size| *size <= bytes_max)
                && 4 * sizes.iter().sum::<u64>() <= budget_bytes
            {
                assert_eq!(response.delivered, sizes);
            }
        }
    }
}
