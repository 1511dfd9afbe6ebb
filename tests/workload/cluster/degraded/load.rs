//! The clients of a run: an old producer and an old consumer per partition, and new clients all the time.

use std::time::Duration;

use corelog_base::{Offset, ProducerEpoch, ProducerId};
use corelog_history::{Action, Key, Outcome, Process, View};
use corelog_record::ProducerState;
use corelog_rt::{Gate, Shared};

use super::client::Client;
use crate::batch::{Kind, value_batch};
use crate::cluster::client::{Context, Records};

/// An old producer writes one record of this size, and waits for this time after its acknowledgement.
pub(super) const RECORD_BYTES: u64 = 16 << 10;
const RECORD_EVERY: Duration = Duration::from_millis(200);
const NEW_CLIENT_MS_MAX: u64 = 1_500;

/// Clones share it.
#[derive(Clone)]
pub(super) struct Load {
    pub(super) cx: Context,
    /// By key.
    progress: Shared<Vec<Progress>>,
    processes: Shared<u32>,
    /// How long the slowest operation took.
    pub(super) longest: Shared<Duration>,
}

#[derive(Clone, Copy, Default)]
struct Progress {
    /// Records of the old producer that were acknowledged.
    count: u64,
    /// Behind the last of them.
    end: Offset,
}

/// An idempotent producer of one partition.
struct Producer {
    process: Process,
    key: Key,
    id: ProducerId,
    sequence: i32,
}

impl Load {
    pub(super) fn new(cx: Context) -> Self {
        Self {
            progress: Shared::new(vec![Progress::default(); cx.keys.len()]),
            cx,
            processes: Shared::new(0),
            longest: Shared::new(Duration::ZERO),
        }
    }

    /// Starts the clients. They end when the gate closes.
    pub(super) fn start(&self) -> Gate {
        let gate = Gate::new();
        for key in self.cx.all_keys() {
            self.spawn(&gate, self.clone().produce(key, gate.clone()));
            self.spawn(&gate, self.clone().consume(key, gate.clone()));
        }
        self.spawn(&gate, self.clone().welcome(gate.clone()));
        gate
    }

    /// How many records the old producer of each partition has written.
    pub(super) fn counts(&self) -> Vec<u64> {
        self.progress
            .with(|all| all.iter().map(|one| one.count).collect())
    }

    /// A new client bootstraps, writes a record, reads it, and commits its offset. Gives that offset.
    pub(super) async fn visit(&self, key: Key) -> Offset {
        let mut client = self.client(key);
        let mut producer = self.producer(key, &mut client).await;
        let offset = self.write(&mut producer, &mut client, 0).await;
        let behind = Offset(offset.0 + 1);
        // Not the connections of the producer: it would know a node that works.
        self.read(producer.process, key, &mut self.client(key), offset..behind)
            .await;
        let group = format!("group {}", producer.process.0);
        assert_eq!(
            self.client(key).commit(&group, behind).await,
            behind,
            "{group}"
        );
        offset
    }

    fn spawn(&self, gate: &Gate, task: impl Future<Output = ()> + 'static) {
        if let Some(pass) = gate.enter() {
            self.cx.rt.spawn(async move {
                task.await;
                drop(pass);
            });
        }
    }

    async fn welcome(self, gate: Gate) {
        let rt = &self.cx.rt;
        while !gate.is_closed() {
            let key = Key((rt.random() % self.cx.keys.len() as u64) as u32);
            let load = self.clone();
            self.spawn(&gate, async move {
                load.visit(key).await;
            });
            rt.sleep(Duration::from_millis(rt.random() % NEW_CLIENT_MS_MAX))
                .await;
        }
    }

    async fn produce(self, key: Key, gate: Gate) {
        let mut client = self.client(key);
        let mut producer = self.producer(key, &mut client).await;
        while !gate.is_closed() {
            let offset = self.write(&mut producer, &mut client, RECORD_BYTES).await;
            self.progress.with(|all| {
                let progress = &mut all[key.0 as usize];
                progress.count += 1;
                progress.end = Offset(offset.0 + 1);
            });
            self.cx.rt.sleep(RECORD_EVERY).await;
        }
    }

    async fn consume(self, key: Key, gate: Gate) {
        let mut client = self.client(key);
        let process = self.process();
        let mut position = Offset(0);
        while !gate.is_closed() {
            let end = self.progress.with(|all| all[key.0 as usize].end);
            position = self.read(process, key, &mut client, position..end).await;
        }
    }

    fn client(&self, key: Key) -> Client {
        let Context { rt, nodes, .. } = &self.cx;
        let bootstrap = nodes.iter().map(|node| node.address()).collect();
        Client::new(rt, self.cx.partition(key), bootstrap, self.longest.clone())
    }

    fn process(&self) -> Process {
        self.processes.with(|count| {
            *count += 1;
            Process(*count)
        })
    }

    async fn producer(&self, key: Key, client: &mut Client) -> Producer {
        Producer {
            process: self.process(),
            key,
            id: client.producer_id().await,
            sequence: 0,
        }
    }

    async fn write(&self, producer: &mut Producer, client: &mut Client, bytes: u64) -> Offset {
        let cx = &self.cx;
        let key = producer.key;
        // Compaction bounds a partition only if its keys come again.
        let mut values = cx.values(2);
        values.retain(|value| value.shares_its_key());
        values.truncate(1);
        let kind = Kind {
            producer: ProducerState {
                id: producer.id,
                epoch: ProducerEpoch(0),
                base_sequence: producer.sequence,
            },
            is_transactional: false,
            has_keys: cx.is_compacted(key),
        };
        producer.sequence += 1;
        let batch = value_batch(&values, &kind, cx.rt.wall(), bytes as usize);
        let within = None;
        let send = cx.invoke(
            producer.process,
            Action::Send {
                key,
                values,
                within,
            },
        );
        let base = client.write(batch.freeze()).await;
        cx.complete(send, Outcome::Sent { base: base.0 });
        base
    }

    /// Reads the first records of what is `owed`, or waits a moment for new ones. Gives where to go on.
    async fn read(
        &self,
        process: Process,
        key: Key,
        client: &mut Client,
        owed: std::ops::Range<Offset>,
    ) -> Offset {
        let view = View::All;
        let poll = self.cx.invoke(process, Action::Poll { key, view });
        let (from, fetched) = client.read(owed.start, owed.end).await;
        let Records { found, next } = Records::of(&fetched, from.0, view);
        self.cx.complete(poll, Outcome::Read { records: found });
        Offset(next)
    }
}
