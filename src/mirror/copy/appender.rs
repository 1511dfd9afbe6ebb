//! Pipelines the appends and reports for one broker.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;

use bytes::Bytes;
use corelog_client::{Client, ConfigResource, Connection, Kind, MirrorAppend, MirrorEnds};
use tokio::task::JoinSet;
use tokio::task::coop::unconstrained;

use super::engine::Side;
use super::link::{Halt, Queue, Reply, fail, gather};
use crate::rules::PART_OVERHEAD_BYTES;

const REQUESTS_MAX: usize = 8;
const PARTS_MAX: usize = 1_000;
/// A request's last part may exceed it.
const REQUEST_BYTES_MAX: usize = 2 << 20;
const LIMIT_SETTING: &str = "socket.request.max.bytes";

type Asked = (MirrorAppend, Reply<MirrorEnds>);

/// The `socket.request.max.bytes` of the brokers that have closed a connection during an append,
/// by address. That is how a broker refuses a larger request. Reading the setting needs an ACL
/// that the mirror's user may lack, so it is read only then, and may stay unknown.
#[derive(Default)]
pub(super) struct RequestLimits(Mutex<BTreeMap<String, Option<usize>>>);

impl RequestLimits {
    pub(super) fn get(&self, address: &str) -> Option<usize> {
        self.lock().get(address).copied().flatten()
    }

    /// Reads the limit for a new connection, because a restart may have changed it.
    async fn refresh(&self, client: &Client, address: &str) {
        if self.lock().contains_key(address) {
            let limit = read_limit(client, address).await;
            self.lock().insert(address.to_owned(), limit);
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Option<usize>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn read_limit(client: &Client, address: &str) -> Option<usize> {
    let known = client.known();
    let broker = known
        .brokers
        .values()
        .find(|one| one.address() == address)?;
    let resource = ConfigResource::Broker(broker.node);
    let settings = client.describe_configs(&resource).await.ok()?;
    let setting = settings.into_iter().find(|one| one.name == LIMIT_SETTING)?;
    setting.value?.parse().ok()
}

pub(super) async fn serve(
    side: Side,
    address: String,
    holder: u64,
    limits: Arc<RequestLimits>,
    mut queue: Queue<MirrorAppend, MirrorEnds>,
) {
    let mut asked = Vec::new();
    if !gather(&mut queue, &mut asked).await {
        return;
    }
    let connection = match side.client.open(&address).await {
        Ok(connection) => connection,
        Err(error) => return fail(queue, asked, side.halt(&error)).await,
    };
    limits.refresh(&side.client, &address).await;
    let bytes_max = limits.get(&address).unwrap_or(usize::MAX);
    let mut requests = JoinSet::new();
    while gather(&mut queue, &mut asked).await && !connection.is_ended() {
        let request = send(
            side.clone(),
            connection.clone(),
            holder,
            Arc::clone(&limits),
            next_request(&mut asked, bytes_max),
        );
        // The first poll queues the frame, and tasks start in any order. A request that is overtaken all the same, as
        // under a quota, is refused for its offsets and sent again.
        let mut request = Box::pin(unconstrained(request));
        if poll_fn(|context| Poll::Ready(request.as_mut().poll(context).is_pending())).await {
            requests.spawn(request);
        }
        if requests.len() >= REQUESTS_MAX {
            requests.join_next().await;
        }
    }
    requests.detach_all();
}

/// Takes at least one part. Sessions cut each part to fit `bytes_max`, the broker's limit.
fn next_request(asked: &mut Vec<Asked>, bytes_max: usize) -> Vec<Asked> {
    let mut count = 0;
    let mut bytes = 0;
    while count < asked.len().min(PARTS_MAX) && bytes < REQUEST_BYTES_MAX {
        bytes += batch_bytes(&asked[count].0);
        if count > 0 && bytes + (count + 1) * PART_OVERHEAD_BYTES > bytes_max {
            break;
        }
        count += 1;
    }
    asked.drain(..count).collect()
}

fn batch_bytes(part: &MirrorAppend) -> usize {
    part.batches.iter().map(Bytes::len).sum()
}

async fn send(
    side: Side,
    connection: Connection,
    holder: u64,
    limits: Arc<RequestLimits>,
    asked: Vec<Asked>,
) {
    let (parts, replies): (Vec<_>, Vec<_>) = asked.into_iter().unzip();
    let bytes: usize = parts.iter().map(batch_bytes).sum();
    let outcomes = match connection.mirror_append(holder, &parts).await {
        Ok(outcomes) => outcomes
            .into_iter()
            .map(|outcome| outcome.map_err(|error| side.halt(&error)))
            .collect(),
        Err(error) if error.kind == Kind::Disconnected && bytes > 0 => {
            limits
                .lock()
                .entry(connection.address().to_owned())
                .or_default();
            let why = format!(
                "{}. If that repeats, raise {LIMIT_SETTING} there above {}",
                side.explain(&error),
                bytes + parts.len() * PART_OVERHEAD_BYTES
            );
            vec![Err(Halt::Retry(why)); parts.len()]
        }
        Err(error) => vec![Err(side.halt(&error)); parts.len()],
    };
    for (reply, outcome) in replies.into_iter().zip(outcomes) {
        let _ = reply.send(outcome);
    }
}
