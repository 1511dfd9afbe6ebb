//! Reading records within the memory that all connections share.

use std::time::Duration;

use corelog_broker::{
    Broker, Error, FetchPart, FetchRequest, Fetched, Isolation, Outcomes, Source,
};
use corelog_rt::{Credit, Credits};
use futures_lite::future::or;

use super::elections::{lacks_leader, outlast};
use super::rights::{Denied, Rights, WATCH_EVERY};
use crate::connection::Session;

/// The most that one response carries, whatever the client permits; less where memory is short.
const RESPONSE_BYTES_MAX: u64 = 8 << 20;
/// What every response may carry without asking the pool: the connection's own.
pub(crate) const OWN_BYTES: u64 = 64 << 10;

/// A request of this size, decoded, is the connection's own memory too while it waits: four times
/// its length. A larger one, for hundreds of partitions, waits on memory that all share.
const OWN_REQUEST_BYTES: u64 = 16 << 10;
const LARGE_WAIT_MAX: Duration = Duration::from_millis(100);
/// A long poll waits at most this, so that nothing is held for hours by a client's mistake.
const WAIT_MAX: Duration = Duration::from_secs(300);

/// Who reads, and the memory for records on their way out.
pub(crate) struct Memory<'a> {
    pub(crate) broker: &'a Broker,
    pub(crate) records: &'a Credits,
}

fn bytes_of(found: &Outcomes<Fetched>) -> u64 {
    found.iter().flatten().map(Fetched::bytes).sum()
}

/// Whether more is there than this read was permitted.
fn is_cut(found: &Outcomes<Fetched>) -> bool {
    found.iter().flatten().any(|fetched| fetched.is_cut)
}

pub(crate) struct Read {
    pub(crate) source: Source,
    pub(crate) isolation: Isolation,
    pub(crate) parts: Vec<Result<FetchPart, Error>>,
    pub(crate) wait_max: Duration,
    pub(crate) bytes_min: u64,
    pub(crate) bytes_max: u64,
}

impl Read {
    /// As [`Read::run`], of the topics that the client may read. A change of the ACLs ends the wait, and nothing that
    /// was read by the old ones is given.
    pub(crate) async fn run_for(
        &mut self,
        rights: &Rights<'_>,
        memory: &Memory<'_>,
        wait_limit: Duration,
    ) -> (Outcomes<Fetched>, Option<Credit>) {
        if !rights.access.is_enforced() {
            return self.run_in(rights.session, memory, wait_limit).await;
        }
        // Boxed, so that the future of a node without ACLs doesn't grow.
        Box::pin(async {
            loop {
                let revision = rights.revision();
                self.judge(rights);
                // A short wait ends by itself, and needs no second timer.
                let watched = revision.filter(|_| self.wait_max > WATCH_EVERY);
                let changed = async {
                    rights.changed(watched).await;
                    None
                };
                let found = or(
                    async { Some(self.run_in(rights.session, memory, wait_limit).await) },
                    changed,
                )
                .await;
                match found.filter(|_| rights.revision() == revision) {
                    Some(found) => return found,
                    None => self.wait_max = Duration::ZERO,
                }
            }
        })
        .await
    }

    /// A connection whose last read found little is at the end of its logs, so its next one waits at once.
    async fn run_in(
        &self,
        session: &Session,
        memory: &Memory<'_>,
        wait_limit: Duration,
    ) -> (Outcomes<Fetched>, Option<Credit>) {
        let is_plain = !self.parts.is_empty()
            && self.parts.iter().all(Result::is_ok)
            && self.bytes_min <= OWN_BYTES;
        let (found, credit) = if session.is_at_end().get() && is_plain {
            self.follow(memory, wait_limit).await
        } else {
            self.run(memory, wait_limit).await
        };
        session
            .is_at_end()
            .set(bytes_of(&found) <= OWN_BYTES / 2 && !is_cut(&found));
        (found, credit)
    }

