//! Sessions of share consumers (KIP-932): which partitions a member fetches, so that it need not
//! name them each time. One table a core; a member that comes back over another connection may find
//! another core, is told that it has no session there, and opens one.
//!
//! A session ends with its connection, and what the member got through that connection is free at
//! once: nobody is left to acknowledge it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use corelog_base::{Principal, TopicId};
use corelog_coordinator::shares::ConnectionId;
use corelog_wire::kafka::ErrorCode;

/// Sessions of one core; Kafka's default for a broker.
const SESSIONS_MAX: usize = 2_000;
/// Sessions of one connection, so that it leaves some to others. A client needs one.
const CONNECTION_SESSIONS_MAX: usize = SESSIONS_MAX / 2;
/// Sessions of one principal, where ACLs are enforced.
const PRINCIPAL_SESSIONS_MAX: usize = SESSIONS_MAX / 4 * 3;
/// Partitions of one session.
const PARTITIONS_MAX: usize = 10_000;

/// The epoch that opens a session, and the one that closes it.
pub(super) const OPEN: i32 = 0;
pub(super) const CLOSE: i32 = -1;

pub type Place = (TopicId, i32);

/// A member of a group.
pub(super) type Member = (String, String);

#[derive(Default)]
struct Session {
    /// It has opened the session. None if ACLs are not enforced.
    owner: Option<Principal>,
    /// Of the next request.
    epoch: i32,
    places: BTreeSet<Place>,
    /// Where the next fetch begins, so that every partition has its turn.
    turn: usize,
    /// By which the last request came.
    connection: Option<ConnectionId>,
}

/// A connection by which share consumers have asked.
struct Connection {
    id: ConnectionId,
    /// Where each of its members may hold records that came this way.
    holds: BTreeMap<Member, BTreeSet<Place>>,
}

#[derive(Default)]
pub(super) struct ShareSessions {
    open: BTreeMap<Member, Session>,
    /// By the address of the client.
    connections: BTreeMap<SocketAddr, Connection>,
}

/// What a request does to its session.
pub(super) struct Entry<'a> {
    pub(super) epoch: i32,
    pub(super) adds: &'a [Place],
    pub(super) forgets: &'a [Place],
}

impl ShareSessions {
    /// As [`ShareSessions::enter`], for a request that opens a session where ACLs are enforced.
    pub(super) fn open_as(
        &mut self,
        owner: Principal,
        member: &Member,
        peer: SocketAddr,
        random: u64,
        entry: &Entry<'_>,
    ) -> Result<ConnectionId, ErrorCode> {
        let owner = Some(owner);
        let own = self
            .open
            .iter()
            .filter(|(other, session)| session.owner == owner && *other != member);
        if own.count() >= PRINCIPAL_SESSIONS_MAX {
            return Err(ErrorCode::SHARE_SESSION_LIMIT_REACHED);
        }
        let connection = self.enter(member, peer, random, entry)?;
        if let Some(session) = self.open.get_mut(member) {
            session.owner = owner;
        }
        Ok(connection)
    }

    /// Takes a request of a session. `random` names the connection if it is new here.
    ///
    /// # Errors
    /// 122, 123 and 133.
    pub(super) fn enter(
        &mut self,
        member: &Member,
        peer: SocketAddr,
        random: u64,
        entry: &Entry<'_>,
    ) -> Result<ConnectionId, ErrorCode> {
        let epoch = entry.epoch;
        if epoch == OPEN {
            let own = self
                .connections
                .get(&peer)
                .map(|connection| &connection.holds);
            let has_its_share = own.is_some_and(|own| {
                own.len() >= CONNECTION_SESSIONS_MAX && !own.contains_key(member)
            });
            if has_its_share || self.open.len() >= SESSIONS_MAX && !self.open.contains_key(member) {
                return Err(ErrorCode::SHARE_SESSION_LIMIT_REACHED);
            }
            self.open.insert(member.clone(), Session::default());
        }
        let session = self.open.get_mut(member);
        let session = session.ok_or(ErrorCode::SHARE_SESSION_NOT_FOUND)?;
        if epoch != CLOSE && epoch != session.epoch {
            return Err(ErrorCode::INVALID_SHARE_SESSION_EPOCH);
        }
        // At the end of its numbers, an epoch begins again with 1.
        session.epoch = session.epoch.checked_add(1).unwrap_or(1);
        session.places.extend(entry.adds.iter().copied());
        for place in entry.forgets {
            session.places.remove(place);
        }
        if session.places.len() > PARTITIONS_MAX {
            self.open.remove(member);
            return Err(ErrorCode::SHARE_SESSION_LIMIT_REACHED);
        }
        let connection = self.connections.entry(peer).or_insert_with(|| Connection {
            id: ConnectionId(random),
            holds: BTreeMap::new(),
        });
        session.connection = Some(connection.id);
        if !connection.holds.contains_key(member) {
            connection.holds.insert(member.clone(), BTreeSet::new());
        }
        Ok(connection.id)
    }

    /// The partitions of a session, each time another one first.
    pub(super) fn places(&mut self, member: &Member) -> Vec<Place> {
        let Some(session) = self.open.get_mut(member) else {
            return Vec::new();
        };
        let mut places: Vec<Place> = session.places.iter().copied().collect();
        session.turn = session.turn.wrapping_add(1);
        if !places.is_empty() {
            let first = session.turn % places.len();
            places.rotate_left(first);
        }
        places
    }

    /// The member is about to get records of a place. Beyond the bound it is not noted: then the
    /// locks end by themselves.
    pub(super) fn hold(&mut self, member: &Member, peer: SocketAddr, place: Place) {
        let connection = self.connections.get_mut(&peer);
        let held = connection.and_then(|connection| connection.holds.get_mut(member));
        if let Some(held) = held.filter(|held| held.len() < PARTITIONS_MAX) {
            held.insert(place);
        }
    }

