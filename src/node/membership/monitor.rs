//! A member keeps up with who else is one, and looks after those that it doesn't hear. One may come back with an
//! empty data directory: see [`crate::rejoin`]. Or this node itself has another directory by now, or was removed
//! from the cluster, and this directory is out.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use corelog_base::{NodeId, succeeds};
use corelog_cluster::ClusterId;
use corelog_peers::{Directories, Introduction, Secret};
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::sleep;

use crate::callers::{attend, knows};
use crate::cores::Plan;
use crate::end::End;
use crate::founding::{ask, call};
use crate::identity::Identity;
use crate::member::{Member, Peer};
use crate::recover::went_on;
use crate::roll::{Desk, Roll};
use crate::way::Ways;
use crate::{removal, rival};

/// Between two questions to a node that is not heard.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// Every so many looks, one that is heard is asked all the same: it may know that this node was removed.
const LOOKS_PER_QUESTION: u32 = 10;
/// A node that runs is heard again sooner, whatever its connections have suffered.
const SILENCE_MIN: Duration = Duration::from_secs(2);

/// What somebody says who is at the address of a member.
struct Heard {
    node: NodeId,
    says: Introduction,
    /// For how long somebody answers there, and the member is not heard.
    silent: Duration,
}

/// What follows from that.
#[derive(PartialEq, Eq, Debug)]
enum News {
    Nothing,
    /// The member has lost its data directory, and comes back with this incarnation.
    Back(u64),
    /// The same, but its version of corelog can't read the metadata.
    Older(u64),
    /// This node's own directory is out.
    Out,
    /// This node is no member any more.
    Removed,
    /// The member has left for a cluster of its own, and has everything that it had.
    WentOn(ClusterId),
    /// A node with the member's name has formed a cluster of its own, or is about to.
    Alone,
}

/// Runs until it is dropped, unless this data directory is out; then it says so.
pub(crate) async fn watch(plan: Arc<Plan>, identity: Identity, member: Member, desk: Desk) -> End {
    let Some(Ways {
        secret,
        directories,
        ..
    }) = &plan.ways
    else {
        return pending().await;
    };
    let mut roll = desk.roll.clone();
    let (caller, mut callers) = mpsc::channel(1);
    // A member that is not heard calls again.
    let attending = attend(directories, secret, &desk, |says| {
        drop(caller.try_send(says))
    });
    let (told, mut heard) = mpsc::channel(1);
    let mut watch = Watch {
        dir: &plan.dir,
        name: plan.node.peers.as_ref().map(ToString::to_string),
        directories,
        secret,
        identity,
        member,
        roll: Roll::default(),
        told,
        tasks: JoinSet::new(),
        looks: BTreeMap::new(),
        went_on: BTreeSet::new(),
        older: BTreeMap::new(),
    };
    watch.look_after_all();
    // One piece of news at a time: the next one waits until the last one is written down.
    let watching = async {
        loop {
            let out = tokio::select! {
                Some(heard) = heard.recv() => watch.hear(heard).await,
                Some(says) = callers.recv() => {
                    watch.called_by(&says, &plan.rival).await;
                    None
                }
                Ok(()) = roll.changed() => {
                    let roll = roll.borrow_and_update().clone();
                    watch.keep_up(roll).await
                }
            };
            if let Some(why) = out {
                return why;
            }
        }
    };
    tokio::select! {
        why = watching => why,
        why = plan.outdated.restart() => why,
        () = attending => pending().await,
    }
}

struct Watch<'a> {
    dir: &'a Path,
    /// By which others know this node.
    name: Option<String>,
    directories: &'a Directories,
    secret: &'a Secret,
    identity: Identity,
    member: Member,
    /// What the metadata has said last.
    roll: Roll,
    told: mpsc::Sender<Heard>,
    tasks: JoinSet<()>,
    /// Who looks after each other member, and under which name.
    looks: BTreeMap<NodeId, (String, AbortHandle)>,
    /// Members that have left for a cluster of their own.
    went_on: BTreeSet<NodeId>,
    /// Members that can't come back because of their version, and the directories with which that was logged.
    older: BTreeMap<NodeId, u64>,
}