    fn judge(&mut self, rights: &Rights<'_>) {
        let mut allowed = None;
        for part in &mut self.parts {
            let topic = part.as_ref().ok().map(|part| part.key.topic);
            if let Some(topic) = topic.filter(|topic| allowed != Some(*topic)) {
                match rights.topic_id(topic).map_err(Denied::of_topic) {
                    Ok(()) => allowed = Some(topic),
                    Err(error) => *part = Err(error),
                }
            }
        }
    }

    /// Reads what is there; if that is too little, waits for more, and reads again. Who waits holds
    /// no memory that others need.
    pub(crate) async fn run(
        &self,
        memory: &Memory<'_>,
        wait_limit: Duration,
    ) -> (Outcomes<Fetched>, Option<Credit>) {
        let (found, allowance) = self.read_now(memory).await;
        let bytes = bytes_of(&found);
        let is_enough = bytes >= self.bytes_min.min(allowance.bytes) || is_cut(&found);
        // A leader that isn't ready says the same as a replica that knows no leader. Only the former lets the read wait.
        let has_failed = |outcome: &Result<Fetched, Error>| {
            !matches!(outcome, Ok(_) | Err(Error::NotLeader { leader: None, .. }))
        };
        let is_final = self.parts.is_empty() || found.iter().any(has_failed);
        if is_enough || is_final || self.wait_max.is_zero() {
            self.count_delivered(memory, &found);
            return (found, allowance.credit);
        }
        drop((found, allowance));
        self.follow(memory, wait_limit).await
    }

    /// As [`Read::run`], for who expects that nothing is there yet: it waits at once.
    pub(crate) async fn follow(
        &self,
        memory: &Memory<'_>,
        wait_limit: Duration,
    ) -> (Outcomes<Fetched>, Option<Credit>) {
        let wait_max = self.wait_max.min(wait_limit);
        if self.bytes_min <= OWN_BYTES {
            let allowance = Allowance::own(self.bytes_max);
            let found = self.read(memory, wait_max, &allowance).await;
            if bytes_of(&found) <= OWN_BYTES && !is_cut(&found) {
                self.count_delivered(memory, &found);
                return (found, None);
            }
        } else {
            let bytes_max = self.bytes_max.min(RESPONSE_BYTES_MAX);
            let request = self.request(self.sound_parts(), wait_max, bytes_max);
            memory.broker.wait_for_bytes(request).await;
        }
        let (found, allowance) = self.read_now(memory).await;
        self.count_delivered(memory, &found);
        (found, allowance.credit)
    }

    /// A partition whose leader changes gets that leader's name, or its offsets if it can be read here then. It gets no
    /// records, because the other partitions may have filled the response.
    pub(crate) async fn outlast_elections(
        &self,
        broker: &Broker,
        outcomes: &mut [Result<Fetched, Error>],
        limit: impl FnOnce() -> Duration,
    ) {
        if !outcomes.iter().any(|o| o.as_ref().is_err_and(lacks_leader)) {
            return;
        }
        let part = |place: usize| self.parts[place].as_ref().ok().copied();
        let key_of = |place, error: &Error| Some(part(place).filter(|_| lacks_leader(error))?.key);
        let ask = async |places: &[usize]| {
            let parts = places.iter().filter_map(|place| part(*place));
            let request = self.request(parts, Duration::ZERO, 0);
            let mut found = broker.fetch(request).await;
            for fetched in found.iter_mut().flatten() {
                (fetched.batches, fetched.aborted) = (Vec::new(), Vec::new());
            }
            found
        };
        Box::pin(outlast(broker, outcomes, limit(), key_of, ask)).await;
    }

    fn count_delivered(&self, memory: &Memory<'_>, found: &Outcomes<Fetched>) {
        for (part, fetched) in self.parts.iter().zip(found) {
            if let (Ok(part), Ok(fetched)) = (part, fetched) {
                memory.broker.count_delivered(part.key, &fetched.batches);
            }
        }
    }

