//! The file `member.json`: this node's incarnation and peer name, and the members of its cluster.
//!
//! It has a checksum like `node.json`. It is written before the node contacts any peer, so an
//! emptied directory is never mistaken for its predecessor.
//!
//! ```text
//! {"version":1,"incarnation":"<16 hex digits>","level":L,"name":"a:9292","voters":[
//!  {"id":1,"node":1,"name":"a:9292","incarnation":"<16 hex digits>","address":"10.0.0.1:9292"},…]}
//! ```
//!
//! | version | adds |
//! |---|---|
//! | 2 | `"replaces":true` |
//! | 3 | `"learners"`, in the form of `"voters"` |
//! | 4 | `"recovers"`, a cluster id |
//! | 5 | `"tls"`, the stage of TLS between nodes |
//!
//! The file gets the lowest version that has all fields in use. So an earlier release refuses it
//! only if it would not understand one of them.
//!
//! Once the cluster is formed, the lists of members follow the metadata. A failed write is retried.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::net::SocketAddr;
use std::path::Path;

use corelog_base::{NodeId, RaftMember, is_later_incarnation};
use corelog_cluster::{ClusterId, FEATURE_LEVEL_MAX};
use corelog_node_error::{Context, Error};
use corelog_peers::{ClusterView, MemberInfo, PeerTlsStage};
use corelog_rt::Runtime;
use serde::{Deserialize, Serialize};

use crate::checksummed_json::{FileError, decode_versioned, write_checksummed};

/// The file in the data directory that stores a [`LocalMember`].
pub const FILE_NAME: &str = "member.json";
/// The feature level of a blank directory, on which every release may start.
pub const INITIAL_FEATURE_LEVEL: u16 = 2;
/// The format version of a `member.json` without any optional field.
const VERSION_BASE: u32 = 1;
/// The format version of `member.json` that adds the field `replaces`.
const VERSION_WITH_REPLACES: u32 = 2;
/// The format version of `member.json` that adds the field `learners`.
const VERSION_WITH_LEARNERS: u32 = 3;
/// The format version of `member.json` that adds the field `recovers`.
const VERSION_WITH_RECOVERS: u32 = 4;
/// The format version of `member.json` that adds the field `tls`. It is the newest one.
const VERSION_WITH_TLS: u32 = 5;

/// This node's membership state, as stored in `member.json`: its incarnation, its peer name, and
/// the last known members of its cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LocalMember {
    /// The random number that identifies this data directory. Never 0.
    pub incarnation: u64,
    /// The highest feature level of the records that the directory may hold.
    pub feature_level: u16,
    /// The `host:port` under which peers reach this node. `None` for a single node without a peer
    /// name.
    pub name: Option<String>,
    /// The members of the controller quorum, sorted by node id.
    ///
    /// Before `node.json` exists, they are the cluster that this node has agreed to form. Only then
    /// may the list be empty.
    pub voters: Vec<ClusterMember>,
    /// The members outside the controller quorum, sorted by node id.
    pub learners: Vec<ClusterMember>,
    /// Whether this directory has replaced a lost one. If so, the node may have cast votes and
    /// acknowledged entries that the directory lacks.
    ///
    /// The flag is never cleared, because any replica that this directory lacks may have voted from
    /// the lost one.
    pub is_replacement: bool,
    /// The id of the new single-node cluster, while a recovery is in progress. The node
    /// can't start until the recovery is complete.
    pub recovery_target: Option<ClusterId>,
    /// The rollout stage of TLS between nodes. It is stored here because nodes connect before they
    /// have the metadata.
    pub tls_stage: PeerTlsStage,
}

/// One node in the stored list of members. It may be the local node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClusterMember {
    /// The node's id, and the id of its replica in the metadata's Raft group.
    pub replica: RaftMember,
    /// The `host:port` under which peers reach the node. Empty for a single node without a peer
    /// name.
    pub name: String,
    /// The random number that identifies the node's data directory.
    pub incarnation: u64,
    /// The address to which the name last resolved. The name may fail to resolve while the whole
    /// cluster starts.
    pub address: Option<SocketAddr>,
}

