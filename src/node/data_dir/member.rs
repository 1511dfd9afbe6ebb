//! What a data directory is to its cluster.
//!
//! `member.json` in the data directory, sealed like `node.json`:
//! `{"version":1,"incarnation":"<16 hex digits>","level":L,"name":"a:9292","voters":[{"id":1,"node":1,
//! "name":"a:9292","incarnation":"<16 hex digits>","address":"10.0.0.1:9292"}, …]}`. It is written
//! before the node says a word to others, so an emptied directory is never taken for its predecessor.
//! Version 2 has `"replaces":true` too, version 3 `"learners"`, which are like `voters`, and version 4 `"recovers"`, the
//! id of a cluster. Version 5 has `"tls"`, the stage of TLS between nodes.
//! Earlier programs don't know what that means, so they must not read it.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::net::SocketAddr;
use std::path::Path;

use corelog_base::{Member as Replica, NodeId, succeeds};
use corelog_cluster::{ClusterId, LEVEL, LEVELS};
use corelog_peers::{ClusterView, MemberInfo, Stage};
use corelog_rt::Runtime;
use serde::{Deserialize, Serialize};

use crate::data_dir::sealed::{FileError, unseal_at, write};
use crate::error::{Context, Error};

pub(crate) const NAME: &str = "member.json";
const VERSION: u32 = 1;
const VERSION_THAT_REPLACES: u32 = 2;
const VERSION_WITH_LEARNERS: u32 = 3;
const VERSION_THAT_RECOVERS: u32 = 4;
const VERSION_WITH_TLS: u32 = 5;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Member {
    /// A random number that was made with the directory; never 0.
    pub(crate) incarnation: u64,
    /// The highest level of records that may be in the directory.
    pub(crate) level: u16,
    /// By which other nodes know this one. None in a cluster of one that nobody names.
    pub(crate) name: Option<String>,
    /// The members of the controller quorum, by node. Without a `node.json`, they are what this node has
    /// agreed to form; then, and only then, there may be none.
    pub(crate) voters: Vec<Peer>,
    /// All other members, by node.
    pub(crate) learners: Vec<Peer>,
    /// The directory took the place of a lost one: what it doesn't have may have been promised to others all the
    /// same.
    pub(crate) replaces: bool,
    /// The node is about to go on alone, as this cluster, and can't start before that is done: see
    /// [`crate::recover()`].
    pub(crate) recovers: Option<ClusterId>,
    /// It is here and not in the metadata, because nodes talk before they have that.
    pub(crate) tls: Stage,
}

/// A member of the cluster, this one or another.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Peer {
    /// Of the metadata.
    pub(crate) replica: Replica,
    /// Empty for the only node of a cluster that nobody names.
    pub(crate) name: String,
    pub(crate) incarnation: u64,
    /// Where its name has led last; it may lead nowhere while everything starts.
    pub(crate) address: Option<SocketAddr>,
}