    async fn read_now(&self, memory: &Memory<'_>) -> (Outcomes<Fetched>, Allowance) {
        let allowance = Allowance::take(memory.records, self.bytes_max.min(RESPONSE_BYTES_MAX));
        self.read_covered(memory, allowance).await
    }

    /// Reads what the allowance permits. Where the first batch is larger and comes all the same,
    /// it is let go, and read again once there is memory for it: it would be held for as long as
    /// the client pleases.
    async fn read_covered(
        &self,
        memory: &Memory<'_>,
        allowance: Allowance,
    ) -> (Outcomes<Fetched>, Allowance) {
        let found = self.read(memory, Duration::ZERO, &allowance).await;
        let bytes = bytes_of(&found);
        if bytes <= allowance.bytes.max(OWN_BYTES) {
            return (found, allowance);
        }
        drop((found, allowance));
        let covered = Allowance::wait(memory.records, bytes).await;
        let found = self.read(memory, Duration::ZERO, &covered).await;
        (found, covered)
    }

    async fn read(
        &self,
        memory: &Memory<'_>,
        wait_max: Duration,
        allowance: &Allowance,
    ) -> Outcomes<Fetched> {
        let request = self.request(self.sound_parts(), wait_max, allowance.bytes);
        let read = memory.broker.fetch(request).await;
        if read.len() == self.parts.len() {
            return read;
        }
        let mut read = read.into_iter();
        let outcomes = self.parts.iter().map(|part| match part {
            Ok(_) => read.next().unwrap_or(Err(Error::Stopping)),
            Err(error) => Err(error.clone()),
        });
        outcomes.collect()
    }

    fn sound_parts(&self) -> impl Iterator<Item = FetchPart> {
        self.parts.iter().flatten().copied()
    }

    fn request(
        &self,
        parts: impl Iterator<Item = FetchPart>,
        wait_max: Duration,
        bytes_max: u64,
    ) -> FetchRequest {
        FetchRequest {
            source: self.source,
            isolation: self.isolation,
            wait_max,
            bytes_min: self.bytes_min.min(bytes_max),
            bytes_max,
            parts: parts.collect(),
        }
    }
}

/// How long a poll may wait for records, and what it holds meanwhile of the memory that all share.
pub(crate) struct Patience {
    pub(crate) wait_max: Duration,
    /// Until the answer is there.
    _work: Option<Credit>,
}

impl Patience {
    /// A small request waits on the connection's own memory, so that any number of them may; a
    /// large one holds what others need.
    pub(crate) fn of(body_bytes: u64, work: Credit) -> Patience {
        match body_bytes {
            ..=OWN_REQUEST_BYTES => Patience {
                wait_max: WAIT_MAX,
                _work: None,
            },
            _ => Patience {
                wait_max: LARGE_WAIT_MAX,
                _work: Some(work),
            },
        }
    }
}

/// How much a response may carry, and the memory for it. The first batch of a response comes
/// even if it exceeds this.
pub(crate) struct Allowance {
    pub(crate) bytes: u64,
    pub(crate) credit: Option<Credit>,
}

impl Allowance {
    /// As much of `wanted` as is free, never waiting.
    pub(crate) fn take(records: &Credits, wanted: u64) -> Allowance {
        let mut bytes = wanted;
        while bytes > OWN_BYTES {
            if let Some(credit) = records.try_take(bytes) {
                return Allowance {
                    bytes,
                    credit: Some(credit),
                };
            }
            bytes /= 2;
        }
        Allowance::own(wanted)
    }

    fn own(wanted: u64) -> Allowance {
        Allowance {
            bytes: wanted.min(OWN_BYTES),
            credit: None,
        }
    }

    /// All of `bytes`, or all that there is. Who waits holds no records.
    pub(crate) async fn wait(records: &Credits, bytes: u64) -> Allowance {
        Allowance {
            bytes,
            credit: Some(records.take(bytes.min(records.total())).await),
        }
    }
}
