//! Reads records from the partitions of several cores, and waits for new ones.
//!
//! A read that reaches the end of a partition leaves a *watch* on the partition's core. The watch
//! outlives the fetch, and sends a notice when the partition changes. So a later fetch reads only
//! the partitions with a notice, and the other cores have no work. A fetch that waits may get its
//! records with the notice.
//!
//! A fetch passes through these layers:
//!
//! | layer | adds |
//! |---|---|
//! | a handler in `front` | its protocol: the request, the session or subscription, the response |
//! | `front/operation/read.rs` | ACLs, limits, and another fetch after an election or a download |
//! | [`Fetcher`] | the requests to the cores, and the wait for `bytes_min` |
//! | `fetch/` | the decisions: which partitions to read, how much of each, and whether to wait |
//! | `replica/` | the read of one partition, and its watches |
//!
//! The words differ by who acts. A read *arms* a watch, a watch sends *notices*, and only a fetch
//! *waits*.

use std::cell::Cell;
use std::future::pending;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::time::Duration;

use corelog_base::{GroupId, TypedRequest};
use corelog_rt::{BoxFuture, Credit, Notify, ReusableTimer, Runtime, Shared};
use futures_lite::future::or;

use crate::api::items::SmallList;
use crate::api::{
    FetchOptions, FetchPart, FetchRequest, FetchedPartition, Isolation, PartitionKey,
};
use crate::core::{Core, FetcherState, change_watches, route};
use crate::fetch::{
    CursorSet, PlannedRead, ReadAllowance, RecordMemory, UNRESERVED_RESPONSE_BYTES_MAX,
    WaitDecision,
};
use crate::step::message::{ShardFetchRequest, ShardRead};
use crate::step::shard_requests;
use crate::step::watch::{WatchChange, WatchId, WatchRequest};
use crate::{Broker, Error, Outcomes, Result};

/// The most partitions that a loop of a fetch handles before other tasks run. That takes about
/// 1 ms. A fetch with more partitions is *wide*.
pub const FETCH_SLICE_PARTITIONS: usize = 1_000;

/// The memory that one partition of a fetcher takes on both cores: its cursor, its entries in the
/// lists of the set, and its watch.
const WATCHED_PARTITION_BYTES: u64 = 384;

/// How many notices of a watch may carry records before the consumer reads again. That read costs
/// two more messages, and a consumer that has stopped gets at most this many unused notices.
const CARRYING_NOTICES_MAX: u8 = 16;

/// The bounds on how long a large batch that waits for memory first holds back other partitions.
/// Within them, the request's own wait applies.
const FIRST_MEMORY_WAIT_MIN: Duration = Duration::from_millis(100);
const FIRST_MEMORY_WAIT_MAX: Duration = Duration::from_millis(500);
/// The longest such wait, after many fetches have given up. Clients time out after 30 s.
const MEMORY_WAIT_MAX: Duration = Duration::from_secs(20);

/// Lets other tasks run if a fetch is wide. Call it after each slice of a loop over the partitions,
/// and between two passes that are not divided.
#[inline]
pub async fn yield_if_wide(rt: &Runtime, partition_count: usize) {
    if partition_count > FETCH_SLICE_PARTITIONS {
        rt.yield_now().await;
    }
}

impl Broker {
    /// Returns a fetcher without partitions.
    pub fn fetcher(&self) -> Fetcher {
        let state = FetcherState {
            cursors: Shared::new(CursorSet::default()),
            notice_arrived: Notify::new(),
        };
        Fetcher {
            id: self.0.fetchers.with(|all| all.insert(state.clone())),
            core: Rc::clone(&self.0),
            state,
            memory_wait: Cell::new(None),
            timer: ReusableTimer::new(&self.0.rt),
        }
    }

    /// Runs a single fetch, for a caller that bounds its own memory. See [`Fetcher::fetch`].
    pub async fn fetch(&self, request: FetchRequest) -> Outcomes<FetchedPartition> {
        let options = FetchOptions {
            source: request.source,
            isolation: request.isolation,
            wait_max: request.wait_max,
            bytes_min: request.bytes_min,
            bytes_max: request.bytes_max,
            soft_bytes_max: u64::MAX,
        };

        let mut fetcher = self.fetcher();
        fetcher.assign(request.parts.into_iter().map(Ok));
        fetcher.fetch(options, None, pending()).await;
        fetcher.take_all()
    }
}

