//! The network between hosts: which ways are cut, and what happens to a message.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corelog_base::Random;

use crate::executor::Sim;
use crate::pipe::Wire;
use crate::world::Event;

/// What the network does to messages, and to the packets of streams. Rates are per mille of either.
/// A stream loses, doubles and reorders nothing: its packets are sent again, and come later.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Weather {
    pub lost: u32,
    pub doubled: u32,
    /// Delayed by up to half a second, which overtakes others.
    pub late: u32,
    /// Of the rest, in microseconds.
    pub delay_us_max: u32,
}

impl Default for Weather {
    fn default() -> Self {
        Self {
            lost: 0,
            doubled: 0,
            late: 0,
            delay_us_max: 300,
        }
    }
}

/// The ways between hosts, by their indexes. A host always reaches itself.
#[derive(Default)]
pub struct Links {
    pub weather: Weather,
    /// From, to.
    cut: BTreeSet<(usize, usize)>,
    /// Of the ways that have one: how many bytes of each connection pass in a second.
    paces: BTreeMap<(usize, usize), u64>,
    /// Of the ways that have one: how much later each packet of a stream arrives.
    lags: BTreeMap<(usize, usize), Duration>,
    /// Hosts whose streams the weather spares.
    sheltered: BTreeSet<usize>,
    pub(crate) wires: Vec<Wire>,
}

impl Links {
    /// Nothing goes from one host to the other; the way back is another.
    pub fn cut(&mut self, from: usize, to: usize) {
        self.cut.insert((from, to));
    }

    /// The weather doesn't delay the streams of this host. So clients keep the nodes busy while the nodes hardly hear
    /// each other.
    pub fn shelter(&mut self, host: usize) {
        self.sheltered.insert(host);
    }

    /// Cuts every way between hosts of which one is in `side` and the other is not.
    pub fn split(&mut self, hosts: usize, side: &[usize]) {
        for from in 0..hosts {
            for to in 0..hosts {
                if side.contains(&from) != side.contains(&to) {
                    self.cut(from, to);
                }
            }
        }
    }

    /// From now on, each connection carries so many bytes per second from one host to the other: a
    /// narrow network shares itself out between connections.
    ///
    /// # Panics
    /// If that is 0.
    pub fn slow(&mut self, from: usize, to: usize, bytes_per_second: u64) {
        assert!(bytes_per_second > 0);
        self.paces.insert((from, to), bytes_per_second);
    }

    /// From now on, the streams from one host to the other take so much longer.
    pub fn lag(&mut self, from: usize, to: usize, lag: Duration) {
        self.lags.insert((from, to), lag);
    }

    /// How long so many bytes take to leave.
    pub(crate) fn pace(&self, from: usize, to: usize, bytes: usize) -> Duration {
        let pace = self.paces.get(&(from, to));
        let us = |pace| bytes as u64 * 1_000_000 / pace;
        Duration::from_micros(pace.copied().map_or(0, us))
    }

    /// All ways are open, and as fast as the hosts.
    pub fn heal(&mut self) {
        self.cut.clear();
        self.paces.clear();
        self.lags.clear();
    }

    pub fn is_cut(&self, from: usize, to: usize) -> bool {
        from != to && self.cut.contains(&(from, to))
    }

    /// How much later the next packet of a stream comes for the weather between two hosts.
    pub(crate) fn delay(&self, from: usize, to: usize, random: &mut Random) -> Duration {
        let weather = self.weather;
        if from == to || self.sheltered.contains(&from) || self.sheltered.contains(&to) {
            return Duration::ZERO;
        }
        let mut us = random.below(u64::from(weather.delay_us_max) + 1);
        if random.chance(u64::from(weather.lost)) {
            us += 200_000;
        }
        if random.chance(u64::from(weather.late)) {
            us += random.below(500_000);
        }
        Duration::from_micros(us) + self.lags.get(&(from, to)).copied().unwrap_or_default()
    }

    /// When each copy of a message arrives; none if it is lost.
    fn fates(&self, random: &mut Random) -> Vec<Duration> {
        let weather = self.weather;
        if random.chance(u64::from(weather.lost)) {
            return Vec::new();
        }
        let copies = 1 + usize::from(random.chance(u64::from(weather.doubled)));
        (0..copies)
            .map(|_| {
                let mut us = 20 + random.below(u64::from(weather.delay_us_max) + 1);
                if random.chance(u64::from(weather.late)) {
                    us += random.below(500_000);
                }
                Duration::from_micros(us)
            })
            .collect()
    }
}

impl Sim {
    /// Sends a message from one host to another: `deliver` is called for each copy that arrives.
    /// A way that is cut when it would arrive loses it too.
    pub fn post<M: Clone + 'static>(
        &self,
        from: usize,
        to: usize,
        message: M,
        deliver: impl Fn(M) + Clone + 'static,
    ) {
        let fates = self.0.with(|world| {
            if world.links.is_cut(from, to) {
                Vec::new()
            } else {
                world.links.fates(&mut world.random)
            }
        });
        for delay in fates {
            let message = message.clone();
            let deliver = deliver.clone();
            let call = move |sim: &Sim| {
                if !sim.links(|links| links.is_cut(from, to)) {
                    deliver(message);
                }
            };
            self.0
                .with(|world| world.after(delay, Event::Call(Box::new(call))));
        }
    }
}
