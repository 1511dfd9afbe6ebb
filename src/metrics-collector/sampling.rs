//! The tasks that take a core's samples, and send them to the housekeeping thread.

use std::time::Duration;

use corelog_base::{CoreId, Monotonic};
use corelog_broker::Broker;
use corelog_broker::sample::{CoreSample, GroupsSample};
use corelog_front::{RequestMeter, RequestsSample};
use corelog_metrics::MirrorMetrics;
use corelog_tier::{BucketCounters, TierStatus};

use super::mirrors::MirrorSampler;

/// The time between two samples. All cores sample at the same multiples of it, so that their
/// intervals match.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// The pause between samples of groups, per committed offset, so that many groups are sampled less
/// often. Sampling one offset takes about a fiftieth of this.
const PAUSE_PER_OFFSET: Duration = Duration::from_micros(50);
/// The pause between samples of groups, per partition whose start and end were requested from
/// another node. It limits a core to 1,000 such partitions per second.
const PAUSE_PER_REMOTE_PARTITION: Duration = Duration::from_millis(1);

/// A core's end of the channel that carries samples to the housekeeping thread.
pub type SampleSender = flume::Sender<(CoreId, MetricsSample)>;

/// A measurement that a core sends to the housekeeping thread.
pub enum MetricsSample {
    /// The core's activity in the last interval.
    Interval(Box<IntervalSample>),
    /// The committed offsets of the groups that the core coordinates.
    Groups(GroupsSample),
}

/// The activity of one core since its previous sample.
#[derive(Default)]
pub struct IntervalSample {
    pub(super) sampled_at: Monotonic,
    /// The time since the previous sample.
    pub(super) length: Duration,
    /// The part of `length` in which the core was working.
    pub(super) busy: Duration,
    pub(super) log: corelog_log::CoreStats,
    pub(super) broker: CoreSample,
    pub(super) requests: RequestsSample,
    /// One row per mirrored partition that the core leads.
    pub(super) mirrors: Vec<MirrorMetrics>,
    pub(super) tier: TierStatus,
    /// The core's requests to the bucket since its start.
    pub(super) bucket_totals: BucketCounters,
}

/// Spawns the tasks that sample this core and its groups. They drop a sample if the channel is
/// full, which happens only while the node starts or stops.
pub fn spawn_samplers(broker: &Broker, meter: RequestMeter, samples: &SampleSender) {
    let rt = broker.runtime();
    rt.spawn(sample_core(broker.clone(), meter, samples.clone()));
    rt.spawn(sample_groups(broker.clone(), samples.clone()));
}

/// Sends a sample of this core's activity once per interval, until the receiver is dropped.
async fn sample_core(broker: Broker, meter: RequestMeter, samples: SampleSender) {
    let rt = broker.runtime();
    let interval_ns = u64::try_from(SAMPLE_INTERVAL.as_nanos())
        .expect("the interval fits in 64 bits of nanoseconds");
    let mut mirrors = MirrorSampler::default();
    let mut last = (rt.now(), rt.busy_time());

    while !samples.is_disconnected() {
        // A timer may fire slightly early. Adding a tenth prevents a very short interval after
        // that.
        let due = Monotonic((rt.now().0 + interval_ns / 10).next_multiple_of(interval_ns));
        rt.sleep(due.since(rt.now())).await;

        let now = rt.now();
        let busy = rt.busy_time();
        let previous = std::mem::replace(&mut last, (now, busy));
        let mut interval = IntervalSample {
            sampled_at: now,
            length: now.since(previous.0),
            busy: busy.saturating_sub(previous.1),
            log: broker.stats().log,
            requests: meter.sample(rt).await,
            broker: broker.sample().await,
            mirrors: Vec::new(),
            tier: broker.tiering().core_status().await,
            bucket_totals: broker.tiering().bucket_counters(),
        };
        interval.mirrors = mirrors.sample(&broker, &interval.broker.replicas).await;
        let _ = samples.try_send((broker.core(), MetricsSample::Interval(Box::new(interval))));
    }
}

/// Sends samples of this core's group offsets until the receiver is dropped. The pause grows with
/// the size of a sample.
async fn sample_groups(broker: Broker, samples: SampleSender) {
    while !samples.is_disconnected() {
        let sample = broker.sample_groups().await;
        let to_u32 = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
        let offsets = to_u32(sample.pages.iter().map(Vec::len).sum());
        let pause = PAUSE_PER_OFFSET * offsets
            + PAUSE_PER_REMOTE_PARTITION * to_u32(sample.remote_high_watermarks.len());

        let _ = samples.try_send((broker.core(), MetricsSample::Groups(sample)));
        broker.runtime().sleep(SAMPLE_INTERVAL.max(pause)).await;
    }
}
