//! ShareFetch: verdicts first, then records that nobody else holds.

use std::time::Duration;

use bytes::Bytes;
use corelog_base::{Monotonic, Offset};
use corelog_broker::{Error, FetchPart, FetchRequest, Fetched, Isolation, Source};
use corelog_cluster::ShareSettings;
use corelog_coordinator::shares::{
    Acquire, Acquired, ConnectionId, Mode, Next, Reply as Answer, Request,
};
use corelog_wire::kafka::{
    AcquiredRecords, ErrorCode, Records, ShareFetchPartitionData, ShareFetchRequest,
    ShareFetchResponse, ShareFetchableTopicResponse,
};

use super::super::call::{Call, Malformed};
use super::super::error::code;
use super::super::share_sessions::{CLOSE, Entry, Member, OPEN, Place};
use super::produce_response;
use super::share_batches::{given, spans};
use super::shares::{
    acknowledge, ask, by_topic, check, close, enter, is_coming, key, millis, partition_key,
    patience, settings, start, verdicts,
};
use crate::connection::Reply;

/// Of one response.
const BYTES_MAX: u64 = 1 << 20;
const RECORDS_MAX: u32 = 2_000;
const WAIT_MAX: Duration = Duration::from_secs(60);
/// How often one looks for records that others have given back.
const LOOK: Duration = Duration::from_millis(200);
/// Looks at a partition within one request: past markers, and past records that another was
/// quicker to take.
const LOOKS_MAX: u32 = 8;

/// What is told of one partition.
#[derive(Default)]
struct Row {
    acknowledged: ErrorCode,
    code: ErrorCode,
    records: Vec<Bytes>,
    acquired: Vec<Acquired>,
}

/// What a look at a partition found.
enum Found {
    Records(Vec<Bytes>, Vec<Acquired>),
    /// Nothing yet at this offset, the end.
    Nothing(Offset),
    /// Everything is held by others.
    Held,
}

/// What may be given, and to whom.
struct Wanted<'a> {
    member: &'a Member,
    connection: ConnectionId,
    mode: Mode,
    records_left: u32,
    bytes_left: u64,
    settings: ShareSettings,
}

impl Wanted<'_> {
    fn is_spent(&self) -> bool {
        self.records_left == 0 || self.bytes_left == 0
    }

    /// Of records in transactions, only those that are committed.
    fn isolation(&self) -> Isolation {
        if self.settings.committed {
            Isolation::Committed
        } else {
            Isolation::Uncommitted
        }
    }

    fn take(&mut self, read: &[Bytes], acquired: Vec<Acquired>) -> Found {
        let count = acquired.iter().map(|a| a.last.0 - a.first.0 + 1);
        let count = u32::try_from(count.sum::<i64>()).unwrap_or(u32::MAX);
        let records = given(read, &acquired);
        let bytes = records.iter().map(|records| records.len() as u64);
        self.records_left = self.records_left.saturating_sub(count);
        self.bytes_left = self.bytes_left.saturating_sub(bytes.sum());
        Found::Records(records, acquired)
    }
}

pub(in super::super) async fn handle(call: &Call) -> Result<Reply, Malformed> {
    let request = ShareFetchRequest::decode(call.version, call.body())?;
    let refused = |error_code: ErrorCode| ShareFetchResponse {
        error_code,
        error_message: error_code.name(),
        ..Default::default()
    };
    let (Some(group), Some(member)) = (request.group_id, request.member_id) else {
        return Ok(call.reply(&refused(ErrorCode::INVALID_REQUEST)));
    };
    let member = (group.to_owned(), member.to_owned());
    let epoch = request.share_session_epoch;
    let (adds, forgets) = named(&request);
    let says = request.topics.iter().any(|topic| {
        let mut partitions = topic.partitions.iter();
        partitions.any(|partition| !partition.acknowledgement_batches.is_empty())
    });
    let entry = Entry {
        epoch,
        adds: &adds,
        forgets: &forgets,
    };
    let entered = if epoch == OPEN && says {
        // Nothing can be held before there is a session.
        Err(ErrorCode::INVALID_REQUEST)
    } else {
        enter(call, &member, &entry).await
    };
    let connection = match entered {
        Ok(connection) => connection,
        Err(code) => return Ok(call.reply(&refused(code))),
    };
    let until = patience(&call.context);
    let settings = settings(call, group);
    let mut rows: Vec<(Place, Row)> = Vec::new();
    for topic in request.topics.iter() {
        for partition in topic.partitions.iter() {
            let place = (topic.topic_id, partition.partition_index);
            let batches = verdicts(&partition.acknowledgement_batches);
            if !batches.is_empty() {
                let acknowledged = acknowledge(call, &member, place, batches, until).await;
                let row = Row {
                    acknowledged,
                    ..Row::default()
                };
                rows.push((place, row));
            }
        }
    }
    if epoch == CLOSE {
        close(call, &member).await;
    } else if !request.is_renew_ack {
        let mut wanted = Wanted::of(&request, &member, connection, settings);
        wanted.bytes_left = wanted
            .bytes_left
            .min(call.session.account().fetch_bytes_max());
        fetch(call, wanted, request.max_wait_ms, &mut rows).await;
    }
    let bytes = rows
        .iter()
        .flat_map(|(_, row)| &row.records)
        .map(|r| r.len() as u64);
    let credit = call.session.pools().take_work(bytes.sum()).await;
    Ok(answer(call, rows, settings.lock).holding(credit))
}