/// All nodes of the cluster, as the metadata has them.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct MemberList {
    /// An initial member that has not registered yet has neither a name nor an incarnation here.
    pub(crate) members: Vec<MemberInfo>,
    /// Every replica's id below was given out.
    pub(crate) next_replica: u64,
    /// Rises with each change of the members.
    pub(crate) epoch: u32,
    /// Of the records in the metadata.
    pub(crate) level: u16,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Stored {
    version: u32,
    incarnation: String,
    level: u16,
    name: Option<String>,
    voters: Vec<StoredPeer>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    learners: Vec<StoredPeer>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    replaces: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    recovers: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    tls: Option<Stage>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StoredPeer {
    id: u64,
    node: i32,
    name: String,
    incarnation: String,
    address: Option<SocketAddr>,
}

impl Member {
    /// Of a directory that is made now.
    pub(crate) fn blank(random: u64) -> Self {
        Self {
            incarnation: random.max(1),
            // The cluster may stay at it for now, and this node get an earlier version again.
            level: *LEVELS.start(),
            name: None,
            voters: Vec::new(),
            learners: Vec::new(),
            replaces: false,
            recovers: None,
            tls: Stage::Off,
        }
    }

    #[cfg(test)]
    pub(crate) fn new() -> Self {
        Self::blank(corelog_base::entropy())
    }

    /// The only node of its cluster.
    pub(crate) fn alone(mut self, node: NodeId) -> Self {
        self.voters = vec![Peer {
            replica: Replica { node, id: 1 },
            name: self.name.clone().unwrap_or_default(),
            incarnation: self.incarnation,
            address: None,
        }];
        self
    }

    /// One of the members of a cluster.
    pub(crate) fn of(mut self, founded: &ClusterView) -> Self {
        let mut members = founded.members.clone();
        members.sort_by_key(|member| member.node);
        let numbered = (1..).zip(members).map(|(place, member)| MemberInfo {
            replica: match member.replica {
                0 => place,
                replica => replica,
            },
            ..member
        });
        let (learners, voters) = numbered.partition(|member| member.is_learner);
        self.voters = peers(voters);
        self.learners = peers(learners);
        self.without_twins()
    }

    /// A restored node may give a replica id a second time, and lists of both histories may meet. This node keeps its id.
    /// Otherwise the first member does, until the metadata decides.
    fn without_twins(mut self) -> Self {
        let me = self.incarnation;
        let own = self.learners.iter().filter(|peer| peer.incarnation == me);
        let mut ids: BTreeSet<u64> = self
            .voters
            .iter()
            .chain(own)
            .map(|peer| peer.replica.id)
            .collect();
        self.learners
            .retain(|peer| peer.incarnation == me || ids.insert(peer.replica.id));
        self
    }

    /// Without a `node.json`, a node that was joining a cluster has given nobody its word. It asks again, and gets the
    /// same answer.
    pub(crate) fn or_blank(mut self) -> Self {
        let me = self.incarnation;
        if self.learners.iter().any(|peer| peer.incarnation == me) {
            self.voters.clear();
            self.learners.clear();
            self.name = None;
        }
        self
    }

    /// As the metadata says it. `name` is by which others know this node.
    pub(crate) fn update_from(mut self, member_list: &MemberList, name: Option<String>) -> Self {
        let founded = ClusterView {
            cluster: [0; 16],
            members: member_list.members.clone(),
            next_replica: member_list.next_replica,
        };
        let before = self.clone();
        self = self.of(&founded);
        self.level = self.level.max(member_list.level);
        if member_list.members.len() > 1 || self.name.is_some() {
            self.name = name.or(self.name);
        }
        for peer in self.all_mut() {
            let mut known = before.all();
            // With another replica, it is another node: ids of nodes that were removed may be given out again.
            let Some(known) = known.find(|known| known.replica == peer.replica) else {
                continue;
            };
            if peer.name.is_empty() {
                peer.name.clone_from(&known.name);
            }
            if peer.name == known.name {
                peer.address = known.address;
            }
            // An initial member that has not registered yet, or a member that has come back and not registered again.
            if peer.incarnation == 0 || succeeds(known.incarnation, peer.incarnation) {
                peer.incarnation = known.incarnation;
            }
        }
        self
    }

    /// With those that have joined since this directory was in use, as another member tells them. Which of them
    /// vote is said by the metadata.
    pub(crate) fn meet(mut self, founded: &ClusterView) -> Self {
        let is_new = |member: &&MemberInfo| {
            let mut all = self.all();
            !member.name.is_empty() && all.all(|peer| peer.replica.node.0 != member.node)
        };
        let met = founded.members.iter().filter(is_new).cloned().collect();
        self.learners.extend(peers(met));
        self.without_twins()
    }

    /// All members of the cluster, this one among them.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Peer> {
        self.voters.iter().chain(&self.learners)
    }

    pub(crate) fn all_mut(&mut self) -> impl Iterator<Item = &mut Peer> {
        self.voters.iter_mut().chain(&mut self.learners)
    }

    /// This directory among them. None before the node belongs to a cluster.
    pub(crate) fn me(&self) -> Option<&Peer> {
        self.all().find(|peer| peer.incarnation == self.incarnation)
    }

    /// The cluster of this id, as others are told of it.
    pub(crate) fn founded(&self, cluster: [u8; 16]) -> ClusterView {
        let told = |peer: &Peer, is_learner| MemberInfo {
            node: peer.replica.node.0,
            name: peer.name.clone(),
            incarnation: peer.incarnation,
            replica: peer.replica.id,
            is_learner,
            is_new: false,
        };
        let voters = self.voters.iter().map(|peer| told(peer, false));
        let learners = self.learners.iter().map(|peer| told(peer, true));
        ClusterView {
            cluster,
            members: voters.chain(learners).collect(),
            next_replica: 0,
        }
    }

    /// None if the directory has no such file.
    ///
    /// # Errors
    /// What is wrong with the file, as the end of a sentence that begins with its name.
    pub(crate) async fn load(rt: &Runtime, dir: &Path) -> Result<Option<Self>, FileError> {
        Self::parse(rt.read_small(&dir.join(NAME)).await)
    }

    /// As [`Member::load`], for the checks of settings before a node starts. It blocks.
    pub(crate) fn peek(dir: &Path) -> Result<Option<Self>, FileError> {
        Self::parse(fs::read(dir.join(NAME)))
    }

    #[cfg(test)]
    pub(crate) fn put(&self, dir: &Path) {
        fs::write(
            dir.join(NAME),
            super::sealed::seal(&Stored::from(self)).unwrap(),
        )
        .unwrap();
    }

    fn parse(read: io::Result<Vec<u8>>) -> Result<Option<Self>, FileError> {
        let bytes = match read {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(FileError::Unreadable(error)),
        };
        unseal_at::<Stored>(&bytes, VERSION_WITH_TLS)?
            .try_into()
            .map(Some)
    }

    /// Durable when it returns.
    ///
    /// # Errors
    /// What failed, with the file's name.
    pub(crate) async fn save(&self, rt: &Runtime, dir: &Path) -> Result<(), Error> {
        let shown = dir.join(NAME);
        write(rt, dir, NAME, &Stored::from(self))
            .await
            .with_context(|| format!("write {}", shown.display()))
    }
}

