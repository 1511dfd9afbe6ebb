//! Finds the first partition that a Produce or a Fetch names, in the first bytes of its frame.

use corelog_base::{PartitionIndex, TopicId};
use corelog_broker::PartitionKey;
use corelog_cluster::MetadataImage;
use corelog_wire::kafka::{ApiKey, Decoder, FetchRequest, RequestHeader};

/// The first version of Produce and of Fetch that identifies topics by id.
const TOPIC_IDS_VERSION_MIN: i16 = 13;

/// Returns the first partition of the request that begins with `head`. Returns `None` for another
/// API, an unknown topic name, a malformed request, or a Fetch that is longer than `head`.
pub(super) fn first_partition(image: &MetadataImage, head: &[u8]) -> Option<PartitionKey> {
    let (header, body) = RequestHeader::decode(head).ok()?;
    let (name, id, index) = match ApiKey::from_number(header.key)? {
        ApiKey::Produce => first_of_produce(header.version, body)?,
        ApiKey::Fetch => {
            let topic = FetchRequest::decode(header.version, body).ok()?.topics.first()?;
            (topic.topic, topic.topic_id, topic.partitions.first()?.partition)
        }
        _ => return None,
    };

    let topic = match header.version {
        TOPIC_IDS_VERSION_MIN.. => id,
        _ => image.topic_named(name)?.id,
    };
    Some(PartitionKey { topic, partition: PartitionIndex(index) })
}

/// Reads the name, the id and the index of a Produce's first partition. The usual decoder would
/// need the whole request, with all its records.
fn first_of_produce(version: i16, body: &[u8]) -> Option<(&str, TopicId, i32)> {
    let is_compact = ApiKey::Produce.is_flexible(version);
    let mut decoder = Decoder::new(body);
    let _transactional_id = decoder.string(is_compact).ok()?;
    let _acks = decoder.i16().ok()?;
    let _timeout_ms = decoder.i32().ok()?;

    let _topic_count = decoder.count(is_compact).ok()?.filter(|count| *count > 0)?;
    let (name, id) = match version {
        TOPIC_IDS_VERSION_MIN.. => ("", TopicId(decoder.array().ok()?)),
        _ => (decoder.string(is_compact).ok()??, TopicId::ZERO),
    };

    let _partition_count = decoder.count(is_compact).ok()?.filter(|count| *count > 0)?;
    Some((name, id, decoder.i32().ok()?))
}
