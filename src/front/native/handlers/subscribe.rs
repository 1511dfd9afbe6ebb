//! Subscribe: pushes batches as they are committed, while the client's credit lasts. Also handles
//! Credit and Unsubscribe, which have no response.
//!
//! A subscription is a loop of fetches. It adds the credit, and keeps each partition's offset. It
//! runs in its connection's task, so the turn that finds new records also sends them.

use std::future::pending;
use std::rc::Rc;

use corelog_base::Offset;
use corelog_broker::{Error, FetchOptions, FetchPart, FetchSource, FetchedPartition, Isolation};
use corelog_rt::Credit;
use corelog_wire::kafka::ErrorCode;
use corelog_wire::native::v1::{ArchivedFetchPart, CreditRequest, UnsubscribeRequest};
use corelog_wire::native::{FLAG_MORE, NativeHeader, v1, v2};
use futures_lite::future::or;

use super::super::call::{MalformedFrame, NativeCall, encode_response};
use super::super::context::NativeContext;
use super::super::subscriptions::{PARTITION_BYTES, SubscriptionSlot, SubscriptionTable};
use super::fetch::{FetchPayload, decode_fetch_part, decode_isolation};
use crate::connection::{ClientSession, FetcherSlot, OutOfBandReply, PushSender, ResponseFrame};
use crate::operation::{
    ConnectionThrottle, FetchResults, FullFetch, SubscriptionPacer, count_delivered,
    fetch_under_acls,
};

/// The protocol version of a subscription's request and frames.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in super::super) enum SubscribeVersion {
    /// Always reads uncommitted records. Only `corelog bench` of 0.6 sends it.
    V1,
    /// Adds the isolation level, the last stable offset and aborted transactions.
    V2,
}

/// The fields of a Subscribe request of any version.
struct DecodedSubscribe {
    /// The initial flow-control credit: the record bytes that may be pushed before the client
    /// grants more.
    credit_bytes: u64,
    /// The most record bytes in one frame. A larger first batch is still sent.
    bytes_max: u64,
    isolation: Isolation,
    /// The partitions that are still subscribed.
    parts: Vec<SubscribedPartition>,
}

/// One partition of a subscription, and its read position.
struct SubscribedPartition {
    /// The partition's index in the Subscribe request, by which the frames refer to it.
    request_index: u32,
    /// The partition, and the next offset to read.
    part: FetchPart,
    turn: Turn,
}

/// A partition's place in the order of the next fetch, which follows from the last frame.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Turn {
    /// The partition had batches, and none of them fitted.
    First,
    /// The partition had no batches.
    Middle,
    /// The frame had batches of the partition.
    Last,
}

/// Registers a subscription, and returns the stream that pushes its batches. If a limit is reached,
/// pushes an error frame instead.
pub(in super::super) fn handle_subscribe(
    call: &NativeCall,
    version: SubscribeVersion,
    subscriptions: &SubscriptionTable,
    sender: PushSender,
) -> Result<OutOfBandReply, MalformedFrame> {
    let request = DecodedSubscribe::decode(call, version)?;
    let id = call.header.correlation;
    let slot = match subscriptions.register(id, request.parts.len(), request.credit_bytes) {
        Ok(Some(slot)) => slot,
        // The client could not distinguish the frames of two subscriptions with one id.
        Ok(None) => return Err(MalformedFrame::DUPLICATE_ID),
        Err(code) => {
            let frame = encode_frame(
                &call.context,
                version,
                id,
                0,
                code,
                Vec::new(),
                FetchPayload::default(),
            );
            sender.push(frame?);
            return Ok(OutOfBandReply::NoResponse);
        }
    };

    let throttle =
        ConnectionThrottle::new(&call.context.broker, &call.context.ledger, &call.session);
    let stream = SubscriptionStream {
        pacer: SubscriptionPacer::new(throttle),
        context: Rc::clone(&call.context),
        session: call.session.clone(),
        header: call.header,
        authorized_revision: None,
        sender,
        slot,
        version,
        fetcher: FetcherSlot::new(request.parts.len() as u64 * PARTITION_BYTES),
        request,
    };
    Ok(OutOfBandReply::Stream(Box::pin(stream.run())))
}

