//! Tests coordinator calls against three fake nodes. The test itself responds to heartbeats.

use std::io::{self, Write};
use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;
use corelog_wire::native::groups::{
    FindCoordinatorResponse, GroupHeartbeatRequest, GroupHeartbeatResponse, GroupMemberIdentity,
};
use corelog_wire::native::{
    Api, ApiRange, FLAG_MORE, FrameMeta, HEADER_BYTES, META_BYTES_MAX, NativeFrameLimits,
    NativeHeader, Outbound, v1, v2,
};
use futures_lite::future::poll_once;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use super::CoordinatorClient;
use crate::error::check_code;
use crate::testing::{lock, soon};
use crate::{Builder, Client, Error, ErrorCode, Kind, Properties, Security};

/// A timeout that never expires in real time during a test.
const HOUR: Duration = Duration::from_secs(3600);
const LIMITS: NativeFrameLimits =
    NativeFrameLimits { meta_bytes_max: META_BYTES_MAX, payload_bytes_max: 0 };

/// The behaviour of the fake nodes, and the requests that they have received.
#[derive(Default)]
struct FakeClusterState {
    /// The ports of nodes 0 to 2.
    ports: Vec<u16>,
    coordinator: i32,
    /// The node that responds to nothing.
    hung: Option<i32>,
    /// The node that Metadata reports as down.
    down: Option<i32>,
    /// The number of FindCoordinator requests.
    finds: u32,
    /// The number of pings on connections that have carried a heartbeat.
    pings: u32,
    watches: Vec<PendingRequest>,
    heartbeats: Vec<PendingRequest>,
}

/// A request that a fake node has received, with the channel for its responses.
#[derive(Clone)]
struct PendingRequest {
    node: i32,
    correlation: u64,
    out: mpsc::UnboundedSender<Vec<Bytes>>,
}

impl PendingRequest {
    fn send(&self, flags: u8, response: &impl Outbound) {
        let frame = response.frame(self.correlation, flags, Vec::new());
        drop(self.out.send(frame.unwrap()));
    }

    /// Responds to a heartbeat with a member epoch or an error.
    fn respond(&self, outcome: Result<i32, ErrorCode>) {
        let response = GroupHeartbeatResponse {
            error: outcome.err().map_or(0, |code| code.0),
            message: String::new(),
            epoch: outcome.unwrap_or(0),
            interval_ms: 0,
            session_timeout_ms: 0,
            assigned: Vec::new(),
        };
        self.send(0, &response);
    }
}

impl FakeClusterState {
    /// Responds to a request at once. Heartbeats are only recorded.
    fn handle_request(&mut self, request: PendingRequest, meta: &FrameMeta) {
        let error = 0;
        let message = String::new();
        let header = meta.header();
        match (Api::from_number(header.api).unwrap(), header.version) {
            _ if self.hung == Some(request.node) => {}
            (Api::Hello, 1) => request.send(0, &self.hello(request.node)),
            (Api::Hello, _) => {
                let response = v2::LoginResponse {
                    error,
                    message,
                    token: Vec::new(),
                    mechanisms: Vec::new(),
                    lifetime_ms: 0,
                };
                request.send(0, &response);
            }
            (Api::Metadata, 1) => {
                self.pings += u32::from(
                    self.heartbeats.iter().any(|pending| pending.out.same_channel(&request.out)),
                );
                let response = v1::MetadataResponse { error, message, topics: Vec::new() };
                request.send(0, &response);
            }
            (Api::Metadata, _) if meta.read::<v2::MetadataRequest>().unwrap().watch => {
                request.send(FLAG_MORE, &self.metadata());
                self.watches.push(request);
            }
            (Api::Metadata, _) => request.send(0, &self.metadata()),
            (Api::FindCoordinator, _) => {
                self.finds += 1;
                let response =
                    FindCoordinatorResponse { error, message, node: self.coordinator, core: 0 };
                request.send(0, &response);
            }
            (Api::GroupHeartbeat, _) => self.heartbeats.push(request),
            _ => {}
        }
    }

