//! The workload `cut`: measures how long a cluster takes to recover from a network partition.

use std::time::Duration;

use corelog_base::Random;
use corelog_sim::{Sim, Simulated};

use super::run::{Cluster, Setting};

const NODES/*>NODE_COUNT*/: usize = 5;
/// The number of network partitions per run.
const CUTS/*>CUT_COUNT*/: u32 = 4;
/// The longest duration of a network partition.
const CUT_MAX_MS/*>CUT_MS_MAX*/: u64 = 12_000;
/// The time for all partitions to return to their preferred leaders.
const CALM/*>LEADER_BALANCE_WAIT*/: Duration = Duration::from_secs(30);

/// Cuts two of five nodes off, several times. Returns the longest time from the end of a cut until
/// every core reported that no partition is offline or under-replicated.
pub fn cut/*>measure_cut_recovery*/(seed: u64) -> Duration {
    let sim = Sim::new(seed, corelog_sim::Options::default());
    let (cluster, driver) = Cluster::new(&sim, &Setting::of(NODES));
    let longest = sim.block_on(&driver, cluster.cut(seed));
    sim.shut_down();
    longest
}

impl Cluster {
    /// Starts the cluster, and cuts two nodes off several times. Returns the longest recovery time.
    async fn cut/*>cut_repeatedly*/(mut self, seed: u64) -> Duration {
        let mut random = Random::new(seed);
        for node in &self.nodes {
            node.start(2, &self.rt);
        }
        self.found().await;
        let mut longest = Duration::ZERO;
        for _ in 0..CUTS {
            self.rt.sleep(CALM).await;
            let first = random.below(NODES as u64) as usize;
            let minority = [first, (first + 1) % NODES];
            // 0 cuts the minority's incoming links, 1 its outgoing links, and 2 both.
            let direction = random.below(3);
            self.rt.sim().links(|links| {
                for other in (0..NODES).filter(|other| !minority.contains(other)) {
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
            let cut_ms = random.below(CUT_MAX_MS);
            self.rt.sleep(Duration::from_millis(cut_ms)).await;
            self.rt.sim().links(|links| links.heal());
            let healed_at = self.rt.now();
            for node in &self.nodes {
                node.hears_that_all_is_well(&self.rt).await;
            }
            longest = longest.max(self.rt.now().since(healed_at));
        }
        longest
    }
}
