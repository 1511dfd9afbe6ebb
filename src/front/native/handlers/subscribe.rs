//! Subscribe: pushes batches as they are committed, while the client's credit lasts. Also handles
//! Credit and Unsubscribe, which have no response.
//!
//! A subscription runs in its connection's task, so the wakeup that finds new records also sends
//! them.

use std::rc::Rc;

use corelog_base::Offset;
use corelog_broker::{Error, FetchPart, Fetched, Isolation, Source};
use corelog_rt::Credit;
use corelog_wire::kafka::ErrorCode;
use corelog_wire::native::v1::{ArchivedFetchPart, CreditRequest, UnsubscribeRequest};
use corelog_wire::native::{FLAG_MORE, Header, v1, v2};
use futures_lite::future::or;

use super::super::call::{Call, Malformed, response, rights};
use super::super::context::Context;
use super::super::subscriptions::{Place, Subscriptions};
use super::fetch::{Payload, isolation, older, part};
use crate::connection::{Aside, Pushes, Response, Session};
use crate::operation::{Pacer, Read, Throttle};

/// The protocol version of a subscription's request and frames.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in super::super) enum Version/*>SubscribeVersion*/ {
    /// Always reads uncommitted records.
    V1,
    /// Adds the isolation level, the last stable offset and aborted transactions.
    V2,
}

/// The fields of a Subscribe request of any version.
struct Asked/*>DecodedSubscribe*/ {
    /// The initial flow-control credit: the record bytes that may be pushed before the client
    /// grants more.
    credit_bytes: u64,
    /// The most record bytes in one frame. A larger first batch is still sent.
    bytes_max: u64,
    isolation: Isolation,
    /// The partitions that are still subscribed.
    parts: Vec<Followed>,
}

/// One partition of a subscription, and its read position.
struct Followed/*>SubscribedPartition*/ {
    /// The partition's index in the Subscribe request, by which the frames refer to it.
    place/*>request_index*/: u32,
    /// The partition, and the next offset to read.
    part: FetchPart,
}

/// Registers a subscription, and returns the stream that pushes its batches. If a limit is reached,
/// pushes an error frame instead.
pub(in super::super) fn begin/*>handle_subscribe*/(
    call: &Call,
    version: Version,
    subscriptions: &Subscriptions,
    sender: Pushes,
) -> Result<Aside, Malformed> {
    let request = Asked::of(call, version)?;
    let id = call.header.correlation;
    let slot = match subscriptions.begin(id, request.parts.len(), request.credit_bytes) {
        Ok(Some(slot)) => slot,
        // The client could not distinguish the frames of two subscriptions with one id.
        Ok(None) => return Err(Malformed::REPEATED),
        Err(code) => {
            let frame = frame(
                &call.context,
                version,
                id,
                0,
                code,
                Vec::new(),
                Payload::default(),
            );
            sender.push(frame?);
            return Ok(Aside::Nothing);
        }
    };
    let throttle = Throttle::new(&call.context.broker, &call.context.ledger, &call.session);
    let stream = Subscription {
        pacer: Pacer::new(throttle),
        context: Rc::clone(&call.context),
        session: call.session.clone(),
        header: call.header,
        judged: None,
        pushes: sender,
        place: slot,
        version,
        asked: request,
        is_behind: true,
    };
    Ok(Aside::Stream(Box::pin(stream.run())))
}

/// Handles a Credit request, which lets a subscription push more bytes.
pub(in super::super) fn credit/*>handle_credit*/(
    call: &Call,
    subscriptions: &Subscriptions,
) -> Result<Aside, Malformed> {
    let view = call.view()?;
    let request = view.read::<CreditRequest>()?;
    let id = request.subscription.to_native();
    let bytes = request.bytes.to_native();
    subscriptions.add_credit(id, bytes);
    Ok(Aside::Nothing)
}

/// Handles an Unsubscribe request, which ends a subscription or a metadata watch.
pub(in super::super) fn end/*>handle_unsubscribe*/(
    call: &Call,
    subscriptions: &Subscriptions,
) -> Result<Aside, Malformed> {
    let view = call.view()?;
    let request = view.read::<UnsubscribeRequest>()?;
    subscriptions.end(request.subscription.to_native());
    Ok(Aside::Nothing)
}

impl Asked {
    /// Validates and decodes a Subscribe request of this version.
    fn of/*>decode*/(call: &Call, version: Version) -> Result<Asked, Malformed> {
        let view = call.view()?;
        Ok(match version {
            Version::V1 => {
                let request = view.read::<v1::SubscribeRequest>()?;
                Asked {
                    credit_bytes: request.credit_bytes.to_native(),
                    bytes_max: u64::from(request.bytes_max.to_native()),
                    isolation: Isolation::Uncommitted,
                    parts: followed(&request.parts),
                }
            }
            Version::V2 => {
                let request = view.read::<v2::SubscribeRequest>()?;
                Asked {
                    credit_bytes: request.credit_bytes.to_native(),
                    bytes_max: u64::from(request.bytes_max.to_native()),
                    isolation: isolation(request.isolation),
                    parts: followed(&request.parts),
                }
            }
        })
    }
}

