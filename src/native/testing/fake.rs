//! The fake broker, and the methods by which tests control it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use corelog_wire::kafka::ErrorCode;
use corelog_wire::native::v1::Partition;
use corelog_wire::native::v2::Topic;
use corelog_wire::native::{Api, ApiRange};
use tokio::net::TcpListener;
use tokio::sync::Notify;
use tokio::task::JoinSet;

use super::coordinator::FakeCoordinator;
use super::log::FakeLog;
use super::peer::FakeConnection;
use crate::{Builder, Client};

pub(crate) const TOPIC: &str = "t";
/// A topic that may be described, but not written.
pub(crate) const FORBIDDEN: &str = "forbidden";
pub(super) const FORBIDDEN_ID: [u8; 16] = [9; 16];
const TEST_TIMEOUT: Duration = Duration::from_secs(120);

/// The fake broker's treatment of one produced batch or EndTransaction request.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum InjectedFault {
    /// The request is applied, and gets its response.
    NoFault,
    /// The request is rejected with this code.
    Refused(ErrorCode),
    /// The connection breaks before the request is applied.
    RequestLost,
    /// The request is applied, and the connection breaks before the response.
    ResponseLost,
}

/// The fake broker's logs, its injected faults, and its record of requests.
#[derive(Default)]
pub(crate) struct FakeBrokerState {
    pub(super) topic_id: [u8; 16],
    pub(super) logs: BTreeMap<i32, FakeLog>,
    pub(super) ports: Vec<u16>,
    /// The faults to inject into the next produced batches, one each.
    pub faults: VecDeque<InjectedFault>,
    /// Moves partitions between cores: the owner is the partition index plus this, modulo the
    /// cores.
    pub core_shift: i32,
    pub ranges: Vec<ApiRange>,
    /// Whether responses to Produce are held back.
    pub holds_produces: bool,
    /// Whether responses to ListOffsets are held back.
    pub holds_lookups: bool,
    /// The number of ListOffsets requests received.
    pub lookups: usize,
    /// The number of Metadata requests received.
    pub metadata_requests: usize,
    /// A batch to append to partition 0 right after the next ListOffsets response is computed.
    pub late_batch: Option<Bytes>,
    /// The version and the number of batches of each Produce request.
    pub produces: Vec<(u16, usize)>,
    /// The core and the initial credit of each subscription.
    pub subscribed: Vec<(u16, u64)>,
    /// The payload bytes that all subscriptions have sent.
    pub sent_bytes: usize,
    pub(super) next_producer: i64,
    pub transactions: FakeCoordinator,
}

/// An in-memory broker with one topic, and one loopback port per core.
pub(crate) struct FakeBroker {
    pub state: Arc<Mutex<FakeBrokerState>>,
    /// Notified after each change of the state.
    pub changed: Arc<Notify>,
    /// Notified to break all connections.
    broken: Arc<Notify>,
    tasks: JoinSet<()>,
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Awaits a future, and panics if it takes longer than the tests' timeout.
pub(crate) async fn soon<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(TEST_TIMEOUT, future).await.expect("the future completes in time")
}

impl FakeBroker {
    /// Starts a broker with this many cores, and one empty topic with this many partitions.
    pub(crate) async fn start(cores: usize, partitions: i32) -> Self {
        let mut fake = Self {
            state: Arc::new(Mutex::new(FakeBrokerState {
                topic_id: [7; 16],
                logs: (0..partitions).map(|p| (p, FakeLog::default())).collect(),
                ranges: Api::ALL.map(Api::range).into(),
                ..FakeBrokerState::default()
            })),
            changed: Arc::new(Notify::new()),
            broken: Arc::new(Notify::new()),
            tasks: JoinSet::new(),
        };

        for core in 0..cores {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            lock(&fake.state).ports.push(listener.local_addr().unwrap().port());

            let peer = FakeConnection {
                state: Arc::clone(&fake.state),
                changed: Arc::clone(&fake.changed),
                broken: Arc::clone(&fake.broken),
                core: u16::try_from(core).unwrap(),
            };
            fake.tasks.spawn(async move {
                let mut peers = JoinSet::new();
                while let Ok((stream, _)) = listener.accept().await {
                    peers.spawn(peer.clone().serve(stream));
                }
            });
        }

        fake
    }

    /// Returns a client builder for this broker, with short pauses.
    pub(crate) fn builder(&self) -> Builder {
        let port = lock(&self.state).ports[0];
        let ms = Duration::from_millis;
        Client::builder()
            .bootstrap(format!("127.0.0.1:{port}"))
            .backoff(ms(1), ms(20))
            .retry_for(TEST_TIMEOUT / 2)
    }

    pub(crate) async fn client(&self) -> Client {
        self.builder().connect().await.unwrap()
    }

    pub(crate) fn change(&self, change: impl FnOnce(&mut FakeBrokerState)) {
        change(&mut lock(&self.state));
        self.changed.notify_waiters();
    }

    pub(crate) fn break_connections(&self) {
        self.broken.notify_waiters();
    }

    /// Returns the batches of a partition.
    pub(crate) fn batches(&self, partition: i32) -> Vec<Bytes> {
        lock(&self.state).logs[&partition].batches.clone()
    }

    /// Sets a partition's log start offset, as retention would.
    pub(crate) fn truncate_front(&self, partition: i32, start: i64) {
        self.change(|state| {
            let log = state.logs.get_mut(&partition).unwrap();
            log.start_offset = start;
        });
    }

    /// Waits until the state satisfies `condition`.
    pub(crate) async fn wait_until(&self, condition: impl Fn(&FakeBrokerState) -> bool) {
        soon(async {
            loop {
                let changed = self.changed.notified();
                tokio::pin!(changed);
                changed.as_mut().enable();
                if condition(&lock(&self.state)) {
                    return;
                }
                changed.await;
            }
        })
        .await;
    }
}

impl FakeBrokerState {
    pub(super) fn core_of(&self, partition: i32) -> u16 {
        let cores = i32::try_from(self.ports.len()).unwrap();
        u16::try_from((partition + self.core_shift) % cores).unwrap()
    }

    /// Returns the metadata of the broker's topic.
    pub(super) fn topic(&self) -> Topic {
        let partitions = self.logs.keys().map(|index| Partition {
            index: *index,
            leader: 3,
            epoch: 1,
            core: self.core_of(*index),
        });
        Topic {
            name: TOPIC.into(),
            id: self.topic_id,
            error: 0,
            generation: self.topic_id[0].into(),
            partition_count: u32::try_from(self.logs.len()).unwrap(),
            partitions: partitions.collect(),
        }
    }

    /// Returns the metadata for a name, with an error if there is no such topic.
    pub(super) fn topic_by_name(&self, name: &str) -> Topic {
        match name {
            TOPIC => self.topic(),
            FORBIDDEN => Topic { name: name.into(), id: FORBIDDEN_ID, ..self.topic() },
            _ => Topic {
                name: name.into(),
                id: [0; 16],
                error: ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0,
                generation: 0,
                partition_count: 0,
                partitions: vec![],
            },
        }
    }

    /// Replaces the topic by an empty one with a new id.
    pub(crate) fn recreate_topic(&mut self) {
        self.topic_id[0] += 1;
        self.logs.values_mut().for_each(|log| *log = FakeLog::default());
    }

    pub(crate) fn add_partition(&mut self) {
        let next = i32::try_from(self.logs.len()).unwrap();
        self.logs.insert(next, FakeLog::default());
    }
}