/// Those of the metadata.
pub(crate) fn replicas(peers: &[Peer]) -> Vec<Replica> {
    peers.iter().map(|peer| peer.replica).collect()
}

fn peers(members: Vec<MemberInfo>) -> Vec<Peer> {
    let peer = |member: MemberInfo| Peer {
        replica: Replica {
            node: NodeId(member.node),
            id: member.replica,
        },
        name: member.name,
        incarnation: member.incarnation,
        address: None,
    };
    members.into_iter().map(peer).collect()
}

fn hex(number: u64) -> String {
    format!("{number:016x}")
}

fn unhex(text: &str) -> Result<u64, FileError> {
    let number = u64::from_str_radix(text, 16).ok().filter(|n| *n != 0);
    number.ok_or_else(|| FileError::invalid_field("an incarnation is no number"))
}

impl From<&Peer> for StoredPeer {
    fn from(peer: &Peer) -> Self {
        Self {
            id: peer.replica.id,
            node: peer.replica.node.0,
            name: peer.name.clone(),
            incarnation: hex(peer.incarnation),
            address: peer.address,
        }
    }
}

impl TryFrom<StoredPeer> for Peer {
    type Error = FileError;

    fn try_from(stored: StoredPeer) -> Result<Self, FileError> {
        Ok(Self {
            replica: Replica {
                node: NodeId(stored.node),
                id: stored.id,
            },
            name: stored.name,
            incarnation: unhex(&stored.incarnation)?,
            address: stored.address,
        })
    }
}

impl From<&Member> for Stored {
    fn from(member: &Member) -> Self {
        Self {
            version: match (member.learners.is_empty(), member.replaces) {
                _ if member.tls != Stage::Off => VERSION_WITH_TLS,
                _ if member.recovers.is_some() => VERSION_THAT_RECOVERS,
                (false, _) => VERSION_WITH_LEARNERS,
                (true, true) => VERSION_THAT_REPLACES,
                (true, false) => VERSION,
            },
            incarnation: hex(member.incarnation),
            level: member.level,
            name: member.name.clone(),
            voters: member.voters.iter().map(StoredPeer::from).collect(),
            learners: member.learners.iter().map(StoredPeer::from).collect(),
            replaces: member.replaces,
            recovers: member.recovers.map(|cluster| cluster.to_string()),
            tls: Some(member.tls).filter(|stage| *stage != Stage::Off),
        }
    }
}

impl TryFrom<Stored> for Member {
    type Error = FileError;

    fn try_from(stored: Stored) -> Result<Self, FileError> {
        if stored.level > LEVEL {
            return Err(FileError::UnsupportedFeatureLevel(stored.level));
        }
        let peers = |stored: Vec<StoredPeer>| -> Result<Vec<Peer>, FileError> {
            stored.into_iter().map(Peer::try_from).collect()
        };
        Ok(Self {
            incarnation: unhex(&stored.incarnation)?,
            level: stored.level,
            name: stored.name,
            voters: peers(stored.voters)?,
            learners: peers(stored.learners)?,
            replaces: stored.replaces,
            tls: stored.tls.unwrap_or_default(),
            recovers: match stored.recovers {
                Some(id) => Some(
                    id.parse()
                        .map_err(|()| FileError::invalid_field("an id is none"))?,
                ),
                None => None,
            },
        })
    }
}

#[cfg(test)]
#[path = "member_test.rs"]
mod tests;