    fn hello(&self, node: i32) -> v1::HelloResponse {
        let ranges = Api::ALL.map(Api::range);
        let range = |ApiRange { api, min, max }| v1::ApiVersionRange { api, min, max };

        v1::HelloResponse {
            error: 0,
            message: String::new(),
            node,
            cluster: [1; 16],
            ranges: ranges.into_iter().map(range).collect(),
            host: String::new(),
            ports: vec![self.ports[usize::try_from(node).unwrap()]],
            core: 0,
            payload_bytes_max: 0,
            topics: Vec::new(),
        }
    }

    fn metadata(&self) -> v2::MetadataResponse {
        let nodes = (0..).zip(&self.ports).map(|(id, port)| v2::Node {
            id,
            host: "127.0.0.1".into(),
            port: *port,
            cores: 1,
            is_up: self.down != Some(id),
        });
        v2::MetadataResponse {
            error: 0,
            message: String::new(),
            nodes: nodes.collect(),
            topics: Vec::new(),
        }
    }
}

/// Three fake nodes on loopback ports.
#[derive(Clone)]
struct FakeCluster(watch::Sender<FakeClusterState>);

impl FakeCluster {
    /// Starts the nodes. Node 0 is the bootstrap address, and node 1 the coordinator.
    async fn start() -> Self {
        let nodes = Self(watch::Sender::new(FakeClusterState::default()));
        for node in 0..3 {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            nodes.change(|state| state.ports.push(listener.local_addr().unwrap().port()));
            let nodes = nodes.clone();
            tokio::spawn(async move {
                while let Ok((stream, _)) = listener.accept().await {
                    tokio::spawn(nodes.clone().serve(node, stream));
                }
            });
        }

        nodes.change(|state| state.coordinator = 1);
        nodes
    }

    async fn serve(self, node: i32, stream: TcpStream) -> io::Result<()> {
        stream.set_nodelay(true)?;
        let (mut read, mut write) = stream.into_split();
        let (out, mut frames) = mpsc::unbounded_channel::<Vec<Bytes>>();

        tokio::spawn(async move {
            while let Some(parts) = frames.recv().await {
                drop(write.write_all(&parts.concat()).await);
            }
        });

        loop {
            let mut frame = vec![0; HEADER_BYTES];
            read.read_exact(&mut frame).await?;
            let header = NativeHeader::parse(&frame, LIMITS).unwrap();
            frame.resize(header.frame_bytes(), 0);
            read.read_exact(&mut frame[HEADER_BYTES..]).await?;

            let request =
                PendingRequest { node, correlation: header.correlation, out: out.clone() };
            self.change(|state| {
                state.handle_request(request, &FrameMeta::from_frame(header, &frame).unwrap())
            });
        }
    }

    fn change(&self, change: impl FnOnce(&mut FakeClusterState)) {
        self.0.send_modify(change);
    }

    async fn wait_until(&self, condition: impl FnMut(&FakeClusterState) -> bool) {
        let mut changes = self.0.subscribe();
        assert!(soon(changes.wait_for(condition)).await.is_ok());
    }

    fn address(&self, node: usize) -> String {
        format!("127.0.0.1:{}", self.0.borrow().ports[node])
    }

    /// Returns a client builder whose timeouts are all one hour.
    fn builder(&self) -> Builder {
        let builder = Client::builder().bootstrap(self.address(0));
        builder.connect_timeout(HOUR).request_timeout(HOUR).keep_alive(HOUR)
    }

    /// Connects a client, waits until it watches all nodes, and returns its coordinator client for
    /// a group.
    async fn group(&self, builder: Builder) -> CoordinatorClient {
        let watches = self.0.borrow().watches.len() + 3;
        let client = builder.connect().await.unwrap();
        self.wait_until(|state| state.watches.len() >= watches).await;
        CoordinatorClient::for_group(&client, "billing")
    }

    /// Sends a heartbeat, and waits until a node has it.
    async fn deliver_heartbeat(
        &self,
        group: &CoordinatorClient,
        hold_time: Duration,
    ) -> (HeartbeatTask, PendingRequest) {
        let index = self.0.borrow().heartbeats.len();
        let call = heartbeat(group, hold_time);
        self.wait_until(|state| state.heartbeats.len() > index).await;
        (call, self.0.borrow().heartbeats[index].clone())
    }
}

/// A heartbeat in flight, which yields the member epoch of its response.
type HeartbeatTask = JoinHandle<Result<i32, Error>>;

