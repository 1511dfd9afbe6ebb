//! ApiVersions: what this broker serves.

use corelog_base::NodeId;
use corelog_cluster::{ClusterId, LEVEL_FEATURE, LEVEL_OF_SAFETY_RULES, LEVELS};
use corelog_wire::kafka::{
    ApiVersionsRequest, ApiVersionsResponse, ErrorCode, FinalizedFeatureKey, SupportedFeatureKey,
};

use super::super::call::{Call, Malformed};
use crate::connection::Reply;

/// Older Java clients fail at a supported feature whose lowest level is 0 (KAFKA-17011).
const LEVEL_ZERO_VERSION_MIN: i16 = 4;

struct Feature {
    name: &'static str,
    supported: (i16, i16),
    finalized: i16,
}

pub(in super::super) async fn handle(call: &Call) -> Result<Reply, Malformed> {
    let request = ApiVersionsRequest::decode(call.version, call.body())?;
    let broker = &call.context.broker;
    let (cluster, level) = broker.image(|image| (image.cluster_id(), image.level()));
    if let Err(error_code) = check(&request, call.version, cluster, broker.node()) {
        return Ok(call.reply(&ApiVersionsResponse {
            error_code,
            ..Default::default()
        }));
    }
    let name = request.client_software_name;
    let version = request.client_software_version;
    tracing::debug!(peer = %call.peer, name, version, "a client said what it is");
    let features = features(level);
    let is_understood =
        |feature: &&Feature| feature.supported.0 > 0 || call.version >= LEVEL_ZERO_VERSION_MIN;
    let supported = features
        .iter()
        .filter(is_understood)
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
        api_keys: call.context.apis.advertised().into(),
        supported_features: supported.collect(),
        // It rises whenever a feature does.
        finalized_features_epoch: i64::from(level),
        finalized_features: finalized.collect(),
        ..Default::default()
    }))
}

/// Whether a request is valid, and meant for this node (KIP-1242). `cluster` is None while this node doesn't know it.
///
/// # Errors
/// `INVALID_REQUEST`; `REBOOTSTRAP_REQUIRED` if the address has gone to another node or cluster.
pub(in super::super) fn check(
    request: &ApiVersionsRequest<'_>,
    version: i16,
    cluster: Option<ClusterId>,
    node: NodeId,
) -> Result<(), ErrorCode> {
    let software = [
        request.client_software_name,
        request.client_software_version,
    ];
    if version >= 3 && !software.into_iter().all(is_software) {
        return Err(ErrorCode::INVALID_REQUEST);
    }
    let is_cluster = |meant: &str| cluster.is_none_or(|own| own.to_string() == meant);
    match (request.cluster_id, request.node_id) {
        (None, -1) => Ok(()),
        (None, _) | (_, -1) => Err(ErrorCode::INVALID_REQUEST),
        (Some(meant), id) if id == node.0 && is_cluster(meant) => Ok(()),
        _ => Err(ErrorCode::REBOOTSTRAP_REQUIRED),
    }
}

/// A feature's present level, if corelog has the feature. `level` is that of `corelog.version`.
pub fn finalized(name: &str, level: u16) -> Option<i16> {
    let found = features(level).into_iter().find(|f| f.name == name);
    found.map(|feature| feature.finalized)
}

fn features(level: u16) -> [Feature; 5] {
    let number = |level: u16| i16::try_from(level).unwrap_or(i16::MAX);
    let highest = |name, level| Feature {
        name,
        supported: (0, level),
        finalized: level,
    };
    [
        // At 2 each transaction has an epoch of its own, and Produce adds its partitions (KIP-890).
        highest("transaction.version", 2),
        // At 1 Kafka Streams may use its own group protocol (KIP-1071).
        highest("streams.version", 1),
        Feature {
            name: LEVEL_FEATURE,
            supported: (number(*LEVELS.start()), number(*LEVELS.end())),
            finalized: number(level),
        },
        // At 1 consumers may use the protocol of KIP-848.
        highest("group.version", 1),
        // At 1 there are share groups (KIP-932), and at 2 they have dead-letter topics (KIP-1191).
        Feature {
            finalized: if level >= LEVEL_OF_SAFETY_RULES { 2 } else { 1 },
            ..highest("share.version", 2)
        },
    ]
}

/// KIP-511: letters, digits, '-' and '.', and neither of these at an end.
fn is_software(text: &str) -> bool {
    let inner = |c: u8| c.is_ascii_alphanumeric() || matches!(c, b'-' | b'.');
    let ends = [text.bytes().next(), text.bytes().last()];
    text.bytes().all(inner)
        && ends
            .iter()
            .all(|c| c.is_some_and(|c| c.is_ascii_alphanumeric()))
}

#[cfg(test)]
mod tests {
    use super::is_software;

    #[test]
    fn software_names() {
        for good in ["a", "apache-kafka-java", "4.1.0", "librdkafka"] {
            assert!(is_software(good), "{good}");
        }
        for bad in ["", "-a", "a.", "a b", "ä", "a_b"] {
            assert!(!is_software(bad), "{bad}");
        }
    }
}
