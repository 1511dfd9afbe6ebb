//! MirrorPair: changes and describes the patterns, exclusions and source settings of mirrors.

use corelog_base::{Exclusion, PairChange, PairPattern, SourceSettings, UnmirroredTopic};
use corelog_broker::{AdminRequest, Error};
use corelog_cluster::AclOperation::{Alter, AlterConfigs, ClusterAction, Describe};
use corelog_cluster::{
    LEVEL_OF_MIRROR_FACTS, MirrorRequest, PAIR_PATTERNS_BYTES_MAX, ResourceType,
};
use corelog_front::kafka::handlers::admin::{admin, done, limit};
use corelog_front::kafka::handlers::parts::{good, merge};
use corelog_front::kafka::{Call, Fault, Malformed};
use corelog_front::{Needs, Reply};
use corelog_wire::kafka::{
    ErrorCode, MirrorPairRequest, MirrorPairResponse, PairChangeData, PairChangeResult,
    PairPatternData, PairTopicResult, SourceSettingData,
};

/// The memory for one described topic with its source's settings.
const TOPIC_BYTES: usize = 4 << 10;
/// The most findings or settings of one change.
const ENTRIES_MAX: usize = 64;

type TopicFacts = (Option<Exclusion>, SourceSettings);

pub(in super::super) async fn handle(call: &Call) -> Result<Reply, Malformed> {
    let request = MirrorPairRequest::decode(call.version, call.body())?;
    if let Err(fault) = check(call, &request).await {
        return Ok(call.reply(&MirrorPairResponse {
            error_code: fault.code,
            error_message: fault.message.as_deref(),
            ..Default::default()
        }));
    }
    let work_bytes = 8 * call.body().len()
        + (request.changes.len() + request.topics.len()) * TOPIC_BYTES
        + usize::from(request.list_patterns) * 2 * PAIR_PATTERNS_BYTES_MAX;
    let credit = call.session.pools().take_work(work_bytes as u64).await;
    let changed = change_all(call, &request).await;
    let patterns = request.list_patterns.then(|| list_patterns(call));
    let topics = Vec::from_iter(request.topics.iter().map(|name| describe(call, name)));
    let reply = call.reply(&MirrorPairResponse {
        stores_facts: call.context.broker.image(|image| image.level()) >= LEVEL_OF_MIRROR_FACTS,
        changes: changed.iter().map(change_result).collect(),
        patterns: (patterns.iter().flatten())
            .map(|(pattern, unmirrored)| PairPatternData::of(pattern, unmirrored))
            .collect(),
        topics: topics.iter().map(topic_result).collect(),
        ..Default::default()
    });
    Ok(reply.holding(credit))
}

async fn check(call: &Call, request: &MirrorPairRequest<'_>) -> Result<(), Fault> {
    let count_max = MirrorPairRequest::PARTS_MAX;
    if request.changes.len().max(request.topics.len()) > count_max {
        let why = format!("one request has at most {count_max} changes or topics");
        return Err(Fault::new(ErrorCode::INVALID_REQUEST, why));
    }
    // An old answer would let the mirror process bring a deleted topic back.
    let reads = request.list_patterns || !request.topics.is_empty();
    if reads && !call.context.broker.confirm_metadata().await {
        return Err(Error::NotController { leader: None }.into());
    }
    Ok(())
}

async fn change_all(call: &Call, request: &MirrorPairRequest<'_>) -> Vec<Result<(), Fault>> {
    let parts = Vec::from_iter(request.changes.iter().map(|asked| authorize(call, &asked)));
    let allowed = good(&parts);
    let count = allowed.len();
    let asked = AdminRequest::Mirror(allowed);
    merge(
        parts,
        admin(call, asked, limit(request.timeout_ms), count, done).await,
    )
}

fn authorize(call: &Call, asked: &PairChangeData<'_>) -> Result<MirrorRequest, Fault> {
    let invalid = |why: &'static str| Fault::new(ErrorCode::INVALID_REQUEST, why);
    let settings_count = asked.values.len() + asked.source_settings.len();
    if settings_count + asked.pattern.unmirrored.len() > ENTRIES_MAX {
        return Err(invalid("the change has too many settings or findings"));
    }
    let change = asked
        .to_change()
        .ok_or_else(|| invalid("there is no such change"))?;
    let rights = call.rights();
    let on_cluster = match &change {
        PairChange::FollowSettings(update) => {
            rights
                .needing(Needs::on_topic(AlterConfigs))
                .topic(&update.topic)?;
            ClusterAction
        }
        PairChange::SetPattern(..) => ClusterAction,
        PairChange::RemovePattern(_) | PairChange::Exclude(..) | PairChange::Include(_) => Alter,
    };
    rights.needing(Needs::on_cluster(on_cluster)).cluster()?;
    Ok(MirrorRequest::Pair(change))
}

fn list_patterns(call: &Call) -> Vec<(PairPattern, Vec<UnmirroredTopic>)> {
    let rights = call.rights().needing(Needs::on_topic(Describe));
    call.context.broker.image(|image| {
        let mut patterns = Vec::from_iter(image.pair_patterns().clone());
        for (_, unmirrored) in &mut patterns {
            unmirrored.retain(|one| rights.sees(image, ResourceType::Topic, &one.topic));
        }
        patterns
    })
}

fn describe(call: &Call, name: &str) -> Result<TopicFacts, Fault> {
    call.rights().topic(name)?;
    Ok(call.context.broker.image(|image| {
        let settings = image
            .topic_named(name)
            .map(|topic| topic.source_settings().clone());
        (
            image.mirror_exclusions().get(name).copied(),
            settings.unwrap_or_default(),
        )
    }))
}

fn change_result(outcome: &Result<(), Fault>) -> PairChangeResult<'_> {
    match outcome {
        Ok(()) => PairChangeResult::default(),
        Err(fault) => PairChangeResult {
            error_code: fault.code,
            error_message: fault.message.as_deref(),
        },
    }
}

fn topic_result(outcome: &Result<TopicFacts, Fault>) -> PairTopicResult<'_> {
    match outcome {
        Ok((exclusion, settings)) => {
            let (exclusion, excluded_source) =
                exclusion.map(Exclusion::to_parts).unwrap_or_default();
            PairTopicResult {
                error_code: ErrorCode::NONE,
                exclusion,
                excluded_source,
                source_settings: SourceSettingData::of_all(settings),
            }
        }
        Err(fault) => PairTopicResult {
            error_code: fault.code,
            ..Default::default()
        },
    }
}