fn heartbeat(group: &CoordinatorClient, hold_time: Duration) -> HeartbeatTask {
    let request = GroupHeartbeatRequest {
        member: GroupMemberIdentity {
            group: "billing".into(),
            id: "m".into(),
            epoch: 1,
            instance: None,
        },
        rebalance_timeout_ms: 0,
        topics: Vec::new(),
        pattern: String::new(),
        assignor: None,
        owned: Vec::new(),
        hold: !hold_time.is_zero(),
    };

    let group = group.clone();
    tokio::spawn(async move {
        let call = group.call(&request, hold_time, |reply| {
            let response = reply.meta.read::<GroupHeartbeatResponse>()?;
            check_code(response.error.to_native(), "", String::new)?;
            Ok(response.epoch.to_native())
        });
        call.await
    })
}

async fn outcome(call: HeartbeatTask) -> Result<i32, Kind> {
    soon(call).await.unwrap().map_err(|error| error.kind)
}

/// Moves the clock on, and lets the timers fire. The clock then runs by itself again, because the
/// sockets are real.
async fn advance_clock(time: Duration) {
    tokio::time::pause();
    tokio::time::advance(time + Duration::from_secs(1)).await;
    tokio::time::resume();
    tokio::spawn(tokio::task::yield_now()).await.unwrap();
}

#[tokio::test]
async fn answers_come_in_any_order_and_a_late_one_goes_nowhere() {
    let nodes = FakeCluster::start().await;
    let group = nodes.group(nodes.builder()).await;

    let (cancelled, first) = nodes.deliver_heartbeat(&group, HOUR).await;
    cancelled.abort();
    let (long_poll, second) = nodes.deliver_heartbeat(&group, HOUR).await;
    let (quick, third) = nodes.deliver_heartbeat(&group, Duration::ZERO).await;

    first.respond(Err(ErrorCode::NOT_COORDINATOR));
    third.respond(Ok(3));
    assert_eq!(outcome(quick).await, Ok(3));

    second.respond(Ok(2));
    assert_eq!(outcome(long_poll).await, Ok(2));
    assert!(first.out.same_channel(&third.out));
}

#[tokio::test]
async fn calls_that_are_not_polled_while_they_connect_block_no_heartbeat() {
    let nodes = FakeCluster::start().await;
    let group = nodes.group(nodes.builder()).await;
    let home = group.client.home_connection().await.unwrap();
    home.close(Error::new(Kind::Disconnected, "broken"));

    let mut to_home = Box::pin(group.client.topics());
    let mut to_coordinator = Box::pin(group.call(&group.find_request, HOUR, |_| Ok(())));
    assert!(poll_once(&mut to_home).await.is_none());
    assert!(poll_once(&mut to_coordinator).await.is_none());

    let (call, request) = nodes.deliver_heartbeat(&group, HOUR).await;
    request.respond(Ok(2));
    assert_eq!(outcome(call).await, Ok(2));
}

#[tokio::test]
async fn a_held_answer_outlasts_the_time_outs_unless_the_node_is_silent() {
    let nodes = FakeCluster::start().await;
    let group = nodes.group(nodes.builder()).await;
    let (long_poll, _) = nodes.deliver_heartbeat(&group, 100 * HOUR).await;
    advance_clock(Duration::ZERO).await;

    for (pings, hung) in [(0, None), (1, None), (2, Some(1))] {
        nodes.wait_until(|state| state.pings == pings).await;
        // This response follows the last ping's, so the client has both before the clock advances.
        let (call, request) = nodes.deliver_heartbeat(&group, HOUR).await;
        request.respond(Ok(7));
        assert_eq!(outcome(call).await, Ok(7));

        nodes.change(|state| state.hung = hung);
        // The first hour had a response. The second one is silent, and ends with a ping.
        advance_clock(HOUR).await;
        advance_clock(HOUR).await;
    }

    assert!(!long_poll.is_finished());
    advance_clock(HOUR).await;
    assert_eq!(outcome(long_poll).await, Err(Kind::TimedOut));
}