/// Decodes the partitions of a Subscribe request, each with its index.
fn followed/*>decode_partitions*/(parts: &[ArchivedFetchPart]) -> Vec<Followed> {
    let indexed = (0u32..).zip(parts);
    indexed.map(|(request_index, archived)| Followed {
        place: request_index,
        part: part(archived),
    })
    .collect()
}

/// A running subscription, which reads its partitions and pushes their batches to the client.
struct Subscription/*>SubscriptionStream*/ {
    context: Rc<Context>,
    session: Session,
    /// The header of the Subscribe request.
    header: Header,
    /// The ACL revision at which the partitions were last authorized. `None` at first, and if ACLs
    /// are not enforced.
    judged/*>authorized_revision*/: Option<u64>,
    pushes/*>sender*/: Pushes,
    /// Delays the reads to keep them within the client's fetch quota.
    pacer: Pacer,
    place/*>slot*/: Place,
    version: Version,
    /// The request's settings, with each partition's offset advanced past the pushed batches.
    asked/*>request*/: Asked,
    /// Whether more records were available than the last frame carried.
    is_behind: bool,
}

/// The event that a subscription handles next.
enum Next/*>SubscriptionEvent*/ {
    /// A read has returned batches or errors: one outcome per partition, and the memory reserved
    /// for the records.
    Found/*>Fetched*/(Vec<Result<Fetched, Error>>, Option<Credit>),
    /// There is nothing to push, so an empty frame shows that the subscription is alive.
    Silence/*>Keepalive*/,
    /// The client has unsubscribed.
    Unwanted/*>Unsubscribed*/,
}

impl Subscription {
    /// Pushes batches until every partition has failed or the client unsubscribes, and then sends
    /// the final frame.
    async fn run(mut self) {
        while !self.asked.parts.is_empty() {
            // The new ACLs may have removed the last partition.
            if self.judge_again() {
                continue;
            }
            match or(self.unwanted(), or(self.next(), self.acls_changed())).await {
                // The ACLs changed during the read. Discard it, and read again what they now allow.
                Next::Found(..) if self.revision() != self.judged => {}
                Next::Found(outcomes, credit) => self.push(outcomes, credit),
                Next::Silence => self.send(FLAG_MORE, Vec::new(), Payload::default(), None),
                Next::Unwanted => break,
            }
        }
        // A frame without `FLAG_MORE` ends the stream.
        self.send(0, Vec::new(), Payload::default(), None);
    }

    /// Returns the current revision of the ACLs, or `None` if they are not enforced.
    fn revision/*>acl_revision*/(&self) -> Option<u64> {
        rights(&self.context, &self.session, &self.header).revision()
    }

    /// Removes the partitions that the client may not read, and pushes an error for each. Returns
    /// false without checking if the ACLs have not changed.
    fn judge_again/*>reauthorize*/(&mut self) -> bool {
        let authorizer = rights(&self.context, &self.session, &self.header);
        let revision = authorizer.revision();
        if std::mem::replace(&mut self.judged, revision) == revision {
            return false;
        }
        authorizer.session.grants(|grants| grants.begin_request());
        let mut ended = Vec::new();
        let mut payload = Payload::default();
        self.asked.parts.retain(|partition| {
            let Err(denied) = authorizer.topic_id(partition.part.key.topic) else {
                return true;
            };
            ended.push(v2::Sent {
                part: partition.place,
                fetched: payload.take(Err(denied.of_topic())),
            });
            false
        });
        if !ended.is_empty() {
            self.send(FLAG_MORE, ended, payload, None);
        }
        true
    }

    /// Waits until the ACLs change. The result is a keepalive, because the keepalive timer starts
    /// again afterwards.
    async fn acls_changed(&self) -> Next {
        rights(&self.context, &self.session, &self.header)
            .changed(self.judged)
            .await;
        Next::Silence
    }

    /// Waits until the client unsubscribes.
    async fn unwanted/*>unsubscribed*/(&self) -> Next {
        self.place.control.ended().await;
        Next::Unwanted
    }

