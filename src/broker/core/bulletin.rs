//! Carries each node's bulletin, its figures for the status page, to the node that asks for it.
//!
//! The metadata's core answers from memory. So this needs neither a quorum nor a disk. A lookup asks for details that no
//! bulletin has, and the status page answers it.

use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use corelog_base::{CollectTree, NodeId};
use corelog_cluster::{LEVEL_OF_LOOKUPS, LEVEL_OF_SAFETY_RULES};

use super::core::Core;
use super::health::ask_all;
use super::transport::Traffic;
use crate::remote::{Bulletin, Frame};
use crate::step::message::{METADATA_CORE, Reply, ReplyTo};

const ANSWER_MAX: Duration = Duration::from_secs(1);
/// A lookup may wait for a coordinator.
const LOOKUP_MAX: Duration = Duration::from_secs(2);
const URGENT_BYTES_MAX: usize = 256 << 10;

pub(crate) type Answering = Pin<Box<dyn Future<Output = Option<Bytes>>>>;

/// What other nodes get from this one.
#[derive(Default)]
pub(crate) struct Published {
    pub(crate) text: Bytes,
    pub(crate) lookups: Option<Rc<dyn Fn(Bytes) -> Answering>>,
}

/// The bulletins of all other nodes that answer in time, or their answers to a lookup. None are asked below the
/// question's feature level.
pub(crate) async fn of_others(here: &Core, lookup: Option<Bytes>) -> Vec<(NodeId, Bytes)> {
    let (level, limit) = match lookup {
        Some(_) => (LEVEL_OF_LOOKUPS, LOOKUP_MAX),
        None => (LEVEL_OF_SAFETY_RULES, ANSWER_MAX),
    };
    if here.view(|view| view.image.level()) < level {
        return Vec::new();
    }
    let others = here.other_nodes().into_iter();
    let others = others.map(|node| (node, METADATA_CORE)).collect_tree();
    let question = |core, slot| match &lookup {
        Some(text) => Frame::Bulletin(Bulletin::Lookup(slot, core, text.clone())),
        None => Frame::Bulletin(Bulletin::Ask(slot, core)),
    };
    let replies = ask_all(here, others, limit, question).await;
    let told = replies
        .into_iter()
        .filter_map(|((node, _), reply)| match reply {
            Some(Reply::Bulletin(text)) => Some((node, text)),
            _ => None,
        });
    told.collect()
}

pub(super) fn hear(here: &Rc<Core>, from: NodeId, bulletin: Bulletin) {
    let tell = move |here: &Core, slot, core, text: Bytes| {
        let traffic = traffic(text.len());
        let frame = Frame::Bulletin(Bulletin::Tell(slot, text)).encode();
        here.peers.send(from, core, traffic, frame);
    };
    match bulletin {
        Bulletin::Ask(slot, core) => {
            tell(here, slot, core, here.bulletin.with(|own| own.text.clone()))
        }
        Bulletin::Lookup(slot, core, question) => {
            let asked = Rc::clone(here);
            let lookups = here.bulletin.with(|own| own.lookups.clone());
            here.rt.spawn(async move {
                let text = match lookups {
                    Some(answer) => answer(question).await,
                    None => None,
                };
                tell(&asked, slot, core, text.unwrap_or_default());
            });
        }
        Bulletin::Tell(slot, text) if here.pending.with(|p| p.is_asked(from, slot)) => {
            here.deliver(ReplyTo::here(here.rt.core(), slot), Reply::Bulletin(text));
        }
        // The asker has given up, or was an earlier start of this node.
        Bulletin::Tell(..) => {}
    }
}

/// Behind records a bulletin is late just when a node is slow. But a long one must not delay votes and heartbeats.
fn traffic(bytes: usize) -> Traffic {
    if bytes <= URGENT_BYTES_MAX {
        Traffic::Urgent
    } else {
        Traffic::Bulk
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_short_bulletin_travels_with_the_votes() {
        assert_eq!(traffic(256 << 10), Traffic::Urgent);
        assert_eq!(traffic((256 << 10) + 1), Traffic::Bulk);
    }
}