fn named(request: &ShareFetchRequest<'_>) -> (Vec<Place>, Vec<Place>) {
    let topics = request.topics.iter();
    let adds = topics.flat_map(|topic| {
        let partitions = topic.partitions.iter().map(|p| p.partition_index);
        let places = partitions.map(move |index| (topic.topic_id, index));
        places.collect::<Vec<_>>()
    });
    let topics = request.forgotten_topics_data.iter();
    let forgets = topics.flat_map(|topic| {
        let places = topic.partitions.iter().map(|index| (topic.topic_id, index));
        places.collect::<Vec<_>>()
    });
    (adds.collect(), forgets.collect())
}

impl<'a> Wanted<'a> {
    fn of(
        request: &ShareFetchRequest<'_>,
        member: &'a Member,
        connection: ConnectionId,
        settings: ShareSettings,
    ) -> Self {
        Self {
            settings,
            member,
            connection,
            mode: match request.share_acquire_mode {
                1 => Mode::Records,
                _ => Mode::Batches,
            },
            records_left: u32::try_from(request.max_records)
                .unwrap_or(0)
                .min(RECORDS_MAX),
            bytes_left: u64::try_from(request.max_bytes).unwrap_or(0).min(BYTES_MAX),
        }
    }
}

/// Looks at every partition of the session until there is something, or the time is up.
async fn fetch(
    call: &Call,
    mut wanted: Wanted<'_>,
    max_wait_ms: i32,
    rows: &mut Vec<(Place, Row)>,
) {
    // A member that only acknowledges asks for 0 bytes, and is answered at once.
    if wanted.is_spent() {
        return;
    }
    let rt = call.context.broker.runtime();
    let wait = Duration::from_millis(u64::try_from(max_wait_ms).unwrap_or(0));
    let deadline = rt.now() + wait.min(WAIT_MAX);
    while call.rights().group(&wanted.member.0).is_ok() {
        let mut ends = Vec::new();
        let mut told = false;
        let shares = &call.context.shares;
        let places = shares.with(|shares| shares.places(wanted.member));
        for place in places {
            if wanted.is_spent() {
                break;
            }
            match look(call, place, &mut wanted).await {
                Ok(Found::Records(records, acquired)) => {
                    told = true;
                    let row = row(rows, place);
                    row.records = records;
                    row.acquired = acquired;
                }
                Ok(Found::Nothing(end)) => ends.push((place, end)),
                Ok(Found::Held) => {}
                // The next look, or the next request, finds it there.
                Err(code) if is_coming(code) => {}
                Err(code) => {
                    told = true;
                    row(rows, place).code = code;
                }
            }
        }
        if told || rt.now() >= deadline {
            return;
        }
        pause(call, &ends, wanted.isolation(), deadline).await;
    }
}

fn row(rows: &mut Vec<(Place, Row)>, place: Place) -> &mut Row {
    let at = match rows.iter().position(|(known, _)| *known == place) {
        Some(at) => at,
        None => {
            rows.push((place, Row::default()));
            rows.len() - 1
        }
    };
    &mut rows[at].1
}

/// Waits for new records at the ends, or for a moment.
async fn pause(call: &Call, ends: &[(Place, Offset)], isolation: Isolation, deadline: Monotonic) {
    let broker = &call.context.broker;
    let rt = broker.runtime();
    let wait_max = deadline.since(rt.now()).min(LOOK);
    if ends.is_empty() {
        return rt.sleep(wait_max).await;
    }
    let parts = ends.iter().map(|(place, offset)| FetchPart {
        key: partition_key(*place),
        offset: *offset,
        leader_epoch: None,
        bytes_max: 1,
    });
    let request = FetchRequest {
        source: Source::Leader,
        wait_max,
        bytes_min: 1,
        bytes_max: 1,
        isolation,
        parts: parts.collect(),
    };
    let until = rt.now() + wait_max;
    let fetched = broker.fetch(request).await;
    let is_news =
        |part: &Result<Fetched, Error>| part.as_ref().is_ok_and(|f| !f.batches.is_empty());
    if !fetched.iter().any(is_news) {
        rt.sleep(until.since(rt.now())).await;
    }
}

