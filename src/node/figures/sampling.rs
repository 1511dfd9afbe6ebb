//! The tasks that take a core's samples, and send them to the housekeeping thread.

use std::time::Duration;

use corelog_base::{CoreId, Monotonic};
use corelog_broker::Broker;
use corelog_broker::sample::{CoreSample, GroupsSample};
use corelog_front::{Meter, RequestsSample};
use corelog_metrics::Mirror;

use super::mirrors::Mirrors;

/// All cores take their samples at the same multiples of this, so that their intervals are the same.
const SAMPLE_EVERY: Duration = Duration::from_secs(1);
/// Many groups are sampled less often. A core takes about a fiftieth of this for one committed offset.
const PAUSE_PER_OFFSET: Duration = Duration::from_micros(50);
/// So a core asks other nodes for the starts and ends of at most 1,000 partitions per second.
const PAUSE_PER_QUESTION: Duration = Duration::from_millis(1);

pub(crate) type Samples = flume::Sender<(CoreId, Sample)>;

pub(crate) enum Sample {
    Interval(Box<Interval>),
    Groups(GroupsSample),
}

/// What one core has done since its last sample.
#[derive(Default)]
pub(crate) struct Interval {
    pub(super) at: Monotonic,
    pub(super) length: Duration,
    pub(super) busy: Duration,
    pub(super) log: corelog_log::CoreStats,
    pub(super) broker: CoreSample,
    pub(super) requests: RequestsSample,
    pub(super) mirrors: Vec<Mirror>,
}

/// A sample is dropped if the housekeeping thread doesn't take it in time. That happens only while the node starts or stops.
pub(crate) fn spawn_samplers(broker: &Broker, meter: Meter, samples: &Samples) {
    let rt = broker.runtime();
    rt.spawn(sample_core(broker.clone(), meter, samples.clone()));
    rt.spawn(sample_groups(broker.clone(), samples.clone()));
}

async fn sample_core(broker: Broker, meter: Meter, samples: Samples) {
    let rt = broker.runtime();
    let every = u64::try_from(SAMPLE_EVERY.as_nanos()).expect("it is short");
    let mut mirrors = Mirrors::default();
    let mut last = (rt.now(), rt.busy());
    while !samples.is_disconnected() {
        // A timer may end a moment early, and no interval should be very short.
        let due = Monotonic((rt.now().0 + every / 10).next_multiple_of(every));
        rt.sleep(due.since(rt.now())).await;
        let at = rt.now();
        let busy = rt.busy();
        let before = std::mem::replace(&mut last, (at, busy));
        let mut interval = Interval {
            at,
            length: at.since(before.0),
            busy: busy.saturating_sub(before.1),
            log: broker.stats().log,
            requests: meter.sample(rt).await,
            broker: broker.sample().await,
            mirrors: Vec::new(),
        };
        interval.mirrors = mirrors.sample(&broker, &interval.broker.replicas).await;
        let _ = samples.try_send((broker.core(), Sample::Interval(Box::new(interval))));
    }
}

async fn sample_groups(broker: Broker, samples: Samples) {
    while !samples.is_disconnected() {
        let sample = broker.sample_groups().await;
        let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
        let offsets = count(sample.pages.iter().map(Vec::len).sum());
        let pause = PAUSE_PER_OFFSET * offsets + PAUSE_PER_QUESTION * count(sample.ends.len());
        let _ = samples.try_send((broker.core(), Sample::Groups(sample)));
        broker.runtime().sleep(SAMPLE_EVERY.max(pause)).await;
    }
}
