//! The workload `cut`: measures how long a cluster takes to recover from a network partition.

use std::time::Duration;

use corelog_base::Random;
use corelog_sim::{Sim, Simulated};

use super::run::{ClusterRunOptions, SimCluster};

const NODE_COUNT: usize = 5;
/// The number of network partitions per run.
const CUT_COUNT: u32 = 4;
/// The longest duration of a network partition.
const CUT_MS_MAX: u64 = 12_000;
/// The time for all partitions to return to their preferred leaders.
const LEADER_BALANCE_WAIT: Duration = Duration::from_secs(30);

/// Cuts two of five nodes off, several times. Returns the longest time from the end of a cut until
/// every core reported that no partition is offline or under-replicated.
pub fn measure_cut_recovery(seed: u64) -> Duration {
    let sim = Sim::new(seed, corelog_sim::SimOptions::default());
    let (cluster, driver) = SimCluster::new(&sim, &ClusterRunOptions::new(NODE_COUNT));
    let longest = sim.block_on(&driver, cluster.cut_repeatedly(seed));
    sim.shut_down();
    longest
}

impl SimCluster {
    /// Starts the cluster, and cuts two nodes off several times. Returns the longest recovery time.
    async fn cut_repeatedly(mut self, seed: u64) -> Duration {
        let mut random = Random::new(seed);
        for node in &self.nodes {
            node.start(2, &self.rt);
        }
        self.bootstrap().await;

        let mut longest = Duration::ZERO;
        for _ in 0..CUT_COUNT {
            self.rt.sleep(LEADER_BALANCE_WAIT).await;

            let first = random.below(NODE_COUNT as u64) as usize;
            let minority = [first, (first + 1) % NODE_COUNT];
            // 0 cuts the minority's incoming links, 1 its outgoing links, and 2 both.
            let direction = random.below(3);

            self.rt.sim().links(|links| {
                for other in (0..NODE_COUNT).filter(|other| !minority.contains(other)) {
                    for isolated in minority {
                        if direction != 0 {
                            links.cut(isolated, other);
                        }
                        if direction != 1 {
                            links.cut(other, isolated);
                        }
                    }
                }
            });
            let cut_ms = random.below(CUT_MS_MAX);
            self.rt.sleep(Duration::from_millis(cut_ms)).await;

            self.rt.sim().links(|links| links.heal());
            let healed_at = self.rt.now();
            for node in &self.nodes {
                node.wait_for_healthy_cluster(&self.rt).await;
            }
            longest = longest.max(self.rt.now().since(healed_at));
        }

        longest
    }
}