/// Handles a Credit request, which lets a subscription push more bytes.
pub(in super::super) fn handle_credit(
    call: &NativeCall,
    subscriptions: &SubscriptionTable,
) -> Result<OutOfBandReply, MalformedFrame> {
    let view = call.view()?;
    let request = view.read::<CreditRequest>()?;

    let id = request.subscription.to_native();
    let bytes = request.bytes.to_native();
    subscriptions.add_credit(id, bytes);
    Ok(OutOfBandReply::NoResponse)
}

/// Handles an Unsubscribe request, which ends a subscription or a route watch.
pub(in super::super) fn handle_unsubscribe(
    call: &NativeCall,
    subscriptions: &SubscriptionTable,
) -> Result<OutOfBandReply, MalformedFrame> {
    let view = call.view()?;
    let request = view.read::<UnsubscribeRequest>()?;
    subscriptions.unsubscribe(request.subscription.to_native());
    Ok(OutOfBandReply::NoResponse)
}

impl DecodedSubscribe {
    /// Validates and decodes a Subscribe request of this version.
    fn decode(
        call: &NativeCall,
        version: SubscribeVersion,
    ) -> Result<DecodedSubscribe, MalformedFrame> {
        let view = call.view()?;
        Ok(match version {
            SubscribeVersion::V1 => {
                let request = view.read::<v1::SubscribeRequest>()?;
                DecodedSubscribe {
                    credit_bytes: request.credit_bytes.to_native(),
                    bytes_max: u64::from(request.bytes_max.to_native()),
                    isolation: Isolation::Uncommitted,
                    parts: decode_partitions(&request.parts),
                }
            }
            SubscribeVersion::V2 => {
                let request = view.read::<v2::SubscribeRequest>()?;
                DecodedSubscribe {
                    credit_bytes: request.credit_bytes.to_native(),
                    bytes_max: u64::from(request.bytes_max.to_native()),
                    isolation: decode_isolation(request.isolation),
                    parts: decode_partitions(&request.parts),
                }
            }
        })
    }
}

/// Decodes the partitions of a Subscribe request, each with its index.
fn decode_partitions(parts: &[ArchivedFetchPart]) -> Vec<SubscribedPartition> {
    (0u32..)
        .zip(parts)
        .map(|(request_index, archived)| SubscribedPartition {
            request_index,
            part: decode_fetch_part(archived),
            turn: Turn::Middle,
        })
        .collect()
}

/// A running subscription, which reads its partitions and pushes their batches to the client.
struct SubscriptionStream {
    context: Rc<NativeContext>,
    session: ClientSession,
    /// The header of the Subscribe request.
    header: NativeHeader,
    /// The ACL revision at which the partitions were last authorized. `None` at first, and if ACLs
    /// are not enforced.
    authorized_revision: Option<u64>,
    sender: PushSender,
    /// Delays the fetches to keep them within the client's fetch quota.
    pacer: SubscriptionPacer,
    slot: SubscriptionSlot,
    version: SubscribeVersion,
    /// The request's settings, with each partition's offset advanced past the pushed batches.
    request: DecodedSubscribe,
    /// The fetcher of the previous fetch, with its watches.
    fetcher: FetcherSlot,
}

/// The event that a subscription handles next.
enum SubscriptionEvent {
    /// A fetch has returned batches or errors: one outcome per partition, and the memory reserved
    /// for the records.
    Fetched(Vec<Result<FetchedPartition, Error>>, Option<Credit>),
    /// There is nothing to push, so an empty frame shows that the subscription is alive.
    Keepalive,
    /// The client has unsubscribed.
    Unsubscribed,
}

impl SubscriptionStream {
    /// Pushes batches until every partition has failed or the client unsubscribes, and then sends
    /// the final frame.
    async fn run(mut self) {
        while !self.request.parts.is_empty() {
            // The new ACLs may have removed the last partition.
            if self.reauthorize() {
                continue;
            }

            let next_event = or(self.unsubscribed(), or(self.fetch_next(), self.acls_changed()));
            match next_event.await {
                // The ACLs changed during the fetch. Discard it, and fetch what they now allow.
                SubscriptionEvent::Fetched(..)
                    if self.acl_revision() != self.authorized_revision => {}
                SubscriptionEvent::Fetched(outcomes, credit) => self.push_batches(outcomes, credit),
                SubscriptionEvent::Keepalive => {
                    self.send_frame(FLAG_MORE, Vec::new(), FetchPayload::default(), None)
                }
                SubscriptionEvent::Unsubscribed => break,
            }
        }

        // A frame without `FLAG_MORE` ends the stream.
        self.send_frame(0, Vec::new(), FetchPayload::default(), None);
    }

