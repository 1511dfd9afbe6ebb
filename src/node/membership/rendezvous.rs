//! A member that starts looks for the others: under the names that it has stored, those of `--join`, and those that
//! other members tell it. All members that it knew may have moved or been replaced meanwhile.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_cluster::ClusterId;
use corelog_peers::{Credentials, Introduction, MemberInfo};
use corelog_rt::{Runtime, Task};
use tokio::sync::{mpsc, watch};

use crate::config::Settings;
use crate::data_dir::identity::Identity;
use crate::data_dir::member::Member;
use crate::error::Error;
use crate::membership::decision::waits_for;
use crate::membership::formation_driver::Heard;
use crate::membership::query::{ASK_EVERY, ASKERS_MAX, ask, call};
use crate::membership::secession::{SAVE, seceded_to};
use crate::membership::sightings::misses;

const NOT_ASKED: &str = "not asked yet";
const UNKNOWN: &str = "doesn't list this node. If the cluster was restored from before this node joined, keep this data \
                       directory, and join with an empty one";
/// How often a member is called that doesn't know this node under its name.
const CALL_EVERY: Duration = Duration::from_millis(500);
/// How often any other one is called. It asks back, and so tells whether it can reach this node.
const CHECK_EVERY: Duration = Duration::from_secs(3);
/// Far more than the members of any cluster have had during one start.
const NAMES_MAX: usize = 1024;

/// The outcome of the latest query to each peer name. `None` until the first query has finished.
type LatestResponses = BTreeMap<String, Option<Result<Introduction, String>>>;

/// Who starts.
pub(crate) struct Rendezvous<'a> {
    pub(crate) settings: &'a Settings,
    pub(crate) identity: Identity,
    pub(crate) member: &'a Member,
    /// By which others are to know this node.
    pub(crate) name: Option<String>,
}

impl Rendezvous<'_> {
    /// `waits` is told which voters are missing, and `monitor` what members answer. Runs until it is dropped, unless
    /// this data has nothing to do with the nodes that run.
    pub(crate) async fn run(
        &self,
        rt: &Runtime,
        waits: &watch::Sender<Option<String>>,
        monitor: mpsc::Sender<Introduction>,
    ) -> Error {
        let known = self.member.founded(self.identity.cluster.0).members;
        let (mine, others): (Vec<_>, Vec<_>) = known
            .into_iter()
            .partition(|one| one.node == self.identity.node.0);
        let (Some(me), Some(name)) = (mine.into_iter().next(), self.name.clone()) else {
            return std::future::pending().await;
        };
        let me = MemberInfo { name, ..me };
        let voters = others.into_iter().filter(|one| !one.is_learner);
        let join = self.settings.join.iter().map(ToString::to_string);
        let mut names: Vec<String> = voters.map(|voter| voter.name).chain(join).collect();
        let (told, mut answers) = mpsc::channel(ASKERS_MAX);
        let mut heard = BTreeMap::new();
        let mut tasks = Vec::new();
        loop {
            for name in std::mem::take(&mut names) {
                if !heard.contains_key(&name) && heard.len() < NAMES_MAX {
                    heard.insert(name.clone(), None);
                    let credentials = self.settings.credentials();
                    let cluster = self.identity.cluster;
                    let me = (cluster, me.clone());
                    let told = told.clone();
                    tasks.push(Task::spawn(rt, async |rt| {
                        seek(rt, name, credentials, me, told).await
                    }));
                }
            }
            waits.send_replace(Some(words(
                self.identity,
                self.member,
                &self.voters(&heard),
            )));
            let (name, answer) = answers.recv().await.expect("this task has a sender");
            if let Some(says) = answer
                .as_ref()
                .ok()
                .filter(|says| self.is_other_member(says))
            {
                let members = says.founded.iter().flat_map(|cluster| &cluster.members);
                let others = members.filter(|one| one.node != me.node && !one.name.is_empty());
                names.extend(others.map(|one| one.name.clone()));
                // The same node is asked again.
                drop(monitor.try_send(says.clone()));
            }
            heard.insert(name, Some(answer));
            if !self.has_hope(&heard)
                && let Some(why) = stranger(self.identity, self.member, &self.voters(&heard))
            {
                return why.into();
            }
        }
    }

    fn is_other_member(&self, says: &Introduction) -> bool {
        let cluster = says.founded.as_ref().map(|of| ClusterId(of.cluster));
        cluster == Some(self.identity.cluster) && says.incarnation != self.member.incarnation
    }

    /// The answer of each other voter, wherever it has answered.
    fn voters(&self, heard: &LatestResponses) -> Vec<Heard> {
        let others = self
            .member
            .voters
            .iter()
            .filter(|voter| voter.replica.node != self.identity.node);
        let answer = |name: &String, incarnation| {
            let is_it =
                |says: &Introduction| says.incarnation == incarnation && self.is_other_member(says);
            let found = heard
                .iter()
                .find(|(_, answer)| matches!(answer, Some(Ok(peer)) if is_it(peer)));
            let (name, answer) = found.or_else(|| heard.get_key_value(name))?;
            let pending = || Err(NOT_ASKED.to_owned());
            Some((name.clone(), answer.clone().unwrap_or_else(pending)))
        };
        others
            .filter_map(|voter| answer(&voter.name, voter.incarnation))
            .collect()
    }

    /// Whether the cluster may be at other names than the stored ones. Anybody may have those by now.
    fn has_hope(&self, heard: &LatestResponses) -> bool {
        let mut unknown = heard
            .iter()
            .filter(|(name, _)| self.member.all().all(|peer| peer.name != **name));
        unknown.any(|(_, answer)| match answer {
            Some(Ok(peer)) => self.is_other_member(peer),
            Some(Err(_)) => false,
            None => true,
        })
    }
}