    /// Whether a member's last request came through this connection.
    pub(super) fn is_own(&self, member: &Member, peer: SocketAddr) -> bool {
        let session = self.open.get(member);
        let connection = self.connections.get(&peer);
        let both = session.zip(connection);
        both.is_some_and(|(session, connection)| session.connection == Some(connection.id))
    }

    /// Ends a session; what its member held in these places is the caller's to release.
    pub(super) fn close(&mut self, member: &Member, peer: SocketAddr) -> Vec<Place> {
        let session = self.open.remove(member);
        let mut places = session.map_or_else(BTreeSet::new, |session| session.places);
        if let Some(connection) = self.connections.get_mut(&peer) {
            places.extend(connection.holds.remove(member).unwrap_or_default());
        }
        places.into_iter().collect()
    }

    /// A connection has ended, and its sessions with it. What came through it is the caller's to
    /// release; a member that has opened a session elsewhere keeps what it got there.
    pub(super) fn leave(
        &mut self,
        peer: SocketAddr,
    ) -> Option<(ConnectionId, Vec<(Member, Place)>)> {
        let Connection { id, holds } = self.connections.remove(&peer)?;
        let mut left = Vec::new();
        for (member, places) in holds {
            let session = self.open.get(&member);
            if session.is_some_and(|session| session.connection == Some(id)) {
                self.open.remove(&member);
            }
            left.extend(places.into_iter().map(|place| (member.clone(), place)));
        }
        Some((id, left))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(port: u16) -> SocketAddr {
        ([127, 0, 0, 1], port).into()
    }

    fn place(partition: i32) -> Place {
        (TopicId([1; 16]), partition)
    }

    fn enter(
        sessions: &mut ShareSessions,
        member: &Member,
        port: u16,
        epoch: i32,
        adds: &[Place],
    ) -> Result<ConnectionId, ErrorCode> {
        let entry = Entry {
            epoch,
            adds,
            forgets: &[],
        };
        sessions.enter(member, peer(port), port.into(), &entry)
    }

    #[test]
    fn a_session_is_opened_counted_and_closed() {
        let mut sessions = ShareSessions::default();
        let member = ("g".to_owned(), "m".to_owned());
        let missing = Err(ErrorCode::SHARE_SESSION_NOT_FOUND);
        let here = Ok(ConnectionId(1));
        assert_eq!(enter(&mut sessions, &member, 1, 1, &[]), missing);
        let both = [place(0), place(1)];
        assert_eq!(enter(&mut sessions, &member, 1, OPEN, &both), here);
        let wrong = Err(ErrorCode::INVALID_SHARE_SESSION_EPOCH);
        assert_eq!(enter(&mut sessions, &member, 1, 2, &[]), wrong);
        let entry = Entry {
            epoch: 1,
            adds: &[place(2)],
            forgets: &[place(0)],
        };
        assert_eq!(sessions.enter(&member, peer(1), 9, &entry), here);
        assert_eq!(sessions.places(&member), [place(2), place(1)]);
        assert_eq!(sessions.places(&member), [place(1), place(2)]);
        assert_eq!(enter(&mut sessions, &member, 1, CLOSE, &[]), here);
        assert_eq!(sessions.close(&member, peer(1)), [place(1), place(2)]);
        assert_eq!(enter(&mut sessions, &member, 1, 2, &[]), missing);
    }

    #[test]
    fn a_principal_leaves_sessions_to_others() {
        let mut sessions = ShareSessions::default();
        let entry = Entry {
            epoch: OPEN,
            adds: &[],
            forgets: &[],
        };
        let mut opens = |user, port: u16| {
            let member = ("g".to_owned(), port.to_string());
            sessions
                .open_as(Principal::user(user), &member, peer(port), 1, &entry)
                .is_ok()
        };
        assert_eq!((0..2000).filter(|port| opens("many", *port)).count(), 1500);
        assert!(opens("many", 7) && opens("other", 2000));
    }

    #[test]
    fn sessions_end_with_their_connection() {
        let mut sessions = ShareSessions::default();
        let member = |n: usize| ("g".to_owned(), n.to_string());
        let full = Err(ErrorCode::SHARE_SESSION_LIMIT_REACHED);
        let last = member(SESSIONS_MAX);
        for n in 0..CONNECTION_SESSIONS_MAX {
            enter(&mut sessions, &member(n), 1, OPEN, &[place(0), place(1)]).unwrap();
        }
        assert_eq!(enter(&mut sessions, &last, 1, OPEN, &[]), full);
        for n in CONNECTION_SESSIONS_MAX..SESSIONS_MAX {
            enter(&mut sessions, &member(n), 3, OPEN, &[]).unwrap();
        }
        assert_eq!(enter(&mut sessions, &last, 2, OPEN, &[]), full);
        sessions.hold(&member(3), peer(1), place(1));
        sessions.hold(&member(5), peer(1), place(0));
        // This one has come back by another connection.
        enter(&mut sessions, &member(5), 2, OPEN, &[place(0)]).unwrap();
        let left = vec![(member(3), place(1)), (member(5), place(0))];
        assert_eq!(sessions.leave(peer(1)), Some((ConnectionId(1), left)));
        assert_eq!(sessions.leave(peer(1)), None);
        assert_eq!(
            enter(&mut sessions, &member(5), 2, 1, &[]),
            Ok(ConnectionId(2))
        );
        assert_eq!(
            enter(&mut sessions, &last, 2, OPEN, &[]),
            Ok(ConnectionId(2))
        );
        assert!(sessions.leave(peer(3)).is_some());
        assert_eq!(sessions.open.len(), 2);
    }
}