/// The members of the cluster according to the metadata.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MemberList {
    /// All voters and learners. An initial member that has not registered yet has no name and no
    /// incarnation.
    pub members: Vec<MemberInfo>,
    /// The next replica id to assign. All lower ids have been assigned.
    pub next_replica: u64,
    /// The membership epoch, which increases with each change of the members.
    pub epoch: u32,
    /// The feature level of the metadata's records.
    pub feature_level: u16,
    /// Whether one of the nodes that form a new cluster has not registered yet.
    pub is_forming: bool,
}

/// The JSON form of `member.json`. See [`LocalMember`] for the fields.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StoredLocalMember {
    version: u32,
    /// The data directory's incarnation, as 16 hex digits.
    incarnation: String,
    /// The feature level.
    level: u16,
    name: Option<String>,
    voters: Vec<StoredClusterMember>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    learners: Vec<StoredClusterMember>,
    /// Whether this directory has replaced a lost one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    replaces: bool,
    /// The new cluster id of a recovery that is in progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    recovers: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    tls: Option<PeerTlsStage>,
}

/// The JSON form of a voter or learner in `member.json`.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StoredClusterMember {
    /// The id of the node's metadata replica.
    id: u64,
    node: i32,
    name: String,
    incarnation: String,
    address: Option<SocketAddr>,
}

impl LocalMember {
    /// Returns the state of a new data directory, with `random` as its incarnation.
    pub fn blank(random: u64) -> Self {
        Self {
            incarnation: random.max(1),
            feature_level: INITIAL_FEATURE_LEVEL,
            name: None,
            voters: Vec::new(),
            learners: Vec::new(),
            is_replacement: false,
            recovery_target: None,
            tls_stage: PeerTlsStage::Off,
        }
    }

    /// Returns a blank state with a random incarnation, for tests.
    pub fn for_test() -> Self {
        Self::blank(corelog_base::entropy())
    }

    /// Makes this node the only voter of its cluster.
    pub fn with_sole_voter(mut self, node: NodeId) -> Self {
        self.voters = vec![ClusterMember {
            replica: RaftMember { node, id: 1 },
            name: self.name.clone().unwrap_or_default(),
            incarnation: self.incarnation,
            address: None,
        }];
        self
    }

    /// Replaces the voters and learners with the members of `view`.
    pub fn with_members(mut self, view: &ClusterView) -> Self {
        let mut members = view.members.clone();
        members.sort_by_key(|member| member.node);
        let numbered = (1..).zip(members).map(|(position, member)| MemberInfo {
            replica: match member.replica {
                // Older releases send no replica ids. The position in the list is the id then.
                0 => position,
                replica => replica,
            },
            ..member
        });

        let (learners, voters) = numbered.partition(|member| member.is_learner);
        self.voters = to_cluster_members(voters);
        self.learners = to_cluster_members(learners);
        self.without_duplicate_replicas()
    }

    /// Drops each learner whose replica id belongs to another member too.
    ///
    /// A node that was restored from a backup may assign a replica id a second time, and lists from
    /// both histories may get merged. The local node keeps its id. Otherwise the first member does,
    /// until the metadata decides.
    fn without_duplicate_replicas(mut self) -> Self {
        let local_incarnation = self.incarnation;
        let local_learner =
            self.learners.iter().filter(|peer| peer.incarnation == local_incarnation);
        let mut replica_ids: BTreeSet<u64> =
            self.voters.iter().chain(local_learner).map(|peer| peer.replica.id).collect();

        self.learners.retain(|peer| {
            peer.incarnation == local_incarnation || replica_ids.insert(peer.replica.id)
        });
        self
    }

    /// Discards the members that an interrupted join has saved. Only for a directory without
    /// `node.json`.
    ///
    /// A joining node is a learner, and has promised nothing. It requests admission again, and gets
    /// the same response.
    pub fn without_unfinished_join(mut self) -> Self {
        let local_incarnation = self.incarnation;
        if self.learners.iter().any(|peer| peer.incarnation == local_incarnation) {
            self.voters.clear();
            self.learners.clear();
            self.name = None;
        }
        self
    }

