//! One connection of the fake broker.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use bytes::{Bytes, BytesMut};
use corelog_wire::kafka::ErrorCode;
use corelog_wire::native::v1::{
    self, ApiVersionRange, ArchivedProducePart, CreditRequest, HelloResponse, InitProducerResponse,
    ListedPart, UnsubscribeRequest,
};
use corelog_wire::native::v2::*;
use corelog_wire::native::{
    Api, FLAG_MORE, FrameMeta, HEADER_BYTES, META_BYTES_MAX, NativeFrameLimits, NativeHeader,
    encode, transactions,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::OwnedReadHalf;
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinSet;

use super::fake::{FORBIDDEN_ID, FakeBrokerState, InjectedFault, lock};

/// Serves one connection to one core of the fake broker.
#[derive(Clone)]
pub(super) struct FakeConnection {
    pub(super) state: Arc<Mutex<FakeBrokerState>>,
    pub(super) changed: Arc<Notify>,
    pub(super) broken: Arc<Notify>,
    pub(super) core: u16,
}

/// Queues response frames for the connection's writer.
type FrameSender = mpsc::UnboundedSender<Vec<Bytes>>;

impl FakeConnection {
    /// Serves the connection until it closes, or the test breaks it.
    pub(super) async fn serve(self, stream: TcpStream) {
        stream.set_nodelay(true).unwrap();
        let (read, mut write) = stream.into_split();
        let (sender, mut receiver) = mpsc::unbounded_channel::<Vec<Bytes>>();

        let writer = async move {
            while let Some(parts) = receiver.recv().await {
                write.write_all(&parts.concat()).await.ok()?;
            }
            Some(())
        };

        let broken = Arc::clone(&self.broken);
        tokio::select! {
            _ = writer => {}
            _ = self.handle_requests(read, sender) => {}
            () = broken.notified() => {}
        }
    }

    /// Reads and handles requests. Returns `None` when the connection is to close.
    async fn handle_requests(self, mut socket: OwnedReadHalf, out: FrameSender) -> Option<()> {
        let limits =
            NativeFrameLimits { meta_bytes_max: META_BYTES_MAX, payload_bytes_max: 1 << 26 };
        let mut buffer = BytesMut::new();
        let mut streams: HashMap<u64, mpsc::UnboundedSender<u64>> = HashMap::new();
        let mut tasks = JoinSet::new();

        loop {
            while buffer.len() < HEADER_BYTES {
                (socket.read_buf(&mut buffer).await.ok()? > 0).then_some(())?;
            }
            let header = NativeHeader::parse(&buffer, limits).unwrap();
            while buffer.len() < header.frame_bytes() {
                (socket.read_buf(&mut buffer).await.ok()? > 0).then_some(())?;
            }

            let frame = buffer.split_to(header.frame_bytes()).freeze();
            let meta = FrameMeta::from_frame(header, &frame).unwrap();
            let payload = frame.slice(header.payload_position()..);

            match Api::from_number(header.api).unwrap() {
                Api::Produce => self.produce(&meta, &payload, &out).await?,
                Api::Subscribe => {
                    let (credit, credits) = mpsc::unbounded_channel();
                    streams.insert(header.correlation, credit);
                    tasks.spawn(self.clone().run_subscription(meta, out.clone(), credits));
                }
                Api::Credit => {
                    let request = meta.read::<CreditRequest>().unwrap();
                    let stream = streams.get(&request.subscription.to_native());
                    stream.map(|s| s.send(request.bytes.to_native()));
                }
                Api::Unsubscribe => {
                    let request = meta.read::<UnsubscribeRequest>().unwrap();
                    streams.remove(&request.subscription.to_native());
                }
                // The fake broker pushes no metadata, so clients have to request it.
                Api::Metadata if is_watch(&meta) => {}
                Api::ListOffsets => {
                    let peer = self.clone();
                    let out = out.clone();
                    tasks.spawn(async move {
                        peer.change(|state| state.lookups += 1);
                        peer.wait_while(|state| state.holds_lookups).await;
                        let _ = out.send(peer.respond(Api::ListOffsets, &meta));
                    });
                }
                api @ (Api::FindCoordinator | Api::InitTransactions | Api::EndTransaction) => {
                    let response = lock(&self.state).transactions.respond(api, &meta);
                    self.changed.notify_waiters();
                    out.send(response?).ok()?;
                }
                api => out.send(self.respond(api, &meta)).ok()?,
            }
        }
    }

    /// Returns the response frame for Hello, Metadata, InitProducer or ListOffsets.
    fn respond(&self, api: Api, meta: &FrameMeta) -> Vec<Bytes> {
        let mut state = lock(&self.state);
        let correlation = meta.header().correlation;
        match api {
            Api::Hello => {
                let ranges = state.ranges.iter().map(|r| ApiVersionRange {
                    api: r.api,
                    min: r.min,
                    max: r.max,
                });
                let hello = HelloResponse {
                    error: 0,
                    message: String::new(),
                    node: 3,
                    cluster: [1; 16],
                    ranges: ranges.collect(),
                    host: "127.0.0.1".into(),
                    ports: state.ports.clone(),
                    core: self.core,
                    payload_bytes_max: 1 << 26,
                    topics: vec![],
                };
                encode(correlation, 0, &hello, vec![]).unwrap()
            }
            Api::Metadata if meta.header().version == 1 => {
                let pong =
                    v1::MetadataResponse { error: 0, message: String::new(), topics: vec![] };
                encode(correlation, 0, &pong, vec![]).unwrap()
            }
            Api::Metadata => {
                state.metadata_requests += 1;
                let request = meta.read::<MetadataRequest>().unwrap();
                let all_topics = vec![state.topic()];
                let topics = match request.topics.as_ref() {
                    None => all_topics,
                    Some(names) => names.iter().map(|n| state.topic_by_name(n.as_str())).collect(),
                };

                let metadata =
                    MetadataResponse { error: 0, message: String::new(), nodes: vec![], topics };
                encode(correlation, 0, &metadata, vec![]).unwrap()
            }
            Api::InitProducer => {
                state.next_producer += 1;
                let response = InitProducerResponse { error: 0, id: state.next_producer, epoch: 0 };
                encode(correlation, 0, &response, vec![]).unwrap()
            }
            Api::ListOffsets => {
                let request = meta.read::<ListOffsetsRequest>().unwrap();
                let parts = request.parts.iter().map(|part| ListedPart {
                    error: 0,
                    offset: state.logs[&part.partition.to_native()]
                        .list_offset(part.time.to_native()),
                    time: -1,
                    epoch: -1,
                });
                let response = ListOffsetsResponse { parts: parts.collect() };

                if let Some(late) = state.late_batch.take() {
                    state.logs.get_mut(&0).unwrap().append(&late).unwrap();
                }
                encode(correlation, 0, &response, vec![]).unwrap()
            }
            api => panic!("{api:?} is not implemented by the fake broker"),
        }
    }

    /// Appends a request's batches with the injected faults. Returns `None` if the connection is to
    /// break.
    async fn produce(&self, meta: &FrameMeta, payload: &Bytes, out: &FrameSender) -> Option<()> {
        let version = meta.header().version;
        let parts: Vec<([u8; 16], i32, Bytes)> = match version {
            3 => {
                split_payload(&meta.read::<transactions::ProduceRequest>().unwrap().parts, payload)
            }
            _ => split_payload(&meta.read::<ProduceRequest>().unwrap().parts, payload),
        };

        let mut produced = Vec::new();
        let mut broken = false;
        {
            let mut state = lock(&self.state);
            state.produces.push((version, parts.len()));

            for (topic, partition, batch) in parts {
                let fault = state.faults.pop_front().unwrap_or(InjectedFault::NoFault);
                let is_owner = state.core_of(partition) == self.core;
                let outcome = match fault {
                    _ if topic == FORBIDDEN_ID => Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED),
                    _ if topic != state.topic_id => Err(ErrorCode::UNKNOWN_TOPIC_ID),
                    _ if !is_owner => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
                    InjectedFault::Refused(code) => Err(code),
                    InjectedFault::RequestLost => {
                        broken = true;
                        break;
                    }
                    InjectedFault::NoFault | InjectedFault::ResponseLost => {
                        state.logs.get_mut(&partition).unwrap().append(&batch)
                    }
                };

                broken |= fault == InjectedFault::ResponseLost;
                produced.push(ProducedPart {
                    error: outcome.err().map_or(0, |code| code.0),
                    base_offset: outcome.unwrap_or(-1),
                    log_start: -1,
                    append_time: -1,
                });
            }
        }

        self.changed.notify_waiters();
        if broken {
            return None;
        }
        self.wait_while(|state| state.holds_produces).await;

        let correlation = meta.header().correlation;
        let frame = match version {
            3 => encode(correlation, 0, &transactions::ProduceResponse { parts: produced }, vec![]),
            _ => encode(correlation, 0, &ProduceResponse { parts: produced }, vec![]),
        };
        out.send(frame.unwrap()).ok()
    }

    async fn wait_while(&self, condition: impl Fn(&FakeBrokerState) -> bool) {
        loop {
            let changed = self.changed.notified();
            tokio::pin!(changed);
            changed.as_mut().enable();
            if !condition(&lock(&self.state)) {
                return;
            }
            changed.await;
        }
    }

    /// Serves one subscription, until its connection closes or the sender of its credit is dropped.
    async fn run_subscription(
        self,
        meta: FrameMeta,
        out: FrameSender,
        mut credits: mpsc::UnboundedReceiver<u64>,
    ) {
        let request = meta.read::<SubscribeRequest>().unwrap();
        let mut credit = i64::try_from(request.credit_bytes.to_native()).unwrap();
        let mut cursors: Vec<(i32, i64)> = Vec::new();
        let topic = request.parts.first().map(|part| part.topic);
        for part in request.parts.iter() {
            cursors.push((part.partition.to_native(), part.offset.to_native()));
        }
        let bytes_max = u64::from(request.bytes_max.to_native());

        self.change(|state| state.subscribed.push((self.core, request.credit_bytes.to_native())));

        loop {
            let changed = self.changed.notified();
            tokio::pin!(changed);
            changed.as_mut().enable();

            for (index, cursor) in cursors.iter_mut().enumerate() {
                while credit > 0
                    && let Some((sent, bytes)) = self.next_frame(
                        index,
                        topic,
                        cursor.0,
                        &mut cursor.1,
                        bytes_max.min(credit.unsigned_abs()),
                    )
                {
                    let sent_bytes = bytes.iter().map(Bytes::len).sum::<usize>();
                    credit -= i64::try_from(sent_bytes).unwrap();
                    self.change(|state| state.sent_bytes += sent_bytes);

                    let response = SubscribeResponse { error: 0, parts: vec![sent] };
                    let correlation = meta.header().correlation;
                    if out.send(encode(correlation, FLAG_MORE, &response, bytes).unwrap()).is_err()
                    {
                        return;
                    }
                }
            }

            tokio::select! {
                more = credits.recv() => match more {
                    Some(more) => credit += i64::try_from(more).unwrap(),
                    None => return,
                },
                () = changed => {}
            }
        }
    }

    fn change(&self, change: impl FnOnce(&mut FakeBrokerState)) {
        change(&mut lock(&self.state));
        self.changed.notify_waiters();
    }

    /// Returns a partition's next batches or error, and advances its cursor. The offset `i64::MAX`
    /// marks a partition that has failed.
    fn next_frame(
        &self,
        index: usize,
        topic: Option<[u8; 16]>,
        partition: i32,
        offset: &mut i64,
        bytes_max: u64,
    ) -> Option<(PushedPart, Vec<Bytes>)> {
        let state = lock(&self.state);
        let log = &state.logs[&partition];
        let is_owner = state.core_of(partition) == self.core;
        let (error, batches, next) = match *offset {
            i64::MAX => return None,
            _ if topic != Some(state.topic_id) => (ErrorCode::UNKNOWN_TOPIC_ID, vec![], i64::MAX),
            _ if !is_owner => (ErrorCode::NOT_LEADER_OR_FOLLOWER, vec![], i64::MAX),
            o if o < log.start_offset || o > log.end_offset => {
                (ErrorCode::OFFSET_OUT_OF_RANGE, vec![], i64::MAX)
            }
            o if o == log.end_offset => return None,
            o => {
                let (batches, next) = log.read(o, bytes_max);
                (ErrorCode::NONE, batches, next)
            }
        };
        *offset = next;

        let bytes = batches.iter().map(Bytes::len).sum::<usize>();
        let fetched = FetchedPart {
            error: error.0,
            high_watermark: log.end_offset,
            last_stable: log.end_offset,
            log_start: log.start_offset,
            position: 0,
            bytes: u32::try_from(bytes).unwrap(),
            aborted: Vec::new(),
        };
        let part = u32::try_from(index).unwrap();
        Some((PushedPart { part, fetched }, batches))
    }
}

/// Returns whether a Metadata request starts a watch. Version 1 is the client's ping.
fn is_watch(meta: &FrameMeta) -> bool {
    meta.header().version == 2 && meta.read::<MetadataRequest>().unwrap().watch
}

/// Returns the topic id, the partition and the batch of each part of a Produce request.
fn split_payload(parts: &[ArchivedProducePart], payload: &Bytes) -> Vec<([u8; 16], i32, Bytes)> {
    let batches = parts.iter().map(|part| {
        let begin = part.position.to_native() as usize;
        let end = begin + part.bytes.to_native() as usize;
        (part.topic, part.partition.to_native(), payload.slice(begin..end))
    });
    batches.collect()
}
