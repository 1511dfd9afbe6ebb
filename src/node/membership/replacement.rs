//! Decides whether a node with an empty data directory takes its place in its cluster again. Pure, as
//! [`crate::membership::formation`], which asks this once a node has answered that belongs to a cluster.
//!
//! The node keeps its id and the ids of its replicas. So the old directory must never take part again,
//! because others would count the promises of both as those of one. The node gets in like this:
//!
//! 1. It waits until all other members answer, and none of them hears the old directory.
//! 2. It takes an incarnation that succeeds the old one, and tells it to those that ask.
//! 3. Each member writes that incarnation down, and hears no other one from then on: see [`crate::membership::monitor`].
//! 4. Once all of them have done so, the node is a member again.
//!
//! It must be all and not a majority: the old directory and a member that knows nothing could be a majority
//! of some partition. And a member that is away may have the vote of the old directory, and soon lead by it. If it is
//! away for long, somebody can give up the old directory with `corelog cluster remove`. Then the node becomes a new
//! member with ids of its own, for which a majority is enough. A member that has lost its directory, too, learns the incarnation when it gets in.

use std::collections::BTreeMap;

use corelog_base::succeeds;
use corelog_cluster::ClusterId;
use corelog_peers::{ClusterView, Introduction, MemberInfo};

use crate::membership::decision::{Decision, waits_for};

/// The latest from each name, or why there is no answer.
pub(crate) type Answers = BTreeMap<String, Result<Introduction, String>>;

/// The cluster that others belong to, with all that any of them takes for a member, the latest data directory of
/// each, and one of those that have answered. None if nobody has answered that belongs to a cluster.
///
/// # Errors
/// They belong to different ones.
pub(crate) fn cluster(heard: &Answers) -> Option<Result<(&str, ClusterView), String>> {
    let answers = heard.iter();
    let mut known = answers.filter_map(|(name, answer)| {
        let founded = answer.as_ref().ok()?.founded.as_ref()?;
        Some((name, founded))
    });
    let (name, first) = known.next()?;
    let mut latest = first.clone();
    for (other, founded) in known {
        if founded.cluster != latest.cluster {
            return Some(Err(format!(
                "{name} belongs to cluster {}, and {other} to cluster {}: correct the names in --join, or stop the nodes \
                 of the cluster that you have given up",
                ClusterId(latest.cluster),
                ClusterId(founded.cluster)
            )));
        }
        latest = merge(latest, founded.clone());
    }
    Some(Ok((name, latest)))
}

/// The view that knows the newest member says who votes.
///
/// A node id may be given out again, but a replica's id never is. So two entries with different replicas are different
/// members, and the later one counts as a whole. A node that took the earlier replica's id would ignore its leader.
fn merge(one: ClusterView, other: ClusterView) -> ClusterView {
    let newest = |view: &ClusterView| view.members.iter().map(|member| member.replica).max();
    let (mut latest, earlier) = if newest(&other) > newest(&one) {
        (other, one)
    } else {
        (one, other)
    };
    for told in earlier.members {
        let mut members = latest.members.iter_mut();
        match members.find(|member| member.node == told.node) {
            // Older versions name no replicas.
            Some(member) if told.replica == member.replica || told.replica == 0 => {
                member.is_new &= told.is_new;
                if succeeds(told.incarnation, member.incarnation) {
                    member.incarnation = told.incarnation;
                }
            }
            Some(member) if told.replica > member.replica => *member = told,
            Some(_) => {}
            None => latest.members.push(told),
        }
    }
    latest
}

/// The member with a name. Two have it where one has lost its directory and was given up, and has joined as a new one:
/// then it is the later one.
pub(crate) fn named<'a>(founded: &'a ClusterView, name: &str) -> Option<&'a MemberInfo> {
    let members = founded.members.iter();
    let named = members.filter(|member| member.name == name);
    named.max_by_key(|member| member.replica)
}

