//! An answer to Metadata of either version, or a frame of a watch.

use corelog_base::NodeId;
use corelog_wire::native::{v1, v2};

use super::nodes::Listed;
use super::routes::Told;
use crate::Error;
use crate::error::check;
use crate::reply::Reply;
use crate::topics::Topic;

pub(crate) struct Answer {
    /// Empty in version 1, and in a frame of a watch if no node has changed.
    pub(super) nodes: Vec<Listed>,
    pub topics: Vec<Told>,
}

impl Answer {
    /// The caller has checked that this is a reply to Metadata. `address` is where it came from.
    ///
    /// # Errors
    /// The broker's refusal of the whole request.
    pub(crate) fn of(reply: &Reply, address: &str) -> Result<Self, Error> {
        let context = || format!("ask {address} for metadata");
        if reply.meta.header().version == 1 {
            let response = reply.meta.read::<v1::MetadataResponse>()?;
            check(response.error.to_native(), &response.message, context)?;
            let topics = response.topics.iter().map(|told| Told {
                topic: Topic::of(&told.name, told.id, told.error.into(), &told.partitions),
                generation: None,
                is_whole: true,
            });
            return Ok(Self {
                nodes: Vec::new(),
                topics: topics.collect(),
            });
        }
        let response = reply.meta.read::<v2::MetadataResponse>()?;
        check(response.error.to_native(), &response.message, context)?;
        let topics = response.topics.iter().map(|told| Told {
            topic: Topic::of(&told.name, told.id, told.error.into(), &told.partitions),
            generation: Some(told.generation.to_native()),
            is_whole: u32::try_from(told.partitions.len()) == Ok(told.partition_count.into()),
        });
        Ok(Self {
            nodes: response.nodes.iter().map(listed).collect(),
            topics: topics.collect(),
        })
    }
}

fn listed(node: &v2::ArchivedNode) -> Listed {
    let first = node.port.to_native();
    let ports = (first..=u16::MAX).take(node.cores.to_native().into());
    Listed {
        id: NodeId(node.id.to_native()),
        host: node.host.as_str().to_owned(),
        ports: ports.filter(|_| first > 0).collect(),
        is_up: node.is_up,
    }
}