    /// Waits for send capacity, credit and quota, and then for the next batches. Returns a
    /// keepalive if none can be pushed in time.
    async fn next/*>read_next*/(&self) -> Next {
        self.pushes.room().await;
        let rt = self.context.broker.runtime();
        let may_send = async {
            self.place.control.has_credit().await;
            Some(self.pacer.ready().await.min(self.asked.bytes_max))
        };
        let keepalive_due = async {
            rt.sleep(self.context.silence_max).await;
            None
        };
        let Some(bytes_max) = or(may_send, keepalive_due).await else {
            return Next::Silence;
        };
        let read = Read {
            source: Source::Leader,
            isolation: self.asked.isolation,
            parts: self.asked.parts.iter().map(|partition| Ok(partition.part)).collect(),
            wait_max: self.context.silence_max,
            bytes_min: 1,
            // A read of 0 bytes would not wait. The first batch is returned whatever its size.
            bytes_max: bytes_max.min(self.place.control.credit()).max(1),
        };
        let memory = self.context.memory(&self.session);
        let (mut outcomes, credit) = if self.is_behind {
            read.run(&memory, self.context.silence_max).await
        } else {
            read.follow(&memory, self.context.silence_max).await
        };
        // The client subscribes as soon as a leader is elected, shortly before that leader can
        // serve reads.
        let limit = || self.context.silence_max;
        read.outlast_elections(&self.context.broker, &mut outcomes, limit)
            .await;
        let has_update = |outcome: &Result<Fetched, Error>| match outcome {
            Ok(fetched) => !fetched.batches.is_empty(),
            Err(_) => true,
        };
        if outcomes.iter().any(has_update) {
            Next::Found(outcomes, credit)
        } else {
            Next::Silence
        }
    }

    /// Pushes the fetched batches and errors as one frame, and charges the credit and the quota.
    /// Advances each partition's offset, and removes the partitions that have failed.
    fn push/*>push_batches*/(&mut self, outcomes: Vec<Result<Fetched, Error>>, credit: Option<Credit>) {
        let mut payload = Payload::default();
        let mut sent = Vec::new();
        self.is_behind = false;
        let parts = std::mem::take(&mut self.asked.parts);
        let parts = parts.into_iter().zip(outcomes);
        let parts = parts.filter_map(|(mut partition, outcome)| {
            let (next_offset, outcome) = end_of(outcome);
            let has_failed = outcome.is_err();
            if let Ok(fetched) = &outcome {
                let limit = match self.asked.isolation {
                    Isolation::Uncommitted => fetched.high_watermark,
                    Isolation::Committed => fetched.last_stable,
                };
                partition.part.offset = next_offset.unwrap_or(partition.part.offset);
                self.is_behind |= partition.part.offset < limit;
            }
            if next_offset.is_some() || has_failed {
                sent.push(v2::Sent {
                    part: partition.place,
                    fetched: payload.take(outcome),
                });
            }
            (!has_failed).then_some(partition)
        });
        self.asked.parts = parts.collect();
        // Rotate the partitions. Otherwise one that is far behind would fill every frame.
        if self.asked.parts.len() > 1 {
            self.asked.parts.rotate_left(1);
        }
        self.place.control.spend(u64::from(payload.bytes));
        self.pacer.charge(u64::from(payload.bytes));
        self.send(FLAG_MORE, sent, payload, credit);
    }

    /// Encodes and queues one frame, which holds `credit` until it is sent. Closes the connection
    /// if encoding fails.
    fn send/*>send_frame*/(&self, flags: u8, parts: Vec<v2::Sent>, payload: Payload, credit: Option<Credit>) {
        match frame(
            &self.context,
            self.version,
            self.place.id,
            flags,
            ErrorCode::NONE,
            parts,
            payload,
        ) {
            Ok(mut response) => {
                if let Some(mut credit) = credit {
                    credit.shrink_to(response.bytes());
                    response.credit = Some(credit);
                }
                self.pushes.push(response);
            }
            Err(error) => {
                tracing::error!(%error, "a frame of a subscription cannot be encoded");
                self.pushes.close();
            }
        }
    }
}

/// Returns the offset after the fetched batches, if there are any, along with the outcome.
/// Unparsable batches become an error, because they would otherwise be sent again forever.
fn end_of/*>with_next_offset*/(outcome: Result<Fetched, Error>) -> (Option<Offset>, Result<Fetched, Error>) {
    match outcome {
        Ok(fetched) => match fetched.end() {
            None if !fetched.batches.is_empty() => {
                let reason = "a stored batch cannot be read".to_owned();
                (None, Err(Error::Storage(reason)))
            }
            end => (end, Ok(fetched)),
        },
        Err(error) => (None, Err(error)),
    }
}

/// Encodes one frame of subscription `id`, and counts its error code in the metrics.
fn frame/*>encode_frame*/(
    context: &Context,
    version: Version,
    id: u64,
    flags: u8,
    code: ErrorCode,
    parts: Vec<v2::Sent>,
    payload: Payload,
) -> Result<Response, corelog_wire::Error> {
    let error = code.0;
    match version {
        Version::V1 => {
            let parts = parts.into_iter().map(|sent| v1::Sent {
                part: sent.part,
                fetched: older(sent.fetched),
            });
            let message = v1::SubscribeResponse {
                error,
                parts: parts.collect(),
            };
            context.count_outcome(&message);
            response(id, flags, &message, payload.batches)
        }
        Version::V2 => {
            let message = v2::SubscribeResponse { error, parts };
            context.count_outcome(&message);
            response(id, flags, &message, payload.batches)
        }
    }
}
