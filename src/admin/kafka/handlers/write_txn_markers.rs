//! WriteTxnMarkers, which comes from other brokers' coordinators and from tools that end a hanging
//! transaction.

use corelog_base::{ProducerEpoch, ProducerId};
use corelog_broker::{EndMarker, MarkerEpoch, MarkerPart};
use corelog_front::Reply;
use corelog_front::kafka::handlers::parts::{good, key_of, merge};
use corelog_front::kafka::{Call, Fault, Malformed};
use corelog_wire::kafka::{
    ErrorCode, WritableTxnMarker, WritableTxnMarkerPartitionResult, WritableTxnMarkerResult,
    WritableTxnMarkerTopicResult, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};

/// The first transaction version in which each transaction has its own producer epoch (KIP-890).
const EPOCHS_VERSION_MIN/*>EPOCH_BUMP_VERSION_MIN*/: i8 = 2;

/// Handles WriteTxnMarkers: appends a commit or abort marker to each requested partition.
pub(in super::super) async fn handle(call: &Call) -> Result<Reply, Malformed> {
    let request = WriteTxnMarkersRequest::decode(call.version, call.body())?;
    let mut parts = Vec::new();
    for marker in request.markers.iter() {
        for topic in marker.topics.iter() {
            let indexes = topic.partition_indexes.iter();
            parts.extend(indexes.map(|index| part(call, &marker, topic.name, index)));
        }
    }
    let written = call.context.broker.write_markers(good(&parts)).await;
    let mut written = merge(parts, written).into_iter();
    let markers = request
        .markers
        .iter()
        .map(|marker| WritableTxnMarkerResult {
            producer_id: marker.producer_id,
            topics: marker
                .topics
                .iter()
                .map(|topic| WritableTxnMarkerTopicResult {
                    name: topic.name,
                    partitions: topic
                        .partition_indexes
                        .iter()
                        .zip(&mut written)
                        .map(
                            |(partition_index, written)| WritableTxnMarkerPartitionResult {
                                partition_index,
                                error_code: written
                                    .map_or_else(|error| error.code, |()| ErrorCode::NONE),
                            },
                        )
                        .collect(),
                })
                .collect(),
        });
    Ok(call.reply(&WriteTxnMarkersResponse {
        markers: markers.collect(),
    }))
}

/// Resolves one partition of a transaction marker, and builds the broker's request to write the
/// marker there.
fn part/*>marker_for_partition*/(
    call: &Call,
    marker: &WritableTxnMarker<'_>,
    topic: &str,
    index: i32,
) -> Result<MarkerPart, Fault> {
    Ok(MarkerPart {
        key: key_of(call, topic, index)?,
        producer: ProducerId(marker.producer_id),
        epoch: ProducerEpoch(marker.producer_epoch),
        marker: EndMarker {
            committed: marker.transaction_result,
            coordinator_epoch: marker.coordinator_epoch,
        },
        rule: match marker.transaction_version {
            EPOCHS_VERSION_MIN.. => MarkerEpoch::Above,
            _ => MarkerEpoch::AtLeast,
        },
    })
}
