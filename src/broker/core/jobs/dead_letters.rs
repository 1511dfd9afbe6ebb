//! One try to write the dead letters of a share group: read the originals from their partition's leader, and append to
//! the dead-letter topic at its leader. Either may be another node.
//!
//! A try that fails is repeated by the coordinator, without a limit. Only letters that the settings leave no place for
//! are dropped, as in Kafka, and the log names them.

use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use corelog_base::{Offset, PartitionIndex};
use corelog_cluster::{Image, Kind, TopicSpec};
use corelog_coordinator::Event;
use corelog_coordinator::shares::{DeadLetter, DeadLetters, Key};

use super::markers::report;
use crate::api::PartitionKey;
use crate::api::admin::{AdminReply, AdminRequest};
use crate::coordinators::{Destination, Originals, label};
use crate::core::controller;
use crate::core::core::Core;
use crate::core::forward::ask_leader;
use crate::core::permit::wait_for_permit;
use crate::remote::{Forwarded, PeerResponse};
use crate::step::job::DeadLettersJob;
use crate::{Error, Result};

const CREATE_WAIT_MAX: Duration = Duration::from_secs(10);
/// The log tells of a delay after so many failed tries. An election takes one or two.
const FAILURES_TOLD: u32 = 5;

/// What the metadata say about the letters of a partition.
enum Plan {
    Write {
        to: Destination,
        copies: bool,
    },
    Create(TopicSpec),
    /// The reason is None if the group has no dead-letter topic any more, or the source is deleted.
    Drop(Option<String>),
}

pub(super) async fn run(here: &Rc<Core>, job: DeadLettersJob) {
    let DeadLetters {
        key,
        letters,
        failures,
    } = job.letters;
    let mut left = letters.as_slice();
    if let Err(why) = write(here, &key, &mut left).await
        && failures == FAILURES_TOLD
    {
        let group = &key.group;
        let partition = name(here, &key);
        tracing::warn!(group, partition, "dead letters wait: {why}");
    }
    let count = letters.len() - left.len();
    let event = || Event::DeadLettersWritten {
        key: key.clone(),
        count,
    };
    report(here, job.group, job.instance, event).await;
}

/// Takes the letters that are done with from the front of `left`.
async fn write(here: &Rc<Core>, key: &Key, left: &mut &[DeadLetter]) -> Result<()> {
    let (to, copies) = match prepare(here, key).await? {
        Plan::Write { to, copies } => (to, copies),
        Plan::Create(_) => return Err(Error::UnknownPartition),
        Plan::Drop(why) => {
            if let Some(why) = why {
                tell_dropped(here, key, (left.len(), *left), &why);
            }
            *left = &[];
            return Ok(());
        }
    };
    while let Some(first) = left.first() {
        let originals = if copies {
            read(here, source(key), first.offset).await?
        } else {
            Originals::none_before(Offset(i64::MAX))
        };
        let packed = to.pack(left, &originals, here.log.stamp());
        drop(originals);
        let (done, rest) = left.split_at(packed.count);
        if let Some(batch) = packed.batch {
            match append(here, to.partition, batch).await {
                Err(why @ (Error::TooLarge | Error::InvalidBatch(_))) => {
                    tell_dropped(here, key, (done.len(), done), &why.to_string());
                }
                appended => appended?,
            }
        }
        if let Some((count, why)) = packed.refused {
            tell_dropped(
                here,
                key,
                (count, done),
                &format!("the topic can't take them: {why}"),
            );
        }
        *left = rest;
    }
    Ok(())
}

/// Creates the topic if that is permitted. The plan is `Create` only if this node doesn't have the new topic yet.
async fn prepare(here: &Rc<Core>, key: &Key) -> Result<Plan> {
    let look = || here.view(|view| plan(view.image, key));
    if let found @ Plan::Write { .. } = look() {
        return Ok(found);
    }
    // Dropping is for good, and the topic or a setting may have come a moment ago.
    wait_for_permit(here).await?;
    let topic = match look() {
        Plan::Create(topic) => topic,
        other => return Ok(other),
    };
    let request = AdminRequest::CreateTopics {
        topics: vec![topic],
        validate_only: false,
    };
    let AdminReply::Created(outcomes) = controller::admin(here, request, CREATE_WAIT_MAX).await?
    else {
        unreachable!("created topics answer their creation")
    };
    match outcomes.into_iter().find_map(Result::err) {
        None => Ok(look()),
        Some(Error::Cluster(error)) if error.kind == Kind::TopicExists => Ok(look()),
        Some(Error::Cluster(error)) if error.kind == Kind::InvalidTopic => {
            Ok(Plan::Drop(Some(error.message)))
        }
        Some(error) => Err(error),
    }
}

fn plan(image: &Image, key: &Key) -> Plan {
    let (Some(name), Some(source)) = (image.dead_letter_topic(&key.group), image.topic(key.topic))
    else {
        return Plan::Drop(None);
    };
    match (image.check_dead_letter_topic(name), image.topic_named(name)) {
        (Err(error), _) => Plan::Drop(Some(error.message)),
        (Ok(()), None) => Plan::Create(TopicSpec::for_dead_letters(name)),
        (Ok(()), Some(topic)) => Plan::Write {
            to: Destination::new(topic, key, &source.name),
            copies: image.copies_dead_letters(&key.group),
        },
    }
}

/// The source from `offset` on. A letter whose original will never be read again goes without it.
async fn read(here: &Rc<Core>, source: PartitionKey, offset: Offset) -> Result<Originals> {
    let read = match ask_leader(here, source, |group| Forwarded::Read(group, offset)).await? {
        PeerResponse::Records(read) => read,
        _ => Err(Error::TimedOut),
    };
    let next = Offset(offset.0 + 1);
    match read {
        Ok(batches) => {
            let last = corelog_record::batches(&batches).flatten().last();
            let end = last.map_or(next, |(header, _)| header.next_offset().max(next));
            Ok(Originals { batches, end })
        }
        Err(Error::OffsetOutOfRange { start, .. }) => Ok(Originals::none_before(start.max(next))),
        Err(Error::Storage(_) | Error::TooLarge) => Ok(Originals::none_before(next)),
        Err(error) => Err(error),
    }
}

async fn append(here: &Rc<Core>, to: PartitionKey, batch: BytesMut) -> Result<()> {
    let header = corelog_record::BatchHeader::parse(&batch).expect("it was built here");
    match ask_leader(here, to, |group| Forwarded::Append(group, header, batch)).await? {
        PeerResponse::Produced(mut outcomes) => {
            outcomes.pop().unwrap_or(Err(Error::TimedOut)).map(drop)
        }
        _ => Err(Error::TimedOut),
    }
}

fn source(key: &Key) -> PartitionKey {
    PartitionKey {
        topic: key.topic,
        partition: PartitionIndex(key.partition),
    }
}

fn name(here: &Core, key: &Key) -> String {
    here.view(|view| label(view.image, source(key)))
}

/// So many of these letters are dropped.
fn tell_dropped(here: &Core, key: &Key, (count, among): (usize, &[DeadLetter]), why: &str) {
    let offset = |letter: Option<&DeadLetter>| letter.map(|letter| letter.offset.0);
    tracing::error!(
        group = key.group,
        partition = name(here, key),
        count,
        first = offset(among.first()),
        last = offset(among.last()),
        "records are given up without their dead letters: {why}"
    );
}