#[tokio::test]
async fn only_a_refusal_that_means_a_move_leaves_the_node() {
    let nodes = FakeCluster::start().await;
    let group = nodes.group(nodes.builder()).await;
    let (long_poll, _) = nodes.deliver_heartbeat(&group, HOUR).await;
    nodes.change(|state| state.coordinator = 2);

    for code in [ErrorCode::COORDINATOR_LOAD_IN_PROGRESS, ErrorCode::NOT_COORDINATOR] {
        let (call, request) = nodes.deliver_heartbeat(&group, HOUR).await;
        assert_eq!(request.node, 1);
        request.respond(Err(code));
        assert_eq!(outcome(call).await, Err(Kind::Broker(code)));
    }

    assert_eq!(outcome(long_poll).await, Err(Kind::Disconnected));
    assert_eq!(nodes.deliver_heartbeat(&group, HOUR).await.1.node, 2);
}

#[tokio::test]
async fn a_node_that_hangs_is_left_without_a_time_out() {
    let nodes = FakeCluster::start().await;
    let group = nodes.group(nodes.builder()).await;
    let (long_poll, _) = nodes.deliver_heartbeat(&group, HOUR).await;
    nodes.change(|state| {
        (state.hung, state.down, state.finds) = (Some(1), Some(1), 0);
        for watch in state.watches.iter().filter(|watch| watch.node != 1) {
            watch.send(FLAG_MORE, &state.metadata());
        }
    });
    assert_eq!(outcome(long_poll).await, Err(Kind::Disconnected));

    // The election ends while the client connects to the same node again.
    let connecting = heartbeat(&group, HOUR);
    nodes.wait_until(|state| state.finds > 1).await;
    nodes.change(|state| state.coordinator = 2);
    assert_eq!(outcome(connecting).await, Err(Kind::Disconnected));

    // No node reports this one as down.
    let (overdue, request) = nodes.deliver_heartbeat(&group, Duration::ZERO).await;
    assert_eq!(request.node, 2);
    nodes.change(|state| state.coordinator = 0);
    assert_eq!(outcome(overdue).await, Err(Kind::Disconnected));
    assert_eq!(nodes.deliver_heartbeat(&group, HOUR).await.1.node, 0);
}

/// The tracing output of all tests.
static LOG: Mutex<Vec<u8>> = Mutex::new(Vec::new());

/// Appends tracing output to [`LOG`].
struct LogWriter;

impl Write for LogWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        Write::write(&mut *lock(&LOG), bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[tokio::test]
async fn connections_are_counted_and_traced_without_secrets() {
    let events = tracing_subscriber::fmt().with_max_level(tracing::Level::DEBUG);
    events.with_writer(|| LogWriter).init();
    // Another test may have met an event while the subscriber was installed.
    tracing::callsite::rebuild_interest_cache();

    let login = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username=ann\nsasl.password=hunter2";
    let security = Security::from_properties(&Properties::parse(login).unwrap());
    let nodes = FakeCluster::start().await;
    let builder = nodes.builder().security(security.unwrap());
    let other = nodes.group(builder.clone()).await.client;
    let group = nodes.group(builder).await;

    let (call, request) = nodes.deliver_heartbeat(&group, HOUR).await;
    request.respond(Err(ErrorCode::NOT_COORDINATOR));
    assert!(outcome(call).await.is_err());

    let counters = group.client.counters();
    assert_eq!((counters.connections_opened, counters.connections_lost), (4, 1));
    assert!(counters.bytes_sent > other.counters().bytes_sent);
    assert!(counters.bytes_received > other.counters().bytes_received);
    assert_eq!(other.counters().connections_lost, 0);

    nodes.change(|state| (state.hung, state.finds) = (Some(1), 0));
    let call = heartbeat(&group, HOUR);
    nodes.wait_until(|state| state.finds > 1).await;
    advance_clock(HOUR).await;
    let error = soon(call).await.unwrap().unwrap_err();
    assert_eq!(group.client.counters().connections_failed, 1);

    let mut backoff = crate::backoff::Backoff::new(other.options());
    backoff.wait_before_retry(error).await.unwrap();

    let log = String::from_utf8(lock(&LOG).clone()).unwrap();
    let address = nodes.address(1);
    for event in
        ["logged in", "connected", "lost a connection", "could not connect", "trying again"]
    {
        let is_match = |line: &str| line.contains(event) && line.contains(&address);
        assert!(log.lines().any(is_match), "{event}");
    }
    assert!(!log.contains("hunter2"));
}
