//! AlterMirror: creates mirrored topics, changes their roles, lists them, and describes their partitions.

use corelog_base::{MirrorStanding, MirrorTarget, TopicId};
use corelog_broker::{AdminRequest, Error};
use corelog_cluster::AclOperation::{Alter, ClusterAction};
use corelog_cluster::{MirrorRequest, ResourceType};
use corelog_front::Needs;
use corelog_front::Reply;
use corelog_front::kafka::handlers::admin::{admin, done, limit};
use corelog_front::kafka::handlers::parts::{good, key_of, merge};
use corelog_front::kafka::{Call, Fault, Malformed};
use corelog_wire::kafka::{
    AlterMirrorRequest, AlterMirrorResponse, ErrorCode, ListedMirror, MirrorChange,
    MirrorChangeResult, MirrorCreation, MirrorCreationResult, MirrorPartitionResult,
    MirrorTargetData,
};

use super::create_topics::spec;
use super::mutations;

/// A page of the list ends with the topic that reaches this size.
const PAGE_BYTES: usize = 1 << 20;
/// Of a listed topic, beside its name and its note.
const TOPIC_BYTES: usize = 128;
/// Of a described partition with its report, beside its detail.
const PARTITION_BYTES: usize = 2 << 10;

#[derive(Default)]
struct Page {
    /// Name, id, number of partitions, and target.
    topics: Vec<(String, TopicId, u32, MirrorTarget)>,
    next: Option<String>,
}

pub(in super::super) async fn handle(call: &Call) -> Result<Reply, Malformed> {
    let request = AlterMirrorRequest::decode(call.version, call.body())?;
    if let Err(fault) = check(call, &request).await {
        return Ok(call.reply(&AlterMirrorResponse {
            error_code: fault.code,
            error_message: fault.message.as_deref(),
            ..Default::default()
        }));
    }
    let credit = call
        .session
        .pools()
        .take_work(work_bytes(call, &request))
        .await;
    let creations = request.creations.iter().map(|new| creation(call, &new));
    let created = alter(call, creations.collect(), request.timeout_ms).await;
    let changes = request.changes.iter().map(|asked| change(call, &asked));
    let changed = alter(call, changes.collect(), request.timeout_ms).await;
    let changed: Vec<_> = (changed.into_iter().zip(request.changes.iter()))
        .map(|(outcome, asked)| outcome.and_then(|()| target_after(call, &asked)))
        .collect();
    let page = request
        .list_from
        .map(|from| list(call, from))
        .unwrap_or_default();
    let topics = page
        .topics
        .iter()
        .map(|(name, id, partitions, target)| ListedMirror {
            name,
            topic_id: *id,
            partitions: *partitions,
            target: MirrorTargetData::of(target),
        });
    let standings = describe(call, &request).await;
    let reply = call.reply(&AlterMirrorResponse {
        creations: created.iter().map(creation_result).collect(),
        changes: changed.iter().map(change_result).collect(),
        topics: topics.collect(),
        list_next: page.next.as_deref(),
        partitions: standings.iter().map(partition_result).collect(),
        ..Default::default()
    });
    Ok(reply.holding(credit))
}

async fn check(call: &Call, request: &AlterMirrorRequest<'_>) -> Result<(), Fault> {
    let count = request.creations.len().max(request.changes.len());
    let count_max = AlterMirrorRequest::PARTS_MAX;
    if count.max(request.partitions.len()) > count_max {
        let why = format!("one request names at most {count_max} topics or partitions");
        return Err(Fault::new(ErrorCode::INVALID_REQUEST, why));
    }
    // Commands lift fences by this list, so a node that is cut off must not give an old one.
    if request.list_from.is_some() && !call.context.broker.confirm_metadata().await {
        return Err(Error::NotController { leader: None }.into());
    }
    Ok(())
}

fn work_bytes(call: &Call, request: &AlterMirrorRequest<'_>) -> u64 {
    let details = request.partitions.iter().filter(|p| p.partition == 0);
    let bytes = 8 * call.body().len()
        + request.list_from.map_or(0, |_| 2 * PAGE_BYTES)
        + request.partitions.len() * PARTITION_BYTES
        + details.count() * MirrorStanding::DETAIL_BYTES_MAX;
    bytes as u64
}