/// Asks one name again and again. An answer's `refuses` says why that member can't reach this node.
async fn seek(
    rt: &Runtime,
    name: String,
    credentials: Credentials,
    (cluster, me): (ClusterId, MemberInfo),
    told: mpsc::Sender<Heard>,
) {
    let mut called = rt.now();
    let mut refuses = None;
    let mut every = None;
    loop {
        let is_due = every.is_some_and(|every| rt.now().since(called) >= every);
        let mut answer = if is_due {
            call(rt, &name, &credentials, &me.name).await
        } else {
            ask(rt, &name, &credentials).await
        };
        every = None;
        if let Ok(says) = &mut answer
            && says
                .founded
                .as_ref()
                .is_some_and(|of| of.cluster == cluster.0)
            && says.incarnation != me.incarnation
        {
            if is_due {
                (called, refuses) = (rt.now(), says.refuses.take());
            }
            says.refuses.clone_from(&refuses);
            every = Some(if misses(says, cluster.0, &me) {
                CALL_EVERY
            } else {
                CHECK_EVERY
            });
        }
        let answer = answer.map_err(|why| why.to_string());
        if told.send((name.clone(), answer)).await.is_err() {
            return;
        }
        rt.sleep(ASK_EVERY).await;
    }
}

fn words(identity: Identity, member: &Member, others: &[Heard]) -> String {
    let missing = others.iter().filter_map(|(name, answer)| {
        let why = match answer {
            Err(why) => why.clone(),
            Ok(says) => match seceded_to(identity, member, says) {
                Some(cluster) => format!("went on without this node as cluster {cluster}: {SAVE}"),
                None if is_unknown_to(identity, says) => UNKNOWN.to_owned(),
                None => says.refuses.clone()?,
            },
        };
        Some((name, why))
    });
    let missing: Vec<_> = missing.collect();
    let silent = missing.iter().map(|(name, why)| (*name, &**why));
    waits_for(silent).unwrap_or_else(|| "waits for the cluster's metadata".into())
}

fn is_unknown_to(identity: Identity, says: &Introduction) -> bool {
    let founded = says
        .founded
        .as_ref()
        .filter(|of| of.cluster == identity.cluster.0);
    founded.is_some_and(|of| of.members.iter().all(|one| one.node != identity.node.0))
}

/// So many of this cluster's members belong to another cluster that the rest is no majority: whoever copied a
/// directory took the wrong one.
fn stranger(identity: Identity, member: &Member, others: &[Heard]) -> Option<String> {
    let founded = |(name, answer): &Heard| {
        let cluster = ClusterId(answer.as_ref().ok()?.founded.as_ref()?.cluster);
        (cluster != identity.cluster).then(|| (cluster, name.clone()))
    };
    let elsewhere: Vec<(ClusterId, String)> = others.iter().filter_map(founded).collect();
    let (cluster, _) = elsewhere.first()?;
    if elsewhere.len() * 2 < member.voters.len() {
        return None;
    }
    let says = |(name, answer): &Heard| {
        let cluster = seceded_to(identity, member, answer.as_ref().ok()?)?;
        Some(format!(
            "{name} went on without this node as cluster {cluster}: {SAVE}"
        ))
    };
    if let Some(why) = others.iter().find_map(says) {
        return Some(why);
    }
    let names: Vec<&str> = elsewhere.iter().map(|(_, name)| &**name).collect();
    Some(format!(
        "this data directory belongs to cluster {}, and {} to cluster {cluster}: start each node from \
         its own data directory",
        identity.cluster,
        names.join(" and ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use corelog_base::NodeId;
    use corelog_cluster::LEVELS;
    use corelog_peers::ClusterView;

    /// So many of a cluster's nodes, this one included, answer from another cluster.
    fn check(nodes: i32, elsewhere: usize, ends: bool) {
        let member = |node: i32| MemberInfo {
            node,
            name: format!("{node}:1"),
            incarnation: u64::from(node.unsigned_abs()),
            replica: 0,
            is_learner: false,
            is_new: false,
        };
        let members: Vec<MemberInfo> = (1..=nodes).map(member).collect();
        let founded = |cluster| ClusterView {
            cluster: [cluster; 16],
            members: members.clone(),
            next_replica: 0,
        };
        let answer = |(number, member): (usize, &MemberInfo)| {
            let cluster = if number < elsewhere { 8 } else { 7 };
            let about = Introduction {
                incarnation: member.incarnation,
                name: member.name.clone(),
                join: Vec::new(),
                node_id: None,
                cores: 1,
                versions: LEVELS,
                agreed: None,
                founded: Some(founded(cluster)),
                hears: None,
                refuses: None,
                history: None,
            };
            (member.name.clone(), Ok(about))
        };
        let others: Vec<Heard> = members[1..].iter().enumerate().map(answer).collect();
        let identity = Identity {
            node: NodeId(1),
            cluster: ClusterId([7; 16]),
        };
        let why = stranger(identity, &Member::new().of(&founded(7)), &others);
        assert_eq!(why.is_some(), ends, "{elsewhere} of {nodes}: {why:?}");
    }

    #[test]
    fn a_start_ends_once_no_majority_can_come() {
        for (nodes, elsewhere) in [(2, 1), (3, 2), (4, 2), (5, 3)] {
            check(nodes, elsewhere - 1, false);
            check(nodes, elsewhere, true);
        }
    }
}