    /// Returns the current revision of the ACLs, or `None` if they are not enforced.
    fn acl_revision(&self) -> Option<u64> {
        self.context.authorizer(&self.session, &self.header).acl_revision()
    }

    /// Removes the partitions that the client may not read, and pushes an error for each. Returns
    /// false without checking if the ACLs have not changed.
    fn reauthorize(&mut self) -> bool {
        let authorizer = self.context.authorizer(&self.session, &self.header);
        let revision = authorizer.acl_revision();
        if revision == self.authorized_revision {
            return false;
        }
        self.authorized_revision = revision;

        authorizer.session.with_grants(|grants| grants.begin_request());

        let mut ended = Vec::new();
        let mut payload = FetchPayload::default();
        self.request.parts.retain(|partition| {
            let Err(denied) = authorizer.authorize_topic_id(partition.part.key.topic) else {
                return true;
            };
            ended.push(v2::PushedPart {
                part: partition.request_index,
                fetched: payload.append(Err(denied.into_topic_error())),
            });
            false
        });

        if !ended.is_empty() {
            self.send_frame(FLAG_MORE, ended, payload, None);
        }
        true
    }

    /// Waits until the ACLs change. The result is a keepalive, because the keepalive timer starts
    /// again afterwards.
    async fn acls_changed(&self) -> SubscriptionEvent {
        self.context
            .authorizer(&self.session, &self.header)
            .wait_for_acl_change(self.authorized_revision)
            .await;
        SubscriptionEvent::Keepalive
    }

    /// Waits until the client unsubscribes.
    async fn unsubscribed(&self) -> SubscriptionEvent {
        self.slot.control.unsubscribed().await;
        SubscriptionEvent::Unsubscribed
    }

    /// Waits for send capacity, credit and quota, and then for the next batches. Returns a
    /// keepalive if none can be pushed in time.
    async fn fetch_next(&self) -> SubscriptionEvent {
        self.sender.wait_for_capacity().await;

        let rt = self.context.broker.runtime();
        let may_send = async {
            self.slot.control.wait_for_credit().await;
            Some(self.pacer.ready().await)
        };
        let keepalive_due = async {
            rt.sleep(self.context.keepalive_interval).await;
            None
        };
        let Some(quota_bytes) = or(may_send, keepalive_due).await else {
            return SubscriptionEvent::Keepalive;
        };
        let bytes_max = self.request.bytes_max.min(self.slot.control.credit_bytes());

        let full_fetch = FullFetch {
            parts: self.request.parts.iter().map(|partition| Ok(partition.part)).collect(),
            options: FetchOptions {
                source: FetchSource::Leader,
                isolation: self.request.isolation,
                wait_max: self.context.keepalive_interval,
                bytes_min: 1,
                // A fetch of 0 bytes would not wait. The first batch is returned whatever its size.
                bytes_max: bytes_max.max(1),
                soft_bytes_max: quota_bytes.max(1),
            },
            acl_revision: None,
        };
        let Some(FetchResults { outcomes, credit }) = self.fetch(&full_fetch).await else {
            return SubscriptionEvent::Keepalive;
        };

        let has_update = outcomes.iter().any(|outcome| match outcome {
            Ok(fetched) => !fetched.batches.is_empty(),
            Err(_) => true,
        });
        if has_update {
            SubscriptionEvent::Fetched(outcomes, credit)
        } else {
            SubscriptionEvent::Keepalive
        }
    }

    /// Runs one fetch. Returns `None` if the ACLs have changed during it.
    async fn fetch(&self, full_fetch: &FullFetch) -> Option<FetchResults> {
        let broker = &self.context.broker;
        let authorizer = self.context.authorizer(&self.session, &self.header);
        let mut kept = self.fetcher.take(broker);

        kept.fetcher.assign(full_fetch.parts.iter().cloned());
        let fetched = fetch_under_acls(
            &mut kept.fetcher,
            full_fetch.options,
            &authorizer,
            authorizer.acl_revision(),
            pending(),
        )
        .await;
        let credit = fetched.ok()?;
        let mut outcomes = kept.fetcher.take_all();
        self.fetcher.keep(kept, &self.session.pools().streams);
        count_delivered(broker, &full_fetch.parts, &outcomes);

        // The client subscribes as soon as a leader is elected, shortly before that leader can
        // serve reads.
        let timeout = || self.context.keepalive_interval;
        full_fetch.retry_leaderless(broker, &mut outcomes, timeout).await;
        Some(FetchResults { outcomes, credit })
    }