fn creation(call: &Call, new: &MirrorCreation<'_>) -> Result<MirrorRequest, Fault> {
    let rights = call.rights();
    rights.needing(Needs::on_cluster(ClusterAction)).cluster()?;
    rights.needing(Needs::CREATE).topic(new.topic.name)?;
    Ok(MirrorRequest::Create(
        spec(&new.topic),
        wanted(&new.target)?,
    ))
}

fn change(call: &Call, asked: &MirrorChange<'_>) -> Result<MirrorRequest, Fault> {
    call.rights().needing(Needs::on_cluster(Alter)).cluster()?;
    Ok(MirrorRequest::Set(asked.topic_id, wanted(&asked.target)?))
}

fn wanted(target: &MirrorTargetData<'_>) -> Result<MirrorTarget, Fault> {
    let unknown = || Fault::new(ErrorCode::INVALID_REQUEST, "there is no such role");
    target.to_target().ok_or_else(unknown)
}

async fn alter(
    call: &Call,
    mut parts: Vec<Result<MirrorRequest, Fault>>,
    timeout_ms: i32,
) -> Vec<Result<(), Fault>> {
    let mutations = mutations::admit(call, &mut parts, false);
    let asked = good(&parts);
    let count = asked.len();
    let asked = AdminRequest::Mirror(asked);
    let outcomes = merge(
        parts,
        admin(call, asked, limit(timeout_ms), count, done).await,
    );
    mutations.charge(&outcomes);
    outcomes
}

/// The target that a committed change has made. This node may not have it yet, or may have a later one. The client
/// then repeats the change, and the controller says whether it still stands.
fn target_after(call: &Call, asked: &MirrorChange<'_>) -> Result<MirrorTarget, Fault> {
    let broker = &call.context.broker;
    let target = broker.image(|image| image.topic(asked.topic_id)?.mirror().cloned());
    let made = target.filter(|has| has.revision == asked.target.revision.saturating_add(1));
    Ok(made.ok_or(Error::TimedOut)?)
}

fn list(call: &Call, from: &str) -> Page {
    let rights = call.rights();
    let mut page = Page::default();
    let mut bytes = 0;
    call.context.broker.image(|image| {
        let topics = image
            .topics()
            .skip_while(|topic| topic.name.as_str() < from);
        let mirrors = topics.filter_map(|topic| Some((topic, topic.mirror()?)));
        let seen =
            mirrors.filter(|(topic, _)| rights.sees(image, ResourceType::Topic, &topic.name));
        for (topic, target) in seen {
            let name = topic.name.clone();
            if bytes >= PAGE_BYTES {
                page.next = Some(name);
                break;
            }
            bytes += TOPIC_BYTES + name.len() + target.note.len();
            page.topics
                .push((name, topic.id, topic.partition_count(), target.clone()));
        }
    });
    page
}

async fn describe(
    call: &Call,
    request: &AlterMirrorRequest<'_>,
) -> Vec<Result<MirrorStanding, Fault>> {
    let keys = request.partitions.iter();
    let keys = keys.map(|asked| key_of(call, asked.topic, asked.partition).map_err(Fault::from));
    let keys: Vec<_> = keys.collect();
    let standings = call.context.broker.mirror_standings(good(&keys)).await;
    merge(keys, standings)
}

fn creation_result(outcome: &Result<(), Fault>) -> MirrorCreationResult<'_> {
    match outcome {
        Ok(()) => MirrorCreationResult::default(),
        Err(fault) => MirrorCreationResult {
            error_code: fault.code,
            error_message: fault.message.as_deref(),
        },
    }
}

fn change_result(outcome: &Result<MirrorTarget, Fault>) -> MirrorChangeResult<'_> {
    match outcome {
        Ok(target) => MirrorChangeResult {
            revision: target.revision,
            generation: target.generation,
            ..Default::default()
        },
        Err(fault) => MirrorChangeResult {
            error_code: fault.code,
            error_message: fault.message.as_deref(),
            ..Default::default()
        },
    }
}

fn partition_result(outcome: &Result<MirrorStanding, Fault>) -> MirrorPartitionResult<'_> {
    match outcome {
        Ok(standing) => MirrorPartitionResult::of(standing),
        Err(fault) => MirrorPartitionResult {
            error_code: fault.code,
            error_message: fault.message.as_deref(),
            ..Default::default()
        },
    }
}