/// What the others are, seen from a node that comes back.
#[derive(Default)]
struct Others<'a> {
    /// Those of whom it is not known, with the reason.
    silent: Vec<(&'a String, String)>,
    /// Those that have lost their data directory, too, or have not been a member yet; and whether each decides
    /// on the metadata.
    lost: Vec<(&'a str, bool)>,
    members: Vec<(&'a str, &'a Introduction, &'a ClusterView)>,
}

impl<'a> Others<'a> {
    fn of(mine: &MemberInfo, founded: &'a ClusterView, heard: &'a Answers) -> Self {
        let mut others = Self::default();
        for member in &founded.members {
            let MemberInfo {
                name,
                incarnation,
                is_learner,
                ..
            } = member;
            if member == mine || member.is_new {
                continue;
            }
            let mut silent = |why: &str| others.silent.push((name, why.to_owned()));
            if !name.is_empty() && named(founded, name) != Some(member) {
                // Nobody can ask the directory that was given up. It may be in use somewhere. And members could take the new
                // incarnation for a successor of that one, too: then this node would get the id that was given up.
                silent("its former data directory has not left the cluster yet");
                continue;
            }
            match heard.get(name) {
                None => silent("not asked yet"),
                Some(Err(why)) => silent(why),
                Some(Ok(other)) if other.name != *name => {
                    silent(&format!("{} is there", other.name));
                }
                Some(Ok(other)) => match &other.founded {
                    Some(_) if succeeds(*incarnation, other.incarnation) => {
                        silent("started from an old data directory");
                    }
                    Some(founded) => others.members.push((name, other, founded)),
                    None => others.lost.push((name, !is_learner)),
                },
            }
        }
        others
    }

    /// Nobody is left who could say what the metadata was.
    fn lost_majority(&self, mine: &MemberInfo, founded: &ClusterView) -> Option<String> {
        let voters = founded.members.iter().filter(|member| !member.is_learner);
        let majority = voters.count() / 2 + 1;
        let lost = self.lost.iter().filter(|(_, votes)| *votes).count();
        if lost + usize::from(!mine.is_learner) < majority {
            return None;
        }
        let names: Vec<&str> = self.lost.iter().map(|(name, _)| *name).collect();
        let who = if names.is_empty() {
            "this node has lost its data directory, and with it".to_owned()
        } else {
            format!(
                "{} and this node have lost their data directories, and with them",
                names.join(" and ")
            )
        };
        Some(format!(
            "{who} the controller quorum of cluster {}: start one of them from its old \
             directory. If none is left, stop a member that has its data, and let it go on alone with `corelog log \
             recover`",
            ClusterId(founded.cluster)
        ))
    }
}

/// What a blank node does that has the name of the member `mine` of this cluster.
pub(crate) fn rejoin(
    me: &Introduction,
    mine: &MemberInfo,
    founded: &ClusterView,
    heard: &Answers,
) -> Decision {
    let cluster = ClusterId(founded.cluster);
    if me.node_id.is_some_and(|id| id != mine.node) {
        let name = &me.name;
        let node = mine.node;
        return Decision::Refuse(format!(
            "cluster {cluster} knows {name} as node {node}: leave out --node-id"
        ));
    }
    let others = Others::of(mine, founded, heard);
    for (name, other, _) in &others.members {
        match &other.hears {
            None => {
                return Decision::Refuse(format!(
                    "cluster {cluster} knows {} with another data directory, and {name} runs a version of \
                     corelog that lets no member come back without its data: start this version on {name} \
                     first",
                    me.name
                ));
            }
            Some(hears) if hears.contains(&mine.node) => {
                return Decision::Wait(format!(
                    "{name} has a connection with the node that is {} so far: this one takes its place once \
                     that one is stopped",
                    me.name
                ));
            }
            Some(_) => {}
        }
    }
    if let Some(trouble) = others.lost_majority(mine, founded) {
        return Decision::Wait(trouble);
    }
    let silent = others.silent.iter().map(|(name, why)| (*name, &**why));
    if let Some(waits) = waits_for(silent) {
        return Decision::Wait(format!(
            "{waits}: all members must know that this node comes back without its data. If one stays away, \
             `corelog cluster remove {}` lets this node join as a new one, without --node-id. If the controller quorum \
             is lost for good, a member that has its data can go on alone with `corelog log recover`",
            mine.node
        ));
    }
    let is_later = me.incarnation == mine.incarnation || succeeds(me.incarnation, mine.incarnation);
    if me.agreed != Some(founded.cluster) || !is_later {
        return Decision::Rejoin {
            cluster: founded.cluster,
            lost: mine.incarnation,
        };
    }
    let knows_me = |theirs: &ClusterView| theirs.node_of(me.incarnation).is_some();
    let unaware = others.members.iter().filter(|(_, _, f)| !knows_me(f));
    let unaware: Vec<&str> = unaware.map(|(name, ..)| *name).collect();
    if unaware.is_empty() {
        Decision::Enter(founded.clone())
    } else {
        Decision::Wait(format!(
            "waits for {} to let this node come back without its data",
            unaware.join(" and ")
        ))
    }
}

#[cfg(test)]
#[path = "replacement_test.rs"]
mod tests;
