//! How long a cluster needs after a cut has healed.

use std::time::Duration;

use corelog_base::Random;
use corelog_sim::{Sim, Simulated};

use super::run::{Cluster, Setting};

const NODES: usize = 5;
const CUTS: u32 = 4;
const CUT_MAX_MS: u64 = 12_000;
/// Until everybody leads what it should.
const CALM: Duration = Duration::from_secs(30);

/// Two of five nodes are cut off, several times. Gives the longest time after that until every core of every node knew that each
/// partition has its leader and its copies.
pub fn cut(seed: u64) -> Duration {
    let sim = Sim::new(seed, corelog_sim::Options::default());
    let (cluster, driver) = Cluster::new(&sim, &Setting::of(NODES));
    let longest = sim.block_on(&driver, cluster.cut(seed));
    sim.shut_down();
    longest
}

impl Cluster {
    async fn cut(mut self, seed: u64) -> Duration {
        let mut random = Random::new(seed);
        for node in &self.nodes {
            node.start(2, &self.rt);
        }
        self.found().await;
        let mut longest = Duration::ZERO;
        for _ in 0..CUTS {
            self.rt.sleep(CALM).await;
            let first = random.below(NODES as u64) as usize;
            let side = [first, (first + 1) % NODES];
            // They hear nobody, or nobody hears them, or both.
            let shape = random.below(3);
            self.rt.sim().links(|links| {
                for other in (0..NODES).filter(|other| !side.contains(other)) {
                    for one in side {
                        if shape != 0 {
                            links.cut(one, other);
                        }
                        if shape != 1 {
                            links.cut(other, one);
                        }
                    }
                }
            });
            let ms = random.below(CUT_MAX_MS);
            self.rt.sleep(Duration::from_millis(ms)).await;
            self.rt.sim().links(|links| links.heal());
            let since = self.rt.now();
            for node in &self.nodes {
                node.hears_that_all_is_well(&self.rt).await;
            }
            longest = longest.max(self.rt.now().since(since));
        }
        longest
    }
}