    /// Adopts the members and the feature level from the metadata. `name` is this node's current
    /// peer name.
    pub fn updated_from_metadata(mut self, member_list: &MemberList, name: Option<String>) -> Self {
        let view = ClusterView {
            cluster: [0; 16],
            members: member_list.members.clone(),
            next_replica: member_list.next_replica,
        };

        let before = self.clone();
        self = self.with_members(&view);
        self.feature_level = self.feature_level.max(member_list.feature_level);
        // A single node that has no stored name stays without one, so its next start may choose
        // another.
        if member_list.members.len() > 1 || self.name.is_some() {
            self.name = name.or(self.name);
        }

        for peer in self.members_mut() {
            // Compare replicas and not only node ids: the id of a removed node may be reused.
            let Some(known) = before.members().find(|known| known.replica == peer.replica) else {
                continue;
            };

            if peer.name.is_empty() {
                peer.name.clone_from(&known.name);
            }
            if peer.name == known.name {
                peer.address = known.address;
            }

            // The metadata lags for an initial member that has not registered yet, and for a member
            // that has not registered since it replaced its directory.
            if peer.incarnation == 0 || is_later_incarnation(known.incarnation, peer.incarnation) {
                peer.incarnation = known.incarnation;
            }
        }

        self
    }

    /// Adds the members of a peer's `view` that have joined since this directory was last in use.
    ///
    /// They are added as learners, because only the metadata decides who votes.
    pub fn with_new_members_from(mut self, view: &ClusterView) -> Self {
        let is_new = |member: &&MemberInfo| {
            let mut known = self.members();
            !member.name.is_empty() && known.all(|peer| peer.replica.node.0 != member.node)
        };
        let new_members = view.members.iter().filter(is_new).cloned().collect();
        self.learners.extend(to_cluster_members(new_members));
        self.without_duplicate_replicas()
    }

    /// Returns all voters and learners, including the local node.
    pub fn members(&self) -> impl Iterator<Item = &ClusterMember> {
        self.voters.iter().chain(&self.learners)
    }

    pub fn members_mut(&mut self) -> impl Iterator<Item = &mut ClusterMember> {
        self.voters.iter_mut().chain(&mut self.learners)
    }

    /// Returns the member with this directory's incarnation, or `None` before the node belongs to a
    /// cluster.
    pub fn local_entry(&self) -> Option<&ClusterMember> {
        self.members().find(|peer| peer.incarnation == self.incarnation)
    }

    /// Returns the members in the form that is sent to peers, under the given cluster id.
    pub fn to_cluster_view(&self, cluster: [u8; 16]) -> ClusterView {
        let to_info = |peer: &ClusterMember, is_learner| MemberInfo {
            node: peer.replica.node.0,
            name: peer.name.clone(),
            incarnation: peer.incarnation,
            replica: peer.replica.id,
            is_learner,
            is_new: false,
        };

        let voters = self.voters.iter().map(|peer| to_info(peer, false));
        let learners = self.learners.iter().map(|peer| to_info(peer, true));
        ClusterView { cluster, members: voters.chain(learners).collect(), next_replica: 0 }
    }

    /// Reads `member.json`. Returns `None` if the file doesn't exist.
    ///
    /// # Errors
    /// If the file is unreadable, corrupt, or from a newer release.
    pub(crate) async fn load(rt: &Runtime, dir: &Path) -> Result<Option<Self>, FileError> {
        Self::parse(rt.read_small(&dir.join(FILE_NAME)).await)
    }

    /// Reads `member.json` like `LocalMember::load`, but blocks. The checks of the settings use
    /// it before the node starts.
    pub fn load_blocking(dir: &Path) -> Result<Option<Self>, FileError> {
        Self::parse(fs::read(dir.join(FILE_NAME)))
    }

    /// Writes `member.json` without syncing it, for tests.
    pub fn save_blocking(&self, dir: &Path) {
        fs::write(
            dir.join(FILE_NAME),
            super::checksummed_json::encode_checksummed(&StoredLocalMember::from(self)).unwrap(),
        )
        .unwrap();
    }

    /// Decodes the result of reading `member.json`. Returns `None` if the file doesn't exist.
    fn parse(read: io::Result<Vec<u8>>) -> Result<Option<Self>, FileError> {
        let bytes = match read {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(FileError::Unreadable(error)),
        };
        decode_versioned::<StoredLocalMember>(&bytes, VERSION_WITH_TLS)?.try_into().map(Some)
    }