impl Watch<'_> {
    fn look_after_all(&mut self) {
        let others = self
            .member
            .all()
            .map(|peer| (peer.replica.node, &peer.name));
        let others = others.filter(|(node, _)| *node != self.identity.node);
        let others: BTreeMap<NodeId, &String> = others.collect();
        self.looks.retain(|node, (name, task)| {
            let stays = others.get(node) == Some(&&*name);
            if !stays {
                task.abort();
            }
            stays
        });
        for (node, name) in others {
            if !self.looks.contains_key(&node) {
                let (secret, directories) = (self.secret.clone(), self.directories.clone());
                let looking =
                    look_after(node, name.clone(), secret, directories, self.told.clone());
                let task = self.tasks.spawn(looking);
                self.looks.insert(node, (name.clone(), task));
            }
        }
        while self.tasks.try_join_next().is_some() {}
    }

    /// Gives why this directory is out, if it is.
    async fn hear(&mut self, heard: Heard) -> Option<End> {
        match news(self.identity, &self.member, &heard) {
            News::Nothing => {
                self.meet(&heard.says);
                None
            }
            News::Back(incarnation) => {
                // From here on the old directory is out, so that nothing comes of it while this is written.
                if self.directories.replace(heard.node, incarnation) {
                    let noted = note(self.dir, &mut self.member, heard.node, incarnation).await;
                    if let Err(why) = noted {
                        tracing::warn!("a member that has lost its data has to wait: {why}");
                        return None;
                    }
                    self.tell();
                    let (node, name) = (heard.node.0, heard.says.name);
                    tracing::info!(node, name, "a member comes back without its data");
                }
                None
            }
            News::Older(incarnation) => {
                if self.older.insert(heard.node, incarnation) != Some(incarnation) {
                    let (level, name) = (self.member.level, heard.says.name);
                    tracing::warn!(
                        "the cluster has reached level {level}, and {name} comes back without its data and with an \
                         older version of corelog, which doesn't know it: start a newer one there"
                    );
                }
                None
            }
            News::Out => Some(End::Failed(format!(
                "node {} of cluster {} has another data directory since {dir} was in use. Keep this one: it may have \
                 the only replica of some partitions. If the other one came from a start without the disk, run \
                 `corelog log reclaim {dir}` and start again. Otherwise start the node from the other one",
                self.identity.node,
                self.identity.cluster,
                dir = self.dir.display()
            ))),
            News::Alone => {
                if let Some(me) = self.name.clone() {
                    let secret = self.secret.clone();
                    // It is called again after the next look.
                    let calling = async move { drop(call(&heard.says.name, &secret, &me).await) };
                    self.tasks.spawn(calling);
                    while self.tasks.try_join_next().is_some() {}
                }
                None
            }
            News::Removed => Some(self.removed().await),
            News::WentOn(cluster) => {
                if self.went_on.insert(heard.node) {
                    let (node, name) = (heard.node.0, heard.says.name);
                    tracing::warn!(
                        node,
                        name,
                        "a member was recovered with `corelog log recover`, and goes on alone as cluster {cluster}: \
                         what clients write there is missing here. Stop it if that was a mistake"
                    );
                }
                None
            }
        }
    }

    /// A member of some cluster has called. `noted` gets why this node takes no more writes, if that follows.
    async fn called_by(&self, says: &Introduction, noted: &OnceLock<String>) {
        let me = (self.identity, &self.member);
        let name = self.name.as_deref();
        if let Some(why) = name.and_then(|name| rival::judge(self.dir, me, name, says))
            && noted.set(why.clone()).is_ok()
        {
            tracing::error!("{why}");
            rival::note(self.dir, why).await;
        }
    }

    /// Without the metadata, this node can't know who has joined while it was away. One of those may lead the
    /// metadata, and could only say so if this node knew where it is.
    fn meet(&mut self, says: &Introduction) {
        let founded = says.founded.as_ref();
        let founded = founded.filter(|founded| founded.cluster == self.identity.cluster.0);
        if let Some(founded) = founded.filter(|_| self.roll.members.is_empty()) {
            let met = self.member.clone().meet(founded);
            if met != self.member {
                self.member = met;
                self.look_after_all();
                self.tell();
            }
        }
    }

    /// Takes over what the metadata says of the members. Gives why this directory is out, if it is.
    async fn keep_up(&mut self, roll: Roll) -> Option<End> {
        let me = self.identity.node.0;
        if roll.members.iter().all(|member| member.node != me) {
            // Metadata from before this node was let in lack it too, and a removal is for good.
            let me = self.member.me();
            if me.is_some_and(|me| me.replica.id >= roll.next_replica) {
                return None;
            }
            return Some(self.removed().await);
        }
        let next = self.member.clone().keep_up(&roll, self.name.clone());
        if next != self.member {
            for (one, other, what) in [
                (&next, &self.member, "a node has joined the cluster"),
                (&self.member, &next, "a node has left the cluster"),
            ] {
                let is_in = |peer: &&Peer| other.all().any(|o| o.replica.node == peer.replica.node);
                for peer in one.all().filter(|peer| !is_in(peer)) {
                    tracing::info!(node = peer.replica.node.0, name = peer.name, "{what}");
                }
            }
            let is_known = |peer: &&Peer| self.member.all().any(|o| o.replica == peer.replica);
            for peer in next
                .all()
                .filter(|peer| !is_known(peer) && peer.incarnation != 0)
            {
                self.directories.admit(peer.replica.node, peer.incarnation);
            }
            if let Err(why) = next.write_down(self.dir).await {
                tracing::warn!("the next start may look for nodes that have gone: {why}");
            }
            self.member = next;
            self.look_after_all();
        }
        self.roll = roll;
        self.tell();
        None
    }

    /// What others are answered from now on.
    fn tell(&self) {
        let mut founded = self.member.founded(self.identity.cluster.0);
        founded.next_replica = self.roll.next_replica;
        for member in &mut founded.members {
            let mut known = self.roll.members.iter();
            member.is_new = known.any(|known| known.node == member.node && known.is_new);
        }
        self.directories.found(founded);
    }

    async fn removed(&self) -> End {
        removal::note(self.dir, self.identity).await;
        End::Removed(removal::words(self.identity))
    }
}

