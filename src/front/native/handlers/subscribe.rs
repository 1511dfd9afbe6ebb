//! Subscribe: batches are pushed as they are committed, for as long as there is credit. Credit and
//! Unsubscribe, which have no answer.
//!
//! A subscription is driven by its connection's own task: what wakes it sends, without a hop.

use std::rc::Rc;

use corelog_base::Offset;
use corelog_broker::{Error, FetchPart, Fetched, Isolation, Source};
use corelog_rt::Credit;
use corelog_wire::kafka::ErrorCode;
use corelog_wire::native::Outbound;
use corelog_wire::native::v1::{ArchivedFetchPart, CreditRequest, UnsubscribeRequest};
use corelog_wire::native::{FLAG_MORE, Header, v1, v2};
use futures_lite::future::or;

use super::super::call::{Call, Malformed, response, rights};
use super::super::context::Context;
use super::super::subscriptions::{Place, Subscriptions};
use super::fetch::{Payload, isolation, older, part};
use crate::connection::{Aside, Pushes, Response, Session};
use crate::operation::{Pacer, Read, Throttle};

/// Which version the frames have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in super::super) enum Version {
    V1,
    V2,
}

/// What a Subscribe of any version asks for.
struct Asked {
    credit_bytes: u64,
    bytes_max: u64,
    isolation: Isolation,
    parts: Vec<Followed>,
}

/// A partition that is followed.
struct Followed {
    /// Its place in the request.
    place: u32,
    part: FetchPart,
}

pub(in super::super) fn begin(
    call: &Call,
    version: Version,
    subscriptions: &Subscriptions,
    pushes: Pushes,
) -> Result<Aside, Malformed> {
    let asked = Asked::of(call, version)?;
    let id = call.header.correlation;
    let place = match subscriptions.begin(id, asked.parts.len(), asked.credit_bytes) {
        Ok(Some(place)) => place,
        // The client would not know which of the two a frame is of.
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
            pushes.push(frame?);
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
        pushes,
        place,
        version,
        asked,
        is_behind: true,
    };
    Ok(Aside::Stream(Box::pin(stream.run())))
}