    /// Durably replaces `member.json`.
    ///
    /// # Errors
    /// If the write fails. The error names the file.
    pub async fn save(&self, rt: &Runtime, dir: &Path) -> Result<(), Error> {
        let path = dir.join(FILE_NAME);
        write_checksummed(rt, dir, FILE_NAME, &StoredLocalMember::from(self))
            .await
            .with_context(|| format!("write {}", path.display()))
    }
}

/// Returns each member's replica in the metadata's Raft group.
pub fn metadata_replicas(peers: &[ClusterMember]) -> Vec<RaftMember> {
    peers.iter().map(|peer| peer.replica).collect()
}

/// Converts members from their wire form. Their addresses are not resolved yet.
fn to_cluster_members(members: Vec<MemberInfo>) -> Vec<ClusterMember> {
    let peer = |member: MemberInfo| ClusterMember {
        replica: RaftMember { node: NodeId(member.node), id: member.replica },
        name: member.name,
        incarnation: member.incarnation,
        address: None,
    };
    members.into_iter().map(peer).collect()
}

fn format_incarnation(incarnation: u64) -> String {
    format!("{incarnation:016x}")
}

/// Parses an incarnation from hex digits. 0 is invalid.
fn parse_incarnation(text: &str) -> Result<u64, FileError> {
    let incarnation = u64::from_str_radix(text, 16).ok().filter(|n| *n != 0);
    incarnation.ok_or_else(|| FileError::invalid_field("invalid incarnation"))
}

impl From<&ClusterMember> for StoredClusterMember {
    fn from(peer: &ClusterMember) -> Self {
        Self {
            id: peer.replica.id,
            node: peer.replica.node.0,
            name: peer.name.clone(),
            incarnation: format_incarnation(peer.incarnation),
            address: peer.address,
        }
    }
}

impl TryFrom<StoredClusterMember> for ClusterMember {
    type Error = FileError;

    fn try_from(stored: StoredClusterMember) -> Result<Self, FileError> {
        Ok(Self {
            replica: RaftMember { node: NodeId(stored.node), id: stored.id },
            name: stored.name,
            incarnation: parse_incarnation(&stored.incarnation)?,
            address: stored.address,
        })
    }
}

impl From<&LocalMember> for StoredLocalMember {
    fn from(member: &LocalMember) -> Self {
        Self {
            version: match (member.learners.is_empty(), member.is_replacement) {
                _ if member.tls_stage != PeerTlsStage::Off => VERSION_WITH_TLS,
                _ if member.recovery_target.is_some() => VERSION_WITH_RECOVERS,
                (false, _) => VERSION_WITH_LEARNERS,
                (true, true) => VERSION_WITH_REPLACES,
                (true, false) => VERSION_BASE,
            },
            incarnation: format_incarnation(member.incarnation),
            level: member.feature_level,
            name: member.name.clone(),
            voters: member.voters.iter().map(StoredClusterMember::from).collect(),
            learners: member.learners.iter().map(StoredClusterMember::from).collect(),
            replaces: member.is_replacement,
            recovers: member.recovery_target.map(|cluster| cluster.to_string()),
            tls: Some(member.tls_stage).filter(|stage| *stage != PeerTlsStage::Off),
        }
    }
}

impl TryFrom<StoredLocalMember> for LocalMember {
    type Error = FileError;

    fn try_from(stored: StoredLocalMember) -> Result<Self, FileError> {
        if stored.level > FEATURE_LEVEL_MAX {
            return Err(FileError::UnsupportedFeatureLevel(stored.level));
        }

        let peers = |stored: Vec<StoredClusterMember>| -> Result<Vec<ClusterMember>, FileError> {
            stored.into_iter().map(ClusterMember::try_from).collect()
        };
        Ok(Self {
            incarnation: parse_incarnation(&stored.incarnation)?,
            feature_level: stored.level,
            name: stored.name,
            voters: peers(stored.voters)?,
            learners: peers(stored.learners)?,
            is_replacement: stored.replaces,
            tls_stage: stored.tls.unwrap_or_default(),
            recovery_target: match stored.recovers {
                Some(id) => {
                    Some(id.parse().map_err(|()| FileError::invalid_field("invalid cluster id"))?)
                }
                None => None,
            },
        })
    }
}

#[cfg(test)]
#[path = "member_test.rs"]
mod tests;