async fn look_after(
    node: NodeId,
    name: String,
    secret: Secret,
    directories: Directories,
    told: mpsc::Sender<Heard>,
) {
    let mut last = Instant::now();
    for look in 1u32.. {
        sleep(LOOK_EVERY).await;
        if directories.is_heard(node) {
            last = Instant::now();
            if !look.is_multiple_of(LOOKS_PER_QUESTION) {
                continue;
            }
        }
        let Ok(says) = ask(&name, &secret).await else {
            last = Instant::now();
            continue;
        };
        let silent = last.elapsed();
        if told.send(Heard { node, says, silent }).await.is_err() {
            return;
        }
    }
}

fn news(identity: Identity, member: &Member, heard: &Heard) -> News {
    let Heard { node, says, silent } = heard;
    let cluster = Some(identity.cluster.0);
    if let Some(founded) = &says.founded
        && Some(founded.cluster) == cluster
    {
        let mut members = founded.members.iter();
        let me = members.find(|member| member.node == identity.node.0);
        // A node that was away may still know an earlier one that had this id. That says nothing of this one.
        let is_earlier = me
            .zip(member.me())
            .is_some_and(|(known, me)| known.replica < me.replica.id);
        match (me, member.me()) {
            _ if is_earlier => {}
            (Some(me), _) if succeeds(me.incarnation, member.incarnation) => return News::Out,
            (None, Some(me)) if me.replica.id < founded.next_replica => return News::Removed,
            _ => {}
        }
    }
    if let Some(cluster) = went_on(identity, member, says) {
        return News::WentOn(cluster);
    }
    let is_here = says.agreed == cluster || says.founded.as_ref().map(|f| f.cluster) == cluster;
    let known = member.all().find(|peer| peer.replica.node == *node);
    let is_alone = match &says.founded {
        Some(founded) => founded.members.len() == 1,
        None => says.join.len() == 1,
    };
    if is_alone && !is_here && known.is_some_and(|known| known.name == says.name) {
        return News::Alone;
    }
    // It may have become a new member, because its old directory was given up.
    let founded = says.founded.as_ref();
    let is_another =
        founded.is_some_and(|f| f.node_of(says.incarnation).is_some_and(|n| n != *node));
    let is_later = known.is_some_and(|known| {
        !is_another && known.name == says.name && succeeds(says.incarnation, known.incarnation)
    });
    match is_here && is_later && *silent >= SILENCE_MIN {
        true if knows(says, member.level) => News::Back(says.incarnation),
        true => News::Older(says.incarnation),
        false => News::Nothing,
    }
}

/// Writes down with which directory another member takes part. Durable when it returns.
async fn note(
    dir: &Path,
    member: &mut Member,
    node: NodeId,
    incarnation: u64,
) -> Result<(), String> {
    let mut noted = member.clone();
    for peer in noted.all_mut() {
        if peer.replica.node == node {
            peer.incarnation = incarnation;
        }
    }
    noted.write_down(dir).await?;
    *member = noted;
    Ok(())
}

#[cfg(test)]
#[path = "watch_test.rs"]
mod tests;

#[cfg(test)]
#[path = "watch_disk_test.rs"]
mod disk_tests;