/// Reads one consumer's partitions, and watches them between its fetches. Dropping it cancels the
/// watches on all cores.
///
/// For each request, name the partitions, call [`Fetcher::fetch`], and take the outcomes. A caller
/// with a complete list uses [`Fetcher::assign`] and [`Fetcher::take_all`]. A caller that knows
/// what has changed uses [`Fetcher::update`], [`Fetcher::remove`] and [`Fetcher::take_changed`].
pub struct Fetcher {
    core: Rc<Core>,
    /// The id under which notices find `state` on this core.
    id: u64,
    state: FetcherState,
    /// How long the next read waits for memory, if the last one has given up.
    memory_wait: Cell<Option<Duration>>,
    /// Ends the waits for records.
    timer: ReusableTimer,
}

/// Marks a fetch as waiting for notices, until it is dropped.
struct WaitGuard<'a>(&'a Fetcher);

impl Drop for WaitGuard<'_> {
    fn drop(&mut self) {
        self.0.with_cursors(CursorSet::end_wait);
    }
}

/// What a fetch has read for its response.
struct ResponseRead {
    bytes: u64,
    /// Whether a partition has failed or has more than fits, so that waiting gains nothing.
    ends_wait: bool,
    credit: Option<Credit>,
}

impl Fetcher {
    /// Replaces the partitions, which are served in this order. An error marks a partition that is
    /// already refused.
    pub fn assign(&mut self, parts: impl Iterator<Item = Result<FetchPart>>) {
        let routed = parts.map(|part| {
            let part = part?;
            let (group, _) = route(&self.core, part.key)?;
            Ok((group, part))
        });
        let unused = self.with_cursors(|cursors| cursors.assign(routed));
        self.change_watches(unused, WatchChange::Cancel);
    }

    /// Adds a partition, or replaces its position and limit.
    ///
    /// # Errors
    /// If the partition does not exist, or the node is stopping.
    pub fn update(&mut self, part: FetchPart) -> Result<()> {
        let (group, _) = route(&self.core, part.key)?;
        self.with_cursors(|cursors| cursors.update(group, part));
        Ok(())
    }

    /// Removes partitions.
    ///
    /// # Errors
    /// If a partition does not exist, or the node is stopping. Nothing is removed then.
    pub fn remove(&mut self, keys: impl Iterator<Item = PartitionKey>) -> Result<()> {
        let mut groups = Vec::new();
        for key in keys {
            let (group, _) = route(&self.core, key)?;
            groups.push(group);
        }

        let mut unused = Vec::new();
        for group in groups {
            if let Some(watch) = self.with_cursors(|cursors| cursors.remove(group)) {
                unused.push(watch);
            }
        }
        self.change_watches(unused, WatchChange::Cancel);
        Ok(())
    }

    /// Reads the partitions. If they have fewer than `bytes_min` bytes, first waits for more
    /// records, an error, the end of `wait_max`, or `interrupted`. It holds no records meanwhile.
    ///
    /// The records take their memory from `memory`, so a response is smaller if that is short.
    /// Returns their reservation, unless they are too few to need one.
    ///
    /// Cancel-safe: the next fetch repeats the reads whose outcomes were not taken.
    pub async fn fetch(
        &mut self,
        options: FetchOptions,
        memory: Option<&dyn RecordMemory>,
        interrupted: impl Future<Output = ()>,
    ) -> Option<Credit> {
        let bytes_min = options.bytes_min.min(options.full_bytes());
        let is_immediate = options.is_immediate() || bytes_min == 0;
        let can_wait = self.with_cursors(|cursors| {
            // A notice may be in transit, so only the partitions' cores know all that they have
            // acknowledged.
            if is_immediate {
                cursors.outdate_watches();
            }
            cursors.allow_reused_reads(!is_immediate);
            cursors.begin_fetch(options.source, options.isolation);
            cursors.can_wait()
        });

        if is_immediate || !can_wait {
            let watch_bytes = if is_immediate { None } else { Some(bytes_min) };
            return self.read(options, memory, watch_bytes).await.credit;
        }

        let rt = &self.core.rt;
        let deadline = rt.turn_time() + options.wait_max;
        let mut wait_end = pin!(or(self.timer.sleep_until(deadline), interrupted));

        loop {
            let has_time_left = self.wait(bytes_min, wait_end.as_mut()).await;
            let read = self.read(options, memory, Some(bytes_min)).await;

            let is_complete = read.ends_wait || read.bytes >= bytes_min;
            if is_complete || !has_time_left || rt.now() >= deadline {
                return read.credit;
            }

            self.with_cursors(CursorSet::release_batches);
        }
    }

