//! MirrorOffsets: reads a group's offsets with their authors, or passes the mirror's conditional
//! writes to the coordinator.

use corelog_base::{Offset, TypedRequest};
use corelog_cluster::ResourceType;
use corelog_coordinator::group_requests;
use corelog_coordinator::groups::{
    GroupRequest, MirrorGroupView, MirrorWrite, NoteChange, OffsetChange,
};
use corelog_front::Reply;
use corelog_front::kafka::handlers::groups::send_group_request;
use corelog_front::kafka::{KafkaCall, MalformedRequest};
use corelog_front::operation::offsets::confirm_topic_names;
use corelog_wire::kafka::{
    ErrorCode, MirrorOffsetsNote, MirrorOffsetsOffset, MirrorOffsetsRequest, MirrorOffsetsResponse,
};

/// Handles MirrorOffsets: writes the request's commits and notes, or reads the group's if the
/// request has none.
pub(in super::super) async fn handle(call: &KafkaCall) -> Result<Reply, MalformedRequest> {
    let request = MirrorOffsetsRequest::decode(call.version, call.body())?;

    let reply = read_or_write(call, &request).await;
    Ok(reply.unwrap_or_else(|error_code| {
        call.reply(&MirrorOffsetsResponse { error_code, ..Default::default() })
    }))
}

/// Authorizes and validates a MirrorOffsets request, and executes it as a read or a write.
async fn read_or_write(
    call: &KafkaCall,
    request: &MirrorOffsetsRequest<'_>,
) -> Result<Reply, ErrorCode> {
    let group = request.group_id;
    call.authorizer().authorize_group(group)?;

    match request.commits.len() + request.notes.len() {
        0 => {
            let read = group_requests::MirrorRead(group.to_owned());
            let view = send_to_coordinator(call, group, read).await?;
            Ok(call.reply(&visible_offsets_response(call, &view)))
        }
        1..=MirrorOffsetsRequest::PARTS_MAX => {
            let write = group_requests::MirrorWrite(parse_write(call, request)?);
            let skipped_count = send_to_coordinator(call, group, write).await?;
            Ok(call.reply(&MirrorOffsetsResponse {
                skipped_count: u32::try_from(skipped_count).unwrap_or(u32::MAX),
                ..Default::default()
            }))
        }
        _ => Err(ErrorCode::INVALID_REQUEST),
    }
}

/// Sends a request of the mirror to the group's coordinator, once the topic names are confirmed.
async fn send_to_coordinator<R: TypedRequest<GroupRequest>>(
    call: &KafkaCall,
    group: &str,
    request: R,
) -> Result<R::Reply, ErrorCode> {
    confirm_topic_names(&call.context.broker).await?;
    send_group_request(call, group, request).await
}

/// Converts the request's commits and notes for the coordinator. Fails as a whole if a topic is
/// denied or a note is too long.
fn parse_write(
    call: &KafkaCall,
    request: &MirrorOffsetsRequest<'_>,
) -> Result<MirrorWrite, ErrorCode> {
    let offset = |number: i64| (number >= 0).then_some(Offset(number));
    let mut write =
        MirrorWrite { group: request.group_id.to_owned(), offsets: Vec::new(), notes: Vec::new() };

    for commit in request.commits.iter() {
        call.authorizer().authorize_topic_id(commit.topic_id)?;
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
        call.authorizer().authorize_topic_id(change.topic_id)?;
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

/// Builds the response to a read, without the offsets and notes of topics that the client may not
/// read.
fn visible_offsets_response<'a>(
    call: &KafkaCall,
    view: &'a MirrorGroupView,
) -> MirrorOffsetsResponse<'a> {
    let broker = &call.context.broker;
    let may_read = |topic: &str| {
        broker.image(|image| call.authorizer().is_visible(image, ResourceType::Topic, topic))
    };

    let offsets =
        view.offsets.iter().filter(|committed| may_read(&committed.topic)).map(|committed| {
            MirrorOffsetsOffset {
                topic: &committed.topic,
                partition: committed.partition,
                offset: committed.offset.0,
                metadata: &committed.metadata,
                author: committed.author as i8,
            }
        });

    let notes =
        view.notes.iter().filter(|(topic, ..)| may_read(topic)).map(|(topic, partition, note)| {
            MirrorOffsetsNote { topic, partition: *partition, note }
        });

    MirrorOffsetsResponse {
        offsets: offsets.collect(),
        notes: notes.collect(),
        ..Default::default()
    }
}
