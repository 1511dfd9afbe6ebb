//! MirrorOffsets: reads a group's offsets with their authors, or passes the mirror's conditional
//! writes to the coordinator.

use corelog_base::Offset;
use corelog_cluster::{LEVEL_OF_MIRROR_FACTS, ResourceType};
use corelog_coordinator::groups::{
    MirrorView, MirrorWrite, NoteChange, OffsetChange, Reply as Answer, Request,
};
use corelog_front::Reply;
use corelog_front::kafka::handlers::groups::ask;
use corelog_front::kafka::{Call, Malformed};
use corelog_front::operation::offsets::confirm_names;
use corelog_wire::kafka::{
    ErrorCode, MirrorOffsetsNote, MirrorOffsetsOffset, MirrorOffsetsRequest, MirrorOffsetsResponse,
};

pub(in super::super) async fn handle(call: &Call) -> Result<Reply, Malformed> {
    let request = MirrorOffsetsRequest::decode(call.version, call.body())?;
    let answer = coordinate(call, &request).await;
    let response = match &answer {
        Ok(Answer::MirrorView(view)) => visible_part(call, view),
        Ok(Answer::MirrorWritten { skipped_count }) => MirrorOffsetsResponse {
            skipped_count: u32::try_from(*skipped_count).unwrap_or(u32::MAX),
            ..Default::default()
        },
        Ok(_) => unreachable!("the mirror's requests have their own replies"),
        Err(code) => MirrorOffsetsResponse {
            error_code: *code,
            ..Default::default()
        },
    };
    Ok(call.reply(&response))
}

async fn coordinate(call: &Call, request: &MirrorOffsetsRequest<'_>) -> Result<Answer, ErrorCode> {
    call.rights().group(request.group_id)?;
    let asked = match request.commits.len() + request.notes.len() {
        0 => Request::MirrorRead(request.group_id.to_owned()),
        1..=MirrorOffsetsRequest::PARTS_MAX => Request::MirrorWrite(checked_write(call, request)?),
        _ => return Err(ErrorCode::INVALID_REQUEST),
    };
    let broker = &call.context.broker;
    if broker.image(|image| image.level()) < LEVEL_OF_MIRROR_FACTS {
        return Err(ErrorCode::UNSUPPORTED_VERSION);
    }
    confirm_names(broker).await?;
    ask(call, request.group_id, asked).await
}

fn checked_write(
    call: &Call,
    request: &MirrorOffsetsRequest<'_>,
) -> Result<MirrorWrite, ErrorCode> {
    let offset = |number: i64| (number >= 0).then_some(Offset(number));
    let mut write = MirrorWrite {
        group: request.group_id.to_owned(),
        offsets: Vec::new(),
        notes: Vec::new(),
    };
    for commit in request.commits.iter() {
        call.rights().topic_id(commit.topic_id)?;
        write.offsets.push(OffsetChange {
            topic: commit.topic_id,
            partition: commit.partition,
            revision: commit.revision,
            expected: offset(commit.expected),
            offset: offset(commit.offset),
            metadata: commit.metadata.to_owned(),
        });
    }
    for change in request.notes.iter() {
        call.rights().topic_id(change.topic_id)?;
        if change.note.len() > MirrorOffsetsRequest::NOTE_BYTES_MAX {
            return Err(ErrorCode::INVALID_REQUEST);
        }
        write.notes.push(NoteChange {
            topic: change.topic_id,
            partition: change.partition,
            expected: change.expected.to_vec(),
            note: change.note.to_vec(),
        });
    }
    Ok(write)
}

/// Leaves out the topics that the client may not read.
fn visible_part<'a>(call: &Call, view: &'a MirrorView) -> MirrorOffsetsResponse<'a> {
    let broker = &call.context.broker;
    let sees =
        |topic: &str| broker.image(|image| call.rights().sees(image, ResourceType::Topic, topic));
    let offsets = view.offsets.iter().filter(|found| sees(&found.topic));
    let offsets = offsets.map(|found| MirrorOffsetsOffset {
        topic: &found.topic,
        partition: found.partition,
        offset: found.offset.0,
        metadata: &found.metadata,
        author: found.author as i8,
    });
    let notes = view.notes.iter().filter(|(topic, ..)| sees(topic));
    let notes = notes.map(|(topic, partition, note)| MirrorOffsetsNote {
        topic,
        partition: *partition,
        note,
    });
    MirrorOffsetsResponse {
        offsets: offsets.collect(),
        notes: notes.collect(),
        ..Default::default()
    }
}