    /// Returns the last fetch's outcome for each part of [`Fetcher::assign`], in order.
    pub fn take_all(&mut self) -> Outcomes<FetchedPartition> {
        self.with_cursors(CursorSet::take_all)
    }

    /// Returns the partitions whose outcome in the last fetch may differ from the one before, and
    /// their outcomes. Those with records are served last from now on.
    pub fn take_changed(&mut self) -> (Vec<FetchPart>, Outcomes<FetchedPartition>) {
        self.with_cursors(CursorSet::take_changed)
    }

    /// Whether a fetch from the leader would skip this partition, because its watch has reported no
    /// change since it was read to that offset.
    pub fn is_at_end(&self, part: FetchPart, isolation: Isolation) -> bool {
        let Ok((group, _)) = route(&self.core, part.key) else {
            return false;
        };
        self.with_cursors(|cursors| cursors.is_at_end(group, part, isolation))
    }

    /// Returns the memory that this fetcher and its watches hold between two fetches.
    pub fn memory_bytes(&self) -> u64 {
        self.with_cursors(|cursors| cursors.capacity()) as u64 * WATCHED_PARTITION_BYTES
    }

    /// Whether most of [`Fetcher::memory_bytes`] is for partitions that the fetcher no longer has.
    pub fn is_mostly_unused(&self) -> bool {
        self.with_cursors(|cursors| cursors.is_mostly_unused())
    }

    /// Waits until a read may find `bytes_min` bytes or another reason to respond. Returns `false`
    /// if `wait_end` completes first.
    async fn wait(&self, bytes_min: u64, mut wait_end: Pin<&mut impl Future<Output = ()>>) -> bool {
        debug_assert!(
            !self.with_cursors(|cursors| cursors.holds_batches()),
            "a waiting fetch holds no records"
        );
        self.with_cursors(|cursors| cursors.begin_wait(bytes_min));
        let _waiting = WaitGuard(self);

        loop {
            match self.with_cursors(|cursors| cursors.decide_wait(bytes_min)) {
                WaitDecision::Read => return true,
                WaitDecision::Narrow(watches, limits) => {
                    self.change_watches(watches, WatchChange::Narrow(limits));
                    continue;
                }
                WaitDecision::Wait => {}
            }

            let notified = async {
                self.state.notice_arrived.notified().await;
                true
            };
            let ended = async {
                wait_end.as_mut().await;
                false
            };
            if !or(notified, ended).await {
                return false;
            }
        }
    }

    /// Reads a response from the partitions that have changed, within the memory that is free.
    /// With `watch_bytes`, each read arms a watch for a fetch of that minimum size.
    async fn read(
        &self,
        options: FetchOptions,
        memory: Option<&dyn RecordMemory>,
        watch_bytes: Option<u64>,
    ) -> ResponseRead {
        let mut allowance = ReadAllowance::new(memory, options);
        loop {
            let due = self.with_cursors(|cursors| cursors.due_cursors());
            let bytes = self.read_in_rounds(&due, options, &mut allowance, watch_bytes).await;
            if allowance.try_cover(bytes) {
                self.memory_wait.set(None);
                return ResponseRead {
                    bytes,
                    ends_wait: self.with_cursors(|cursors| cursors.ends_wait(&due)),
                    credit: allowance.into_credit(),
                };
            }

            // A large batch exceeds the allowance. Read it again once it has memory. Otherwise a
            // slow client could hold unreserved memory indefinitely.
            allowance = ReadAllowance::new(memory, options);
            let reserved = allowance.wait_for(bytes);
            let wait = self.wait_for_memory(reserved, due, options, memory, watch_bytes);
            match Box::pin(wait).await {
                Ok(credit) => allowance.accept(bytes, credit),
                Err(small_batches) => return small_batches,
            }
            self.with_cursors(CursorSet::release_batches);
        }
    }

