//! Runs one seed, from the forming of both clusters to the last check.

use corelog_sim::Sim;
use corelog_simkafka::Switch;

use super::operator::{Operator, SwitchCounts};
use super::pair::{Pair, Side};
use super::steps::Scene;
use crate::cluster::logging;
use crate::cluster::testbed::Harm;

/// The wait before the last check. It is longer than a round of the mirror, which must change
/// nothing at the new primary.
const AFTERMATH_MS/*>FINAL_WAIT_MS*/: u64 = 6000;

/// The results of one seed of the workload `switch`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SwitchReport {
    /// The hash of the simulation's trace, which is equal in each replay of a seed.
    pub trace_hash: u64,
    /// The counts of the injected faults.
    pub harm/*>faults*/: Harm,
    pub commands: SwitchCounts,
    /// The number of records in the ledger at the end.
    pub acknowledged: u64,
}

/// Runs one seed of the workload in which clients switch between two mirrored clusters.
///
/// # Panics
/// If a property does not hold. The message lists all steps that were taken.
pub fn switches(seed: u64) -> SwitchReport {
    let sim = Sim::new(seed, corelog_sim::Options::default());
    let _logging = logging::if_asked(&sim);
    let pair = Pair::draw(&sim);
    let bed = pair.bed.clone();
    let mut operator = Operator {
        scenario: Scene::draw(pair),
        counts: SwitchCounts::default(),
    };
    bed.run(async move {
        switch_repeatedly(&mut operator).await;
        let Scene { pair, ledger, .. } = &operator.scenario;
        let partitions = ledger.topics.values().flat_map(|topic| &topic.partitions);
        SwitchReport {
            trace_hash: sim.trace_hash(),
            harm: pair.bed.harm.with(|counts| *counts),
            commands: operator.counts,
            acknowledged: partitions
                .map(|partition| partition.records.len() as u64)
                .sum(),
        }
    })
}

/// Forms both clusters, runs two to four switches with random steps between them, and checks the
/// last primary.
async fn switch_repeatedly(operator: &mut Operator) {
    let bed = operator.scenario.pair.bed.clone();
    operator.scenario.pair.form().await;
    operator.scenario.populate().await;
    operator.scenario.pair.start_mirror();
    bed.sleep_ms(bed.below(6000)).await;
    for switches_left in (0..bed.one_of([2, 2, 2, 3, 3, 4])).rev() {
        operator.scenario.take_steps(bed.below(10)).await;
        if bed.chance(250) {
            operator.scenario.lift_retention().await;
        }
        let switch = match operator.scenario.pair.primary {
            Side::Destination => Switch::Failback,
            Side::Source if bed.chance(300) => Switch::Failover,
            Side::Source if switches_left == 0 && bed.chance(500) => Switch::Promote,
            Side::Source => Switch::PromoteReverse,
        };
        if switch != Switch::Failover {
            operator.switch(switch).await;
            continue;
        }
        operator.fail_over().await;
        operator.scenario.take_steps(bed.below(5)).await;
        if bed.chance(500) {
            operator.scenario.outlast_retention().await;
        }
        operator.reverse().await;
    }
    operator.scenario.take_steps(2).await;
    bed.sleep_ms(AFTERMATH_MS).await;
    operator.check("in the end", |_| false).await;
}