    /// Pushes the fetched batches and errors as one frame, and charges the credit and the quota.
    /// Advances each partition's offset, and removes the partitions that have failed.
    fn push_batches(
        &mut self,
        outcomes: Vec<Result<FetchedPartition, Error>>,
        credit: Option<Credit>,
    ) {
        let mut payload = FetchPayload::default();
        let mut sent = Vec::new();
        let mut outcomes = outcomes.into_iter();
        self.request.parts.retain_mut(|partition| {
            let Some(outcome) = outcomes.next() else {
                return false;
            };
            let (next_offset, outcome) = with_next_offset(outcome);
            let has_failed = outcome.is_err();
            partition.turn = match &outcome {
                Ok(_) if next_offset.is_some() => Turn::Last,
                Ok(fetched) if fetched.has_more => Turn::First,
                _ => Turn::Middle,
            };

            if let Some(offset) = next_offset {
                partition.part.offset = offset;
            }
            if next_offset.is_some() || has_failed {
                sent.push(v2::PushedPart {
                    part: partition.request_index,
                    fetched: payload.append(outcome),
                });
            }
            !has_failed
        });

        // Otherwise a partition that is far behind would fill every frame, and a batch above the
        // limits would wait while any earlier partition has a record.
        self.request.parts.sort_by_key(|partition| partition.turn);

        self.slot.control.spend(u64::from(payload.bytes));
        self.pacer.charge(u64::from(payload.bytes));
        self.send_frame(FLAG_MORE, sent, payload, credit);
    }

    /// Encodes and queues one frame, which holds `credit` until it is sent. Closes the connection
    /// if encoding fails.
    fn send_frame(
        &self,
        flags: u8,
        parts: Vec<v2::PushedPart>,
        payload: FetchPayload,
        credit: Option<Credit>,
    ) {
        let encoded = encode_frame(
            &self.context,
            self.version,
            self.slot.id,
            flags,
            ErrorCode::NONE,
            parts,
            payload,
        );

        match encoded {
            Ok(mut response) => {
                if let Some(credit) = credit {
                    response.hold(credit);
                }

                self.sender.push(response);
            }
            Err(error) => {
                tracing::error!(%error, "a frame of a subscription cannot be encoded");
                self.sender.close();
            }
        }
    }
}

/// Returns the offset after the fetched batches, if there are any, along with the outcome.
/// Unparsable batches become an error, because they would otherwise be sent again forever.
fn with_next_offset(
    outcome: Result<FetchedPartition, Error>,
) -> (Option<Offset>, Result<FetchedPartition, Error>) {
    match outcome {
        Ok(fetched) => match fetched.next_offset() {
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
fn encode_frame(
    context: &NativeContext,
    version: SubscribeVersion,
    id: u64,
    flags: u8,
    code: ErrorCode,
    parts: Vec<v2::PushedPart>,
    payload: FetchPayload,
) -> Result<ResponseFrame, corelog_wire::Error> {
    let error = code.0;

    match version {
        SubscribeVersion::V1 => {
            let parts = parts.into_iter().map(|sent| v1::PushedPart {
                part: sent.part,
                fetched: v1::FetchedPart {
                    error: sent.fetched.error,
                    high_watermark: sent.fetched.high_watermark,
                    log_start: sent.fetched.log_start,
                    position: sent.fetched.position,
                    bytes: sent.fetched.bytes,
                },
            });
            let message = v1::SubscribeResponse { error, parts: parts.collect() };

            context.count_outcome(&message);
            encode_response(id, flags, &message, payload.batches)
        }
        SubscribeVersion::V2 => {
            let message = v2::SubscribeResponse { error, parts };
            context.count_outcome(&message);
            encode_response(id, flags, &message, payload.batches)
        }
    }
}