    /// Drops the large batches of the cursors at `due`, and waits for their memory.
    ///
    /// # Errors
    /// If other partitions have small batches or errors, it returns those after a while. It then
    /// loses its place in the queue, so the next fetch waits twice as long.
    async fn wait_for_memory(
        &self,
        mut reserved: BoxFuture<'_, Credit>,
        mut due: SmallList<usize>,
        options: FetchOptions,
        memory: Option<&dyn RecordMemory>,
        watch_bytes: Option<u64>,
    ) -> std::result::Result<Credit, ResponseRead> {
        let rt = &self.core.rt;
        let first_wait = options.wait_max.clamp(FIRST_MEMORY_WAIT_MIN, FIRST_MEMORY_WAIT_MAX);
        let memory_wait = self.memory_wait.get().unwrap_or(first_wait);
        let deadline = rt.now() + memory_wait;

        loop {
            let (bytes, has_failed) =
                self.read_small_batches(due, options, memory, watch_bytes).await;
            let can_respond = bytes > 0 || has_failed;
            let others_are_due = async {
                if !can_respond {
                    // A fetch that doesn't wait for records has no watches, so it has to poll.
                    let notified = self.state.notice_arrived.notified();
                    or(notified, rt.sleep(FIRST_MEMORY_WAIT_MAX)).await;
                }
                rt.sleep_until(deadline).await;
                None
            };
            let has_memory = async { Some(reserved.as_mut().await) };
            if let Some(credit) = or(has_memory, others_are_due).await {
                return Ok(credit);
            }

            if can_respond {
                self.memory_wait.set(Some((memory_wait * 2).min(MEMORY_WAIT_MAX)));
                return Err(ResponseRead { bytes, ends_wait: true, credit: None });
            }
            due = self.with_cursors(|cursors| cursors.due_cursors());
        }
    }

    /// Reads those cursors at `due` whose next batch needs no reservation, and drops all other
    /// batches. Returns the size of what it keeps, and whether a read has failed.
    async fn read_small_batches(
        &self,
        mut due: SmallList<usize>,
        options: FetchOptions,
        memory: Option<&dyn RecordMemory>,
        watch_bytes: Option<u64>,
    ) -> (u64, bool) {
        let bytes_max = UNRESERVED_RESPONSE_BYTES_MAX;
        let options =
            FetchOptions { soft_bytes_max: options.soft_bytes_max.min(bytes_max), ..options };
        self.with_cursors(|cursors| {
            cursors.keep_small_batches(&due, 0);
            cursors.release_batches();
            cursors.remove_large(&mut due, bytes_max);
        });

        // A read may find a further large batch, which displaces the partitions behind it.
        loop {
            let mut allowance = ReadAllowance::new(memory, options);
            self.read_in_rounds(&due, options, &mut allowance, watch_bytes).await;

            let read_count = due.len();
            let (bytes, has_failed) = self.with_cursors(|cursors| {
                let kept = (cursors.keep_small_batches(&due, bytes_max), cursors.has_failed(&due));
                cursors.remove_large(&mut due, bytes_max);
                kept
            });
            if bytes > 0 || has_failed || due.len() == read_count {
                return (bytes, has_failed);
            }
            self.with_cursors(CursorSet::release_batches);
        }
    }