async fn look(call: &Call, place: Place, wanted: &mut Wanted<'_>) -> Result<Found, ErrorCode> {
    check(call, place)?;
    let context = &call.context;
    let member = wanted.member;
    let key = key(&member.0, place);
    let mut log_start = Offset(0);
    for _ in 0..LOOKS_MAX {
        let next = Request::Next(Next {
            key: key.clone(),
            log_start,
        });
        let offset = match ask(context, &key, next, None).await? {
            Answer::Next(Some(offset)) => offset,
            Answer::Next(None) => return Ok(Found::Held),
            _ => {
                begin(call, place, wanted).await?;
                continue;
            }
        };
        let fetched = match read(call, place, offset, wanted).await {
            Ok(fetched) => fetched,
            Err(Error::OffsetOutOfRange { start, .. }) if offset < start => {
                log_start = start;
                continue;
            }
            Err(Error::OffsetOutOfRange { end, .. }) => {
                let cut = Request::Cut {
                    key: key.clone(),
                    read: offset,
                    end,
                };
                ask(context, &key, cut, None).await?;
                continue;
            }
            Err(error) => return Err(code(&error)),
        };
        if fetched.batches.is_empty() {
            return Ok(Found::Nothing(offset));
        }
        // Noted first: the connection may end before the answer is here.
        let shares = &context.shares;
        shares.with(|shares| shares.hold(member, call.peer, place));
        let asked = Request::Acquire(Acquire {
            key: key.clone(),
            member: member.1.clone(),
            connection: wanted.connection,
            from: offset,
            batches: spans(&fetched),
            records_max: wanted.records_left,
            mode: wanted.mode,
        });
        if let Answer::Acquired(acquired) = ask(context, &key, asked, None).await?
            && !acquired.is_empty()
        {
            return Ok(wanted.take(&fetched.batches, acquired));
        }
    }
    Ok(Found::Held)
}

/// Stores where the group starts in a partition. That is for good, and its settings may have changed a moment ago.
async fn begin(call: &Call, place: Place, wanted: &mut Wanted<'_>) -> Result<(), ErrorCode> {
    if !call.context.broker.confirm_metadata().await {
        return Err(ErrorCode::COORDINATOR_NOT_AVAILABLE);
    }
    let group = &wanted.member.0;
    wanted.settings = settings(call, group);
    let key = key(group, place);
    let begin = Request::Begin {
        key: key.clone(),
        start: start(call, place, wanted.settings.start).await?,
    };
    ask(&call.context, &key, begin, None).await.map(drop)
}

async fn read(
    call: &Call,
    place: Place,
    offset: Offset,
    wanted: &Wanted<'_>,
) -> Result<Fetched, Error> {
    let bytes_max = wanted.bytes_left;
    let part = FetchPart {
        key: partition_key(place),
        offset,
        leader_epoch: None,
        bytes_max,
    };
    let request = FetchRequest {
        source: Source::Leader,
        wait_max: Duration::ZERO,
        bytes_min: 0,
        bytes_max,
        isolation: wanted.isolation(),
        parts: vec![part],
    };
    let fetched = call.context.broker.fetch(request).await;
    fetched.into_iter().next().unwrap_or(Err(Error::Stopping))
}

fn answer(call: &Call, rows: Vec<(Place, Row)>, lock: Duration) -> Reply {
    // The leader is named with the error that sends the member to it (KIP-951).
    let leader = |place: Place, row: &Row| {
        let has_moved = row.code == ErrorCode::NOT_LEADER_OR_FOLLOWER;
        let route = has_moved.then(|| call.context.broker.route(partition_key(place)));
        route.map(|route| route.leadership)
    };
    let leaders = rows.iter().filter_map(|(at, row)| leader(*at, row)?.leader);
    let endpoints = call.context.endpoints_of(leaders);
    for (place, row) in &rows {
        let broker = &call.context.broker;
        broker.count_delivered(partition_key(*place), &row.records);
    }
    let topics = by_topic(rows);
    let responses = topics
        .iter()
        .map(|(topic_id, partitions)| ShareFetchableTopicResponse {
            topic_id: *topic_id,
            partitions: partitions
                .iter()
                .map(|(index, row)| ShareFetchPartitionData {
                    current_leader: leader((*topic_id, *index), row)
                        .map(produce_response::leader_hint)
                        .unwrap_or_default(),
                    ..data(*index, row)
                })
                .collect(),
        });
    call.reply(&ShareFetchResponse {
        acquisition_lock_timeout_ms: millis(lock),
        responses: responses.collect(),
        node_endpoints: endpoints.iter().map(|e| e.to_wire()).collect(),
        ..Default::default()
    })
}

fn data(index: i32, row: &Row) -> ShareFetchPartitionData<'_> {
    let acquired = row.acquired.iter().map(|acquired| AcquiredRecords {
        first_offset: acquired.first.0,
        last_offset: acquired.last.0,
        delivery_count: acquired.count,
    });
    ShareFetchPartitionData {
        partition_index: index,
        error_code: row.code,
        error_message: row.code.name().filter(|_| !row.code.is_none()),
        acknowledge_error_code: row.acknowledged,
        records: if row.records.is_empty() {
            Records::EMPTY
        } else {
            row.records.clone().into()
        },
        acquired_records: acquired.collect(),
        ..Default::default()
    }
}
