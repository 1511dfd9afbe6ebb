//! One seed, from the forming of both clusters to the last check.

use corelog_sim::Sim;
use corelog_simkafka::Switch;

use super::operator::{Operator, SwitchCounts};
use super::pair::{Pair, Side};
use super::steps::Scene;
use crate::cluster::logging;
use crate::cluster::testbed::Harm;

/// Longer than a round of the mirror, which must change nothing at the new primary.
const AFTERMATH_MS: u64 = 6000;

/// What a seed did.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SwitchReport {
    pub trace_hash: u64,
    pub harm: Harm,
    pub commands: SwitchCounts,
    /// The records in the ledger at the end.
    pub acknowledged: u64,
}

/// Runs one seed.
///
/// # Panics
/// If a property does not hold, with all steps that were taken.
pub fn switches(seed: u64) -> SwitchReport {
    let sim = Sim::new(seed, corelog_sim::Options::default());
    let _logging = logging::if_asked(&sim);
    let pair = Pair::draw(&sim);
    let bed = pair.bed.clone();
    let mut operator = Operator {
        scene: Scene::draw(pair),
        counts: SwitchCounts::default(),
    };
    bed.run(async move {
        switch_repeatedly(&mut operator).await;
        let Scene { pair, ledger, .. } = &operator.scene;
        let partitions = ledger.topics.values().flat_map(|topic| &topic.partitions);
        SwitchReport {
            trace_hash: sim.trace_hash(),
            harm: pair.bed.harm.with(|harm| *harm),
            commands: operator.counts,
            acknowledged: partitions
                .map(|partition| partition.records.len() as u64)
                .sum(),
        }
    })
}

async fn switch_repeatedly(operator: &mut Operator) {
    let bed = operator.scene.pair.bed.clone();
    operator.scene.pair.form().await;
    operator.scene.populate().await;
    operator.scene.pair.start_mirror();
    bed.sleep_ms(bed.below(6000)).await;
    for switches_left in (0..bed.one_of([2, 2, 2, 3, 3, 4])).rev() {
        operator.scene.take_steps(bed.below(10)).await;
        if bed.chance(250) {
            operator.scene.lift_retention().await;
        }
        let switch = match operator.scene.pair.primary {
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
        operator.scene.take_steps(bed.below(5)).await;
        if bed.chance(500) {
            operator.scene.outlast_retention().await;
        }
        operator.reverse().await;
    }
    operator.scene.take_steps(2).await;
    bed.sleep_ms(AFTERMATH_MS).await;
    operator.check("in the end", |_| false).await;
}
