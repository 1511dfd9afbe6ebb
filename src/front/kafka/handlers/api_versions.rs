//! ApiVersions: the APIs and features that this broker supports.

use corelog_base::NodeId;
use corelog_cluster::{ClusterId, LEVEL_FEATURE, SUPPORTED_FEATURE_LEVELS};
use corelog_wire::kafka::{
    ApiVersionsRequest, ApiVersionsResponse, ErrorCode, FinalizedFeatureKey, SupportedFeatureKey,
};

use super::super::call::{KafkaCall, MalformedRequest};
use crate::connection::Reply;

/// The first version in which the client sends the name and version of its software (KIP-511).
const SOFTWARE_VERSION_MIN: i16 = 3;
/// The first version whose response lists supported features that start at level 0. Older Java
/// clients fail at a supported feature whose lowest level is 0 (KAFKA-17011).
const LEVEL_ZERO_VERSION_MIN: i16 = 4;

/// The supported and finalized levels of one feature (KIP-584).
struct FeatureLevels {
    name: &'static str,
    /// The lowest and the highest supported level.
    supported: (i16, i16),
    /// The level that is in effect in the cluster.
    finalized: i16,
}

/// Handles ApiVersions: lists the supported API versions and feature levels.
pub(in super::super) async fn handle(call: &KafkaCall) -> Result<Reply, MalformedRequest> {
    let request = ApiVersionsRequest::decode(call.version, call.body())?;

    let broker = &call.context.broker;
    let (cluster, level) = broker.image(|image| (image.cluster_id(), image.feature_level()));
    if let Err(error_code) = validate_request(&request, call.version, cluster, broker.node()) {
        return Ok(call.reply(&ApiVersionsResponse { error_code, ..Default::default() }));
    }

    let name = request.client_software_name;
    let version = request.client_software_version;
    tracing::debug!(peer = %call.peer, name, version, "a client reported its software");

    let features = features_at_level(level);
    let accepts_level_zero = call.version >= LEVEL_ZERO_VERSION_MIN;
    let supported = features
        .iter()
        .filter(|feature| feature.supported.0 > 0 || accepts_level_zero)
        .map(|feature| SupportedFeatureKey {
            name: feature.name,
            min_version: feature.supported.0,
            max_version: feature.supported.1,
        });
    let finalized = features.iter().map(|feature| FinalizedFeatureKey {
        name: feature.name,
        max_version_level: feature.finalized,
        min_version_level: feature.finalized,
    });

    Ok(call.reply(&ApiVersionsResponse {
        api_keys: call.context.apis.advertised_versions().into(),
        supported_features: supported.collect(),
        // The cluster's feature level serves as the epoch, because it rises whenever any feature
        // does.
        finalized_features_epoch: i64::from(level),
        finalized_features: finalized.collect(),
        ..Default::default()
    }))
}

/// Checks that an ApiVersions request is valid and is meant for this node (KIP-1242). `cluster` is
/// `None` while this node doesn't know its cluster id.
///
/// # Errors
/// `INVALID_REQUEST`, or `REBOOTSTRAP_REQUIRED` if the client expects another node or cluster at
/// this address.
pub(in super::super) fn validate_request(
    request: &ApiVersionsRequest<'_>,
    version: i16,
    cluster: Option<ClusterId>,
    node: NodeId,
) -> Result<(), ErrorCode> {
    let software = [request.client_software_name, request.client_software_version];
    if version >= SOFTWARE_VERSION_MIN && !software.into_iter().all(is_valid_software_label) {
        return Err(ErrorCode::INVALID_REQUEST);
    }

    // A client sends both the cluster id and the node id, or neither.
    let (expected_cluster, expected_node) = match (request.cluster_id, request.node_id) {
        (None, -1) => return Ok(()),
        (None, _) | (_, -1) => return Err(ErrorCode::INVALID_REQUEST),
        (Some(cluster_id), node_id) => (cluster_id, NodeId(node_id)),
    };

    if expected_node == node && cluster.is_none_or(|local| local.to_string() == expected_cluster) {
        Ok(())
    } else {
        Err(ErrorCode::REBOOTSTRAP_REQUIRED)
    }
}

/// Returns the finalized level of a feature, or `None` if corelog doesn't have it. `level` is the
/// level of `corelog.version`.
pub fn finalized_feature_level(name: &str, level: u16) -> Option<i16> {
    let matching = features_at_level(level).into_iter().find(|f| f.name == name);
    matching.map(|feature| feature.finalized)
}

/// Returns all features that ApiVersions lists while `corelog.version` is at `level`.
fn features_at_level(level: u16) -> [FeatureLevels; 5] {
    let to_wire = |level: u16| i16::try_from(level).unwrap_or(i16::MAX);
    let fully_enabled =
        |name, level| FeatureLevels { name, supported: (0, level), finalized: level };

    [
        // At 2 each transaction has an epoch of its own, and Produce adds its partitions (KIP-890).
        fully_enabled("transaction.version", 2),
        // At 1 Kafka Streams may use its own group protocol (KIP-1071).
        fully_enabled("streams.version", 1),
        FeatureLevels {
            name: LEVEL_FEATURE,
            supported: (
                to_wire(*SUPPORTED_FEATURE_LEVELS.start()),
                to_wire(*SUPPORTED_FEATURE_LEVELS.end()),
            ),
            finalized: to_wire(level),
        },
        // At 1 consumers may use the protocol of KIP-848.
        fully_enabled("group.version", 1),
        // At 1 there are share groups (KIP-932), and at 2 they have dead-letter topics (KIP-1191).
        fully_enabled("share.version", 2),
    ]
}

/// Whether a client's software name or version is valid (KIP-511). It may contain letters, digits,
/// '-' and '.', and must start and end with a letter or digit.
fn is_valid_software_label(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphanumeric())
        && text.ends_with(|c: char| c.is_ascii_alphanumeric())
        && text.bytes().all(|c| c.is_ascii_alphanumeric() || matches!(c, b'-' | b'.'))
}

#[cfg(test)]
mod tests {
    use super::is_valid_software_label;

    #[test]
    fn software_names() {
        for good in ["a", "apache-kafka-java", "4.1.0", "librdkafka"] {
            assert!(is_valid_software_label(good), "{good}");
        }
        for bad in ["", "-a", "a.", "a b", "ä", "a_b"] {
            assert!(!is_valid_software_label(bad), "{bad}");
        }
    }
}