pub(in super::super) fn credit(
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

pub(in super::super) fn end(
    call: &Call,
    subscriptions: &Subscriptions,
) -> Result<Aside, Malformed> {
    let view = call.view()?;
    let request = view.read::<UnsubscribeRequest>()?;
    subscriptions.end(request.subscription.to_native());
    Ok(Aside::Nothing)
}

impl Asked {
    fn of(call: &Call, version: Version) -> Result<Asked, Malformed> {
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

fn followed(parts: &[ArchivedFetchPart]) -> Vec<Followed> {
    let each = (0u32..).zip(parts);
    each.map(|(place, asked)| Followed {
        place,
        part: part(asked),
    })
    .collect()
}

struct Subscription {
    context: Rc<Context>,
    session: Session,
    /// Of the Subscribe.
    header: Header,
    /// The revision of the ACLs that allows the parts. None at first, and if ACLs are not enforced.
    judged: Option<u64>,
    pushes: Pushes,
    pacer: Pacer,
    place: Place,
    version: Version,
    asked: Asked,
    /// There was more than the last frame took.
    is_behind: bool,
}

/// What a subscription does next.
enum Next {
    Found(Vec<Result<Fetched, Error>>, Option<Credit>),
    Silence,
    Unwanted,
}

impl Subscription {
    /// Pushes until every part has ended, or the client wants no more.
    async fn run(mut self) {
        while !self.asked.parts.is_empty() {
            if self.judge_again() {
                continue;
            }
            match or(self.unwanted(), or(self.next(), self.acls_changed())).await {
                // It is read again, as far as the new ACLs allow.
                Next::Found(..) if self.revision() != self.judged => {}
                Next::Found(found, credit) => self.push(found, credit),
                Next::Silence => self.send(FLAG_MORE, Vec::new(), Payload::default(), None),
                Next::Unwanted => break,
            }
        }
        self.send(0, Vec::new(), Payload::default(), None);
    }

    fn revision(&self) -> Option<u64> {
        rights(&self.context, &self.session, &self.header).revision()
    }

    /// Ends the parts that the client may not read. False if the ACLs are as they were the last time.
    fn judge_again(&mut self) -> bool {
        let rights = rights(&self.context, &self.session, &self.header);
        let revision = rights.revision();
        if std::mem::replace(&mut self.judged, revision) == revision {
            return false;
        }
        rights.session.grants(|grants| grants.begin_request());
        let mut ended = Vec::new();
        let mut payload = Payload::default();
        self.asked.parts.retain(|followed| {
            let Err(denied) = rights.topic_id(followed.part.key.topic) else {
                return true;
            };
            ended.push(v2::Sent {
                part: followed.place,
                fetched: payload.take(Err(denied.of_topic())),
            });
            false
        });
        if !ended.is_empty() {
            self.send(FLAG_MORE, ended, payload, None);
        }
        true
    }

    /// The wait starts again afterwards, so the client hears that the subscription lives.
    async fn acls_changed(&self) -> Next {
        rights(&self.context, &self.session, &self.header)
            .changed(self.judged)
            .await;
        Next::Silence
    }

    async fn unwanted(&self) -> Next {
        self.place.control.ended().await;
        Next::Unwanted
    }

    async fn next(&self) -> Next {
        self.pushes.room().await;
        let rt = self.context.broker.runtime();
        let may_send = async {
            self.place.control.has_credit().await;
            Some(self.pacer.ready().await.min(self.asked.bytes_max))
        };
        let silent = async {
            rt.sleep(self.context.silence_max).await;
            None
        };
        let Some(bytes_max) = or(may_send, silent).await else {
            return Next::Silence;
        };
        let read = Read {
            source: Source::Leader,
            isolation: self.asked.isolation,
            parts: self.asked.parts.iter().map(|f| Ok(f.part)).collect(),
            wait_max: self.context.silence_max,
            bytes_min: 1,
            // Nothing at all would not be waited for; the first batch comes whatever its size.
            bytes_max: bytes_max.min(self.place.control.credit()).max(1),
        };
        let memory = self.context.memory(&self.session);
        let (mut found, credit) = if self.is_behind {
            read.run(&memory, self.context.silence_max).await
        } else {
            read.follow(&memory, self.context.silence_max).await
        };
        // The client comes as soon as a leader is elected, which is a moment before that one can be read.
        let limit = || self.context.silence_max;
        read.outlast_elections(&self.context.broker, &mut found, limit)
            .await;
        let is_news = |outcome: &Result<Fetched, Error>| match outcome {
            Ok(fetched) => !fetched.batches.is_empty(),
            Err(_) => true,
        };
        if found.iter().any(is_news) {
            Next::Found(found, credit)
        } else {
            Next::Silence
        }
    }

    /// Sends what was found, and goes on behind it.
    fn push(&mut self, found: Vec<Result<Fetched, Error>>, credit: Option<Credit>) {
        let mut payload = Payload::default();
        let mut sent = Vec::new();
        self.is_behind = false;
        let parts = std::mem::take(&mut self.asked.parts);
        let parts = parts.into_iter().zip(found);
        let parts = parts.filter_map(|(mut followed, outcome)| {
            let (end, outcome) = end_of(outcome);
            let has_failed = outcome.is_err();
            if let Ok(fetched) = &outcome {
                let limit = match self.asked.isolation {
                    Isolation::Uncommitted => fetched.high_watermark,
                    Isolation::Committed => fetched.last_stable,
                };
                followed.part.offset = end.unwrap_or(followed.part.offset);
                self.is_behind |= followed.part.offset < limit;
            }
            if end.is_some() || has_failed {
                sent.push(v2::Sent {
                    part: followed.place,
                    fetched: payload.take(outcome),
                });
            }
            (!has_failed).then_some(followed)
        });
        self.asked.parts = parts.collect();
        // Others come first the next time: one that is far behind would take every frame.
        if self.asked.parts.len() > 1 {
            self.asked.parts.rotate_left(1);
        }
        self.place.control.spend(u64::from(payload.bytes));
        self.pacer.charge(u64::from(payload.bytes));
        self.send(FLAG_MORE, sent, payload, credit);
    }

    fn send(&self, flags: u8, parts: Vec<v2::Sent>, payload: Payload, credit: Option<Credit>) {
        let none = ErrorCode::NONE;
        match frame(
            &self.context,
            self.version,
            self.place.id,
            flags,
            none,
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

/// Where to go on. Batches that cannot be read would be sent for ever.
fn end_of(outcome: Result<Fetched, Error>) -> (Option<Offset>, Result<Fetched, Error>) {
    match outcome {
        Ok(fetched) => match fetched.end() {
            None if !fetched.batches.is_empty() => {
                let why = "a stored batch cannot be read".to_owned();
                (None, Err(Error::Storage(why)))
            }
            end => (end, Ok(fetched)),
        },
        Err(error) => (None, Err(error)),
    }
}

fn frame(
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
            context.count_outcome(message.outcome());
            response(id, flags, &message, payload.batches)
        }
        Version::V2 => {
            let message = v2::SubscribeResponse { error, parts };
            context.count_outcome(message.outcome());
            response(id, flags, &message, payload.batches)
        }
    }
}
