//! Carries each node's bulletin, its figures for the status page, to the node that asks for it.
//!
//! The metadata's core answers from memory. So this needs neither a quorum nor a disk.

use std::time::Duration;

use bytes::Bytes;
use corelog_base::NodeId;
use corelog_cluster::LEVEL_OF_SAFETY_RULES;

use super::core::Core;
use super::health::ask_all;
use super::transport::Traffic;
use crate::message::{METADATA_CORE, Reply, ReplyTo};
use crate::remote::{Bulletin, Frame};

const ANSWER_MAX: Duration = Duration::from_secs(1);
const URGENT_BYTES_MAX: usize = 256 << 10;

/// Those of all other nodes that answer in time. None do below feature level 5.
pub(crate) async fn of_others(here: &Core) -> Vec<(NodeId, Bytes)> {
    if here.view(|view| view.image.level()) < LEVEL_OF_SAFETY_RULES {
        return Vec::new();
    }
    let others = here.other_nodes().into_iter();
    let others = others.map(|node| (node, METADATA_CORE)).collect();
    let question = |core, slot| Frame::Bulletin(Bulletin::Ask(slot, core));
    let replies = ask_all(here, others, ANSWER_MAX, question).await;
    let told = replies
        .into_iter()
        .filter_map(|((node, _), reply)| match reply {
            Some(Reply::Bulletin(text)) => Some((node, text)),
            _ => None,
        });
    told.collect()
}

pub(super) fn hear(here: &Core, from: NodeId, bulletin: Bulletin) {
    match bulletin {
        Bulletin::Ask(slot, core) => {
            let own = here.bulletin.with(|own| own.clone());
            let traffic = traffic(own.len());
            let frame = Frame::Bulletin(Bulletin::Tell(slot, own)).encode();
            here.peers.send(from, core, traffic, frame);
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
    match bytes <= URGENT_BYTES_MAX {
        true => Traffic::Urgent,
        false => Traffic::Bulk,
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
