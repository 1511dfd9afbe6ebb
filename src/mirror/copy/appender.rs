//! Pipelines the appends and reports for one broker.

use std::future::poll_fn;
use std::task::Poll;

use bytes::Bytes;
use corelog_client::{Connection, MirrorAppend, MirrorEnds};
use tokio::task::JoinSet;
use tokio::task::coop::unconstrained;

use super::engine::Side;
use super::link::{Queue, Reply, fail, gather};

const REQUESTS_MAX: usize = 8;
const PARTS_MAX: usize = 1_000;
/// A request's last part may exceed it.
const REQUEST_BYTES_MAX: usize = 2 << 20;

type Asked = (MirrorAppend, Reply<MirrorEnds>);

pub(super) async fn serve(
    side: Side,
    address: String,
    holder: u64,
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
    let mut requests = JoinSet::new();
    while gather(&mut queue, &mut asked).await && !connection.is_ended() {
        let request = send(
            side.clone(),
            connection.clone(),
            holder,
            next_request(&mut asked),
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

fn next_request(asked: &mut Vec<Asked>) -> Vec<Asked> {
    let (mut count, mut bytes) = (0, 0);
    while count < asked.len().min(PARTS_MAX) && bytes < REQUEST_BYTES_MAX {
        bytes += asked[count].0.batches.iter().map(Bytes::len).sum::<usize>();
        count += 1;
    }
    asked.drain(..count).collect()
}

async fn send(side: Side, connection: Connection, holder: u64, asked: Vec<Asked>) {
    let (parts, replies): (Vec<_>, Vec<_>) = asked.into_iter().unzip();
    let outcomes = connection.mirror_append(holder, &parts).await;
    let outcomes = outcomes.unwrap_or_else(|error| vec![Err(error); parts.len()]);
    for (reply, outcome) in replies.into_iter().zip(outcomes) {
        let _ = reply.send(outcome.map_err(|error| side.halt(&error)));
    }
}
