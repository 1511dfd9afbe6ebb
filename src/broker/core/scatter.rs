//! Asks every core that owns some of the partitions once, and puts the answers in their order.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use corelog_base::{CoreId, GroupId, NodeId};
use corelog_rt::local::Receiver;
use corelog_rt::timeout;

use super::core::Closing;
use super::{Core, peers};
use crate::api::items::MarkerItem;
use crate::api::{MarkerPart, PartitionKey};
use crate::remote::{PeerRequest, PeerResponse};
use crate::step::message::{Reply, Request};
use crate::{Error, Outcomes, Result};

/// How long an owning core may take for these operations; they read at most a few blocks.
pub(crate) const ANSWER_MAX: Duration = Duration::from_secs(30);
/// How long a partition's leader may take to write a marker. The next leader gets the marker again.
const MARKERS_MAX: Duration = Duration::from_secs(5);

/// A core of this node, or of another one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    node: Option<NodeId>,
    core: CoreId,
}

/// The group of a partition and the core that owns it.
pub(crate) fn route(here: &Core, key: PartitionKey) -> Result<(GroupId, CoreId)> {
    if here.stopping() {
        return Err(Error::Stopping);
    }
    let group = here.view(|view| view.group_of(key))?;
    Ok((group, here.owner(group)))
}

/// Ends transactions; see [`crate::Broker::write_markers`].
pub(crate) async fn write_markers(here: &Rc<Core>, parts: Vec<MarkerPart>) -> Outcomes<()> {
    let keyed = parts.into_iter().map(|part| {
        (part.key, move |group| MarkerItem {
            group,
            producer: part.producer,
            epoch: part.epoch,
            marker: part.marker,
            rule: part.rule,
        })
    });
    let place = |key| match led_elsewhere(here, key) {
        Some(Elsewhere { group, node, core }) => {
            let node = Some(node);
            Ok((group, Place { node, core }))
        }
        None => near(here, key),
    };
    let replied = |reply| match reply {
        Reply::Produce(written) | Reply::Remote(PeerResponse::Produced(written)) => {
            written.into_iter().map(|o| o.map(|_| ())).collect()
        }
        // Another node may answer anything: this is no outcome of any part.
        _ => Vec::new(),
    };
    let asked = (MARKERS_MAX, Request::Markers);
    ask_all(here, keyed.collect(), place, asked, replied).await
}

/// Who leads a partition on another node.
pub(crate) struct Elsewhere {
    pub(crate) group: GroupId,
    pub(crate) node: NodeId,
    pub(crate) core: CoreId,
}

/// None if this node leads the partition, or has not heard who does.
pub(crate) fn led_elsewhere(here: &Core, key: PartitionKey) -> Option<Elsewhere> {
    let (group, leadership) = here.view(|view| {
        let group = view.group_of(key).ok()?;
        Some((group, view.leadership(group)))
    })?;
    let node = leadership.leader.filter(|leader| *leader != here.node)?;
    let core = peers::core_there(here, node, group);
    Some(Elsewhere { group, node, core })
}

/// Asks each owning core once for its parts. `make` turns a part's group into the item asked.
pub(crate) async fn scatter<I, T>(
    here: &Rc<Core>,
    parts: Vec<(PartitionKey, impl FnOnce(GroupId) -> I)>,
    request: impl Fn(Vec<I>) -> Request,
    replied: impl Fn(Reply) -> Outcomes<T>,
) -> Outcomes<T> {
    let place = |key| near(here, key);
    ask_all(here, parts, place, (ANSWER_MAX, request), replied).await
}

fn near(here: &Core, key: PartitionKey) -> Result<(GroupId, Place)> {
    let (group, core) = route(here, key)?;
    Ok((group, Place { node: None, core }))
}

/// Asks each place once for its parts, all of them before the first answer is awaited.
async fn ask_all<I, T>(
    here: &Rc<Core>,
    parts: Vec<(PartitionKey, impl FnOnce(GroupId) -> I)>,
    place: impl Fn(PartitionKey) -> Result<(GroupId, Place)>,
    (limit, request): (Duration, impl Fn(Vec<I>) -> Request),
    replied: impl Fn(Reply) -> Outcomes<T>,
) -> Outcomes<T> {
    let mut outcomes: Vec<Option<Result<T>>> = Vec::new();
    let mut planned: BTreeMap<Place, (Vec<usize>, Vec<I>)> = BTreeMap::new();
    for (index, (key, make)) in parts.into_iter().enumerate() {
        let placed = place(key);
        outcomes.push(placed.as_ref().err().cloned().map(Err));
        if let Ok((group, place)) = placed {
            let (indexes, items) = planned.entry(place).or_default();
            indexes.push(index);
            items.push(make(group));
        }
    }
    let until = here.rt.now() + limit;
    let left = || until.since(here.rt.now());
    let mut asked = Vec::new();
    for (place, (indexes, items)) in planned {
        let answer = timeout(&here.rt, left(), ask(here, place, request(items))).await;
        asked.push((place, indexes, answer));
    }
    for (place, indexes, answer) in asked {
        let reply = match answer {
            Ok(Some((_open, receiver))) => here.answer(receiver, left()).await.map(&replied),
            _ => Err(Error::TimedOut),
        };
        // Whatever another node says or leaves out, its parts may be done.
        let is_answer = reply.as_ref().is_ok_and(|r| r.len() == indexes.len());
        let reply = if place.node.is_some() && !is_answer {
            Err(Error::TimedOut)
        } else {
            reply
        };
        spread(&mut outcomes, &indexes, reply);
    }
    let all = outcomes.into_iter();
    all.map(|outcome| outcome.expect("every part was refused or asked for"))
        .collect()
}

/// Where the answer comes, and the slot that is to be closed if another node's answer gets lost. None
/// if that node was surely not asked.
async fn ask(
    here: &Rc<Core>,
    place: Place,
    request: Request,
) -> Option<(Option<Closing<'_>>, Receiver<Reply>)> {
    let Some(node) = place.node else {
        return Some((None, here.ask(place.core, request).await));
    };
    let Request::Markers(items) = request else {
        unreachable!("only markers are asked of other nodes")
    };
    let (open, receiver) =
        peers::send_request(here, node, place.core, PeerRequest::Markers(items))?;
    Some((Some(open), receiver))
}

/// Puts a visit's outcomes where its parts are; one error goes to all of them.
pub(crate) fn spread<T>(
    outcomes: &mut [Option<Result<T>>],
    parts: &[usize],
    reply: Result<Outcomes<T>>,
) {
    match reply {
        Ok(found) => {
            assert_eq!(found.len(), parts.len());
            for (part, outcome) in parts.iter().zip(found) {
                outcomes[*part] = Some(outcome);
            }
        }
        Err(error) => {
            for part in parts {
                outcomes[*part] = Some(Err(error.clone()));
            }
        }
    }
}