    /// Reads the cursors at `due` until each has the batches that fit, and returns their size.
    async fn read_in_rounds(
        &self,
        due: &[usize],
        options: FetchOptions,
        allowance: &mut ReadAllowance<'_>,
        watch_bytes: Option<u64>,
    ) -> u64 {
        allowance.reserve_available(self.with_cursors(|cursors| cursors.expected_bytes(due)));

        let mut bytes = 0;
        for round in 0.. {
            let limits = allowance.limits();
            let mut reads =
                self.with_cursors(|cursors| cursors.plan_round(due, limits, round, watch_bytes));
            if reads.is_empty() {
                // Notices may have brought all records of the response.
                if round == 0 {
                    bytes = self.with_cursors(|cursors| cursors.truncate(due, limits));
                }
                break;
            }

            let read_count = reads.len();
            for slice in reads.chunks_mut(FETCH_SLICE_PARTITIONS) {
                yield_if_wide(&self.core.rt, read_count).await;
                self.read_from_cores(options, slice).await;
            }

            // The replies may show that there is more than was expected.
            bytes = self.with_cursors(|cursors| {
                allowance.reserve_available(cursors.expected_bytes(due));
                cursors.truncate(due, allowance.limits())
            });
            // Another round gains nothing if every partition was read to its end.
            if !self.with_cursors(|cursors| cursors.ends_wait(due)) {
                break;
            }
        }
        bytes
    }

    /// Sends one request to each core that owns partitions of `reads`, and stores the outcomes. All
    /// requests are sent before the first reply is awaited.
    async fn read_from_cores(&self, options: FetchOptions, reads: &mut [PlannedRead]) {
        let owner_of = |read: &PlannedRead| self.core.owner(read.item.group);
        reads.sort_by_key(|read| owner_of(read).0);

        let mut replies = SmallList::new();
        for reads in reads.chunk_by(|left, right| owner_of(left) == owner_of(right)) {
            let request = shard_requests::Fetch(ShardFetchRequest {
                source: options.source,
                isolation: options.isolation,
                reads: reads.iter().map(|read| self.shard_read(read)).collect(),
            });
            let reply = self.core.send_request(owner_of(&reads[0]), request.into_enum()).await;
            replies.push((reads, reply));
        }

        for (reads, reply) in replies {
            let outcomes = match reply.await {
                Some(reply) => shard_requests::Fetch::unpack_reply(reply),
                None => vec![Err(Error::Stopping); reads.len()],
            };

            assert_eq!(outcomes.len(), reads.len(), "a reply has one outcome per read");
            self.with_cursors(|cursors| {
                for (read, outcome) in reads.iter().zip(outcomes) {
                    cursors.finish_read(read.cursor, outcome);
                }
            });
        }
    }

    /// Converts a planned read to its form in the request to the partition's core.
    fn shard_read(&self, read: &PlannedRead) -> ShardRead {
        let wants_carried_records = self.with_cursors(|cursors| cursors.wants_carried_records());
        let watch = read.watch.map(|(generation, limits)| WatchRequest {
            id: self.watch_id(read.cursor),
            generation,
            limits,
            carrying_notices_max: if wants_carried_records { CARRYING_NOTICES_MAX } else { 0 },
        });
        ShardRead { item: read.item, min_one_batch: read.min_one_batch, watch }
    }

    /// Applies `change` to the watches of these partitions and cursors.
    fn change_watches(&self, watches: Vec<(GroupId, usize)>, change: WatchChange) {
        if watches.is_empty() {
            return;
        }

        let watches =
            watches.into_iter().map(|(group, cursor)| (group, self.watch_id(cursor))).collect();
        change_watches(&self.core, watches, change);
    }

    fn watch_id(&self, cursor: usize) -> WatchId {
        WatchId { core: self.core.rt.core(), fetcher: self.id, cursor }
    }

    fn with_cursors<O>(&self, step: impl FnOnce(&mut CursorSet) -> O) -> O {
        self.state.cursors.with(step)
    }
}

impl Drop for Fetcher {
    fn drop(&mut self) {
        self.core.fetchers.with(|all| all.remove(self.id));
        let watches = self.with_cursors(|cursors| cursors.watches());
        self.change_watches(watches, WatchChange::Cancel);
    }
}
