//! Holds answers for the moment that a change of leader takes.
//!
//! An election takes milliseconds, and a client that is told "no leader" waits much longer. Java's client backs off for
//! 100 ms. A consumer of librdkafka waits for up to 1 s after such a Metadata, and for 500 ms after such a Fetch or
//! OffsetForLeaderEpoch. So the answer waits until it can say where to go.
//!
//! A held answer holds up the later ones of its connection. So a partition holds answers only while a quorum of its
//! replicas can be reached, and only for [`LEADER_WAIT_MAX`] per change.

use std::cell::Cell;
use std::time::Duration;

use corelog_base::Monotonic;
use corelog_broker::{Broker, Error, LEADER_WAIT_MAX, Outcomes, PartitionKey};

/// A held answer is looked at again after an eighth of the time that it has waited, so about 40 times at most.
const LOOK_MIN: Duration = Duration::from_millis(1);
const LOOK_DIVISOR: u32 = 8;
/// So many parts of a request are asked for again. A request may name one partition a million times.
const PARTS_MAX: usize = 10_000;
/// How long the other nodes may take to answer a roll call, or to be found lost.
const ROLL_CALL_MAX: Duration = Duration::from_millis(50);
/// No roll call follows for so long on one that a node has missed. A node that hangs is found lost within this time.
const ROLL_CALL_PAUSE: Duration = Duration::from_secs(2);

/// The replica that was asked knows no leader, or is one that has just been elected.
pub(crate) fn lacks_leader(error: &Error) -> bool {
    matches!(error, Error::NotLeader { leader: None, .. })
}

/// Asks again for the parts that have failed because their leader changes, for at most `limit`. `key_of` gets the place
/// and the error of a part, and names its partition if a new leader ends that error. `ask` gets the places.
pub(crate) async fn outlast<T>(
    broker: &Broker,
    outcomes: &mut [Result<T, Error>],
    limit: Duration,
    key_of: impl Fn(usize, &Error) -> Option<PartitionKey>,
    ask: impl AsyncFn(&[usize]) -> Outcomes<T>,
) {
    let rt = broker.runtime();
    let began = rt.now();
    let limit = limit.min(LEADER_WAIT_MAX);
    let waits = |place: usize, outcome: &Result<T, Error>| {
        let key = outcome.as_ref().err().and_then(|why| key_of(place, why));
        key.is_some_and(|key| broker.expects_leader(key))
    };
    let places = (0..outcomes.len()).filter(|place| waits(*place, &outcomes[*place]));
    let mut places: Vec<usize> = places.take(PARTS_MAX).collect();
    while !places.is_empty() && rt.now().since(began) < limit {
        let waited = rt.now().since(began);
        let pause = LOOK_MIN.max(waited / LOOK_DIVISOR);
        rt.sleep(pause.min(limit.saturating_sub(waited))).await;
        for (place, outcome) in places.iter().zip(ask(&places).await) {
            outcomes[*place] = outcome;
        }
        places.retain(|place| waits(*place, &outcomes[*place]));
    }
}

/// Asks a partition's leader about offsets. A new leader can answer once it knows what is committed.
pub(crate) async fn ask_leaders<P: Clone, T>(
    broker: &Broker,
    parts: Vec<P>,
    key_of: fn(&P) -> PartitionKey,
    ask: impl AsyncFn(Vec<P>) -> Outcomes<T>,
) -> Outcomes<T> {
    let mut outcomes = ask(parts.clone()).await;
    let key_of = |place: usize, error: &Error| {
        let is_passing = lacks_leader(error) || matches!(error, Error::OffsetNotAvailable);
        is_passing.then(|| key_of(&parts[place]))
    };
    let again = async |places: &[usize]| {
        ask(places.iter().map(|place| parts[*place].clone()).collect()).await
    };
    outlast(broker, &mut outcomes, LEADER_WAIT_MAX, key_of, again).await;
    outcomes
}

/// Waits until this core can name the leaders of these partitions, or expects none.
pub(crate) async fn await_leaders(broker: &Broker, keys: &[PartitionKey]) {
    let look = |key: &PartitionKey| {
        let known = broker.route(*key).leadership;
        known.leader.ok_or(Error::NotLeader {
            leader: None,
            epoch: known.epoch,
        })
    };
    let mut leaders: Vec<_> = keys.iter().map(look).collect();
    let key_of = |place: usize, _: &Error| Some(keys[place]);
    let again = async |places: &[usize]| places.iter().map(|place| look(&keys[*place])).collect();
    outlast(broker, &mut leaders, LEADER_WAIT_MAX, key_of, again).await;
}

/// Makes sure that no leader is named whose process ended before the client asked.
///
/// The sockets of a killed process close one after the other. A client asks as soon as its own has closed, and this
/// node may find the loss milliseconds later. Requests share the roll calls, so a core has one under way at most.
#[derive(Default)]
pub(crate) struct RollCalls {
    /// When the last one began that has ended.
    began: Cell<Option<Monotonic>>,
    /// One is under way until then at the latest. Its request may be dropped, so this is no flag.
    busy_until: Cell<Monotonic>,
    paused_until: Cell<Monotonic>,
}

impl RollCalls {
    /// Returns once each other node has answered since this call or is known to be lost, or after two roll calls' time.
    pub(crate) async fn take(&self, broker: &Broker) {
        let rt = broker.runtime();
        let asked = rt.now();
        loop {
            let now = rt.now();
            let is_late = now.since(asked) > ROLL_CALL_MAX;
            if is_late || now < self.paused_until.get() || self.began.get() >= Some(asked) {
                return;
            }
            if now < self.busy_until.get() {
                rt.sleep(LOOK_MIN).await;
                continue;
            }
            self.busy_until.set(now + ROLL_CALL_MAX);
            if !broker.call_roll(ROLL_CALL_MAX).await {
                self.paused_until.set(rt.now() + ROLL_CALL_PAUSE);
            }
            self.began.set(Some(now));
            self.busy_until.set(now);
        }
    }
}
