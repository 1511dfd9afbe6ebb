//! MirrorPair: changes and describes the patterns, exclusions and source settings of mirrors.

use corelog_base::{MirrorExclusion, PairChange, PairPattern, SourceSettings, UnmirroredTopic};
use corelog_broker::{Error, admin_requests};
use corelog_cluster::AclOperation::{Alter, AlterConfigs, ClusterAction, Describe};
use corelog_cluster::{MirrorRequest, PAIR_PATTERNS_BYTES_MAX, ResourceType};
use corelog_front::kafka::handlers::admin::{admin_timeout, change_metadata};
use corelog_front::kafka::handlers::parts::{collect_valid, merge_outcomes};
use corelog_front::kafka::{ApiError, KafkaCall, MalformedRequest};
use corelog_front::{Reply, RequiredAcls};
use corelog_wire::kafka::{
    ErrorCode, MirrorPairRequest, MirrorPairResponse, PairChangeData, PairChangeResult,
    PairPatternData, PairTopicResult, SourceSettingData,
};

/// The estimated memory for one described topic with its source's settings.
const DESCRIBED_TOPIC_BYTES: usize = 4 << 10;
/// The maximum number of findings and settings in one change.
const CHANGE_ENTRIES_MAX: usize = 64;
/// The memory reserved for handling a request, as a multiple of the size of its body.
const REQUEST_MEMORY_FACTOR: usize = 8;

/// A topic's exclusion from mirroring, if any, and the recorded settings of its source topic.
type TopicMirrorFacts = (Option<MirrorExclusion>, SourceSettings);

/// Handles MirrorPair: applies the changes, and then lists the mirror patterns and describes the
/// requested topics.
pub(in super::super) async fn handle(call: &KafkaCall) -> Result<Reply, MalformedRequest> {
    let request = MirrorPairRequest::decode(call.version, call.body())?;
    if let Err(error) = check_request(call, &request).await {
        return Ok(call.reply(&MirrorPairResponse {
            error_code: error.code,
            error_message: error.message.as_deref(),
            ..Default::default()
        }));
    }

    let work_bytes = REQUEST_MEMORY_FACTOR * call.body().len()
        + (request.changes.len() + request.topics.len()) * DESCRIBED_TOPIC_BYTES
        + usize::from(request.list_patterns) * 2 * PAIR_PATTERNS_BYTES_MAX;
    let _credit = call.session.pools().take_work(work_bytes as u64).await;

    let changed = submit_changes(call, &request).await;
    let patterns = request.list_patterns.then(|| list_patterns(call));
    let topics = Vec::from_iter(request.topics.iter().map(|name| describe_topic(call, name)));

    let reply = call.reply(&MirrorPairResponse {
        stores_facts: true,
        changes: changed.iter().map(change_result).collect(),
        patterns: (patterns.iter().flatten())
            .map(|(pattern, unmirrored)| PairPatternData::from_pattern(pattern, unmirrored))
            .collect(),
        topics: topics.iter().map(topic_result).collect(),
        ..Default::default()
    });
    Ok(reply)
}

/// Rejects a request with too many items. Before a read, confirms with the controller quorum that
/// this node's metadata is current.
async fn check_request(call: &KafkaCall, request: &MirrorPairRequest<'_>) -> Result<(), ApiError> {
    let count_max = MirrorPairRequest::PARTS_MAX;
    if request.changes.len().max(request.topics.len()) > count_max {
        let message = format!("one request has at most {count_max} changes or topics");
        return Err(ApiError::new(ErrorCode::INVALID_REQUEST, message));
    }

    // A stale response would let the mirror process recreate a deleted topic.
    let reads_metadata = request.list_patterns || !request.topics.is_empty();
    if reads_metadata && !call.context.broker.confirm_metadata().await {
        return Err(Error::NotController { leader: None }.into());
    }

    Ok(())
}

/// Sends the authorized changes to the controller, and returns one outcome per requested change.
async fn submit_changes(
    call: &KafkaCall,
    request: &MirrorPairRequest<'_>,
) -> Vec<Result<(), ApiError>> {
    let parts =
        Vec::from_iter(request.changes.iter().map(|change| authorize_change(call, &change)));
    let allowed = collect_valid(&parts);
    let count = allowed.len();
    let admin_request = admin_requests::Mirror(allowed);

    merge_outcomes(
        parts,
        change_metadata(call, admin_request, admin_timeout(request.timeout_ms), count).await,
    )
}

/// Validates one change, checks the ACLs that its kind requires, and returns the request for the
/// controller.
fn authorize_change(
    call: &KafkaCall,
    requested: &PairChangeData<'_>,
) -> Result<MirrorRequest, ApiError> {
    let invalid = |message: &'static str| ApiError::new(ErrorCode::INVALID_REQUEST, message);
    let settings_count = requested.values.len() + requested.source_settings.len();
    if settings_count + requested.pattern.unmirrored.len() > CHANGE_ENTRIES_MAX {
        return Err(invalid("the change has too many settings or findings"));
    }
    let change = requested.to_change().ok_or_else(|| invalid("there is no such change"))?;

    let authorizer = call.authorizer();
    let cluster_operation = match &change {
        PairChange::FollowSettings(update) => {
            authorizer
                .requiring(RequiredAcls::on_topic(AlterConfigs))
                .authorize_topic(&update.topic)?;
            ClusterAction
        }
        PairChange::SetPattern(..) => ClusterAction,
        PairChange::RemovePattern(_) | PairChange::Exclude(..) | PairChange::Include(_) => Alter,
    };

    authorizer.requiring(RequiredAcls::on_cluster(cluster_operation)).authorize_cluster()?;
    Ok(MirrorRequest::Pair(change))
}

/// Returns each mirror pattern with its unmirrored topics, except for topics that the client may
/// not describe.
fn list_patterns(call: &KafkaCall) -> Vec<(PairPattern, Vec<UnmirroredTopic>)> {
    let authorizer = call.authorizer().requiring(RequiredAcls::on_topic(Describe));
    call.context.broker.image(|image| {
        let mut patterns = Vec::from_iter(image.pair_patterns().clone());
        for (_, unmirrored) in &mut patterns {
            unmirrored
                .retain(|entry| authorizer.is_visible(image, ResourceType::Topic, &entry.topic));
        }
        patterns
    })
}

/// Checks the ACLs, and returns a topic's exclusion and source settings. The topic need not exist.
fn describe_topic(call: &KafkaCall, name: &str) -> Result<TopicMirrorFacts, ApiError> {
    call.authorizer().authorize_topic(name)?;
    Ok(call.context.broker.image(|image| {
        let settings = image.topic_named(name).map(|topic| topic.source_settings().clone());
        (image.mirror_exclusions().get(name).copied(), settings.unwrap_or_default())
    }))
}

/// Builds the response entry for one change.
fn change_result(outcome: &Result<(), ApiError>) -> PairChangeResult<'_> {
    match outcome {
        Ok(()) => PairChangeResult::default(),
        Err(error) => {
            PairChangeResult { error_code: error.code, error_message: error.message.as_deref() }
        }
    }
}

/// Builds the response entry for one described topic.
fn topic_result(outcome: &Result<TopicMirrorFacts, ApiError>) -> PairTopicResult<'_> {
    match outcome {
        Ok((exclusion, settings)) => {
            let (exclusion, excluded_source) =
                exclusion.map(MirrorExclusion::to_parts).unwrap_or_default();
            PairTopicResult {
                error_code: ErrorCode::NONE,
                exclusion,
                excluded_source,
                source_settings: SourceSettingData::from_settings(settings),
            }
        }
        Err(error) => PairTopicResult { error_code: error.code, ..Default::default() },
    }
}
