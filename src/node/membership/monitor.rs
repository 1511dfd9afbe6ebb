//! A member keeps up with who else is one, and looks after those that it doesn't hear. One may come back with an
//! empty data directory: see [`crate::membership::replacement`]. Or this node itself has another directory by now, or was removed
//! from the cluster, and this directory is out.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::path::Path;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use corelog_base::{NodeId, succeeds};
use corelog_cluster::ClusterId;
use corelog_peers::{Directories, Introduction, Secret};
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::sleep;

use crate::data_dir::identity::Identity;
use crate::data_dir::member::{Member, MemberList, Peer};
use crate::data_dir::removal;
use crate::end::End;
use crate::membership::admission::{attend, knows};
use crate::membership::metadata_link::MetadataLink;
use crate::membership::query::{ask, call};
use crate::membership::secession::seceded_to;
use crate::membership::split_brain;
use crate::membership::staleness::Staleness;
use crate::membership::transport::TransportPlan;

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
enum Event {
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

/// What the monitor shares with the rest of the node.
pub(crate) struct Context<'a> {
    pub(crate) dir: &'a Path,
    /// By which others know this node.
    pub(crate) name: Option<String>,
    /// None in a cluster of one that other nodes can't join.
    pub(crate) transport_plan: Option<&'a TransportPlan>,
    /// Gets the reason why this node takes no more writes.
    pub(crate) split_brain: &'a OnceLock<String>,
    pub(crate) staleness: &'a Staleness,
}

/// Runs until it is dropped, unless this data directory is out; then it says so.
pub(crate) async fn monitor(
    context: Context<'_>,
    identity: Identity,
    member: Member,
    link: MetadataLink,
) -> End {
    let Some(TransportPlan {
        secret,
        directories,
        ..
    }) = context.transport_plan
    else {
        return pending().await;
    };
    let mut member_list = link.member_list.clone();
    let (caller, mut callers) = mpsc::channel(1);
    // A member that is not heard calls again.
    let attending = attend(directories, secret, &link, |says| {
        drop(caller.try_send(says))
    });
    let (told, mut heard) = mpsc::channel(1);
    let mut watch = Monitor {
        dir: context.dir,
        name: context.name,
        directories,
        secret,
        identity,
        member,
        member_list: MemberList::default(),
        told,
        tasks: JoinSet::new(),
        looks: BTreeMap::new(),
        seceded_to: BTreeSet::new(),
        older: BTreeMap::new(),
    };
    watch.poll_all();
    // One piece of news at a time: the next one waits until the last one is written down.
    let watching = async {
        loop {
            let out = tokio::select! {
                Some(heard) = heard.recv() => watch.hear(heard).await,
                Some(says) = callers.recv() => {
                    watch.called_by(&says, context.split_brain).await;
                    None
                }
                Ok(()) = member_list.changed() => {
                    let member_list = member_list.borrow_and_update().clone();
                    watch.update_from(member_list).await
                }
            };
            if let Some(why) = out {
                return why;
            }
        }
    };
    tokio::select! {
        why = watching => why,
        why = context.staleness.restart() => why,
        () = attending => pending().await,
    }
}

struct Monitor<'a> {
    dir: &'a Path,
    /// By which others know this node.
    name: Option<String>,
    directories: &'a Directories,
    secret: &'a Secret,
    identity: Identity,
    member: Member,
    /// What the metadata has said last.
    member_list: MemberList,
    told: mpsc::Sender<Heard>,
    tasks: JoinSet<()>,
    /// Who looks after each other member, and under which name.
    looks: BTreeMap<NodeId, (String, AbortHandle)>,
    /// Members that have left for a cluster of their own.
    seceded_to: BTreeSet<NodeId>,
    /// Members that can't come back because of their version, and the directories with which that was logged.
    older: BTreeMap<NodeId, u64>,
}

impl Monitor<'_> {
    fn poll_all(&mut self) {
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
                let looking = poll(node, name.clone(), secret, directories, self.told.clone());
                let task = self.tasks.spawn(looking);
                self.looks.insert(node, (name.clone(), task));
            }
        }
        while self.tasks.try_join_next().is_some() {}
    }

    /// Gives why this directory is out, if it is.
    async fn hear(&mut self, heard: Heard) -> Option<End> {
        match news(self.identity, &self.member, &heard) {
            Event::Nothing => {
                self.meet(&heard.says);
                None
            }
            Event::Back(incarnation) => {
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
            Event::Older(incarnation) => {
                if self.older.insert(heard.node, incarnation) != Some(incarnation) {
                    let (level, name) = (self.member.level, heard.says.name);
                    tracing::warn!(
                        "the cluster has reached feature level {level}, and {name} comes back without its data and with an \
                         older version of corelog, which doesn't know it: start a newer one there"
                    );
                }
                None
            }
            Event::Out => Some(End::Failed(format!(
                "node {} of cluster {} has another data directory since {dir} was in use. Keep this one: it may have \
                 the only replica of some partitions. If the other one came from a start without the disk, run \
                 `corelog log reclaim {dir}` and start again. Otherwise start the node from the other one",
                self.identity.node,
                self.identity.cluster,
                dir = self.dir.display()
            ))),
            Event::Alone => {
                if let Some(me) = self.name.clone() {
                    let secret = self.secret.clone();
                    // It is called again after the next look.
                    let calling = async move { drop(call(&heard.says.name, &secret, &me).await) };
                    self.tasks.spawn(calling);
                    while self.tasks.try_join_next().is_some() {}
                }
                None
            }
            Event::Removed => Some(self.removed().await),
            Event::WentOn(cluster) => {
                if self.seceded_to.insert(heard.node) {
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
        if let Some(why) = name.and_then(|name| split_brain::judge(self.dir, me, name, says))
            && noted.set(why.clone()).is_ok()
        {
            tracing::error!("{why}");
            split_brain::note(self.dir, why).await;
        }
    }

    /// Without the metadata, this node can't know who has joined while it was away. One of those may lead the
    /// metadata, and could only say so if this node knew where it is.
    fn meet(&mut self, says: &Introduction) {
        let founded = says.founded.as_ref();
        let founded = founded.filter(|founded| founded.cluster == self.identity.cluster.0);
        if let Some(founded) = founded.filter(|_| self.member_list.members.is_empty()) {
            let met = self.member.clone().meet(founded);
            if met != self.member {
                self.member = met;
                self.poll_all();
                self.tell();
            }
        }
    }

    /// Takes over what the metadata says of the members. Gives why this directory is out, if it is.
    async fn update_from(&mut self, member_list: MemberList) -> Option<End> {
        let me = self.identity.node.0;
        if member_list.members.iter().all(|member| member.node != me) {
            // Metadata from before this node was let in lack it too, and a removal is for good.
            let me = self.member.me();
            if me.is_some_and(|me| me.replica.id >= member_list.next_replica) {
                return None;
            }
            return Some(self.removed().await);
        }
        let next = self
            .member
            .clone()
            .update_from(&member_list, self.name.clone());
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
            if let Err(why) = next.persist(self.dir).await {
                tracing::warn!("the next start may look for nodes that have gone: {why}");
            }
            self.member = next;
            self.poll_all();
        }
        self.member_list = member_list;
        self.tell();
        None
    }

    /// What others are answered from now on.
    fn tell(&self) {
        let mut founded = self.member.founded(self.identity.cluster.0);
        founded.next_replica = self.member_list.next_replica;
        for member in &mut founded.members {
            let mut known = self.member_list.members.iter();
            member.is_new = known.any(|known| known.node == member.node && known.is_new);
        }
        self.directories.found(founded);
    }

    async fn removed(&self) -> End {
        removal::note(self.dir, self.identity).await;
        End::Removed(removal::words(self.identity))
    }
}

async fn poll(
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

fn news(identity: Identity, member: &Member, heard: &Heard) -> Event {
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
            (Some(me), _) if succeeds(me.incarnation, member.incarnation) => return Event::Out,
            (None, Some(me)) if me.replica.id < founded.next_replica => return Event::Removed,
            _ => {}
        }
    }
    if let Some(cluster) = seceded_to(identity, member, says) {
        return Event::WentOn(cluster);
    }
    let is_here = says.agreed == cluster || says.founded.as_ref().map(|f| f.cluster) == cluster;
    let known = member.all().find(|peer| peer.replica.node == *node);
    let is_alone = match &says.founded {
        Some(founded) => founded.members.len() == 1,
        None => says.join.len() == 1,
    };
    if is_alone && !is_here && known.is_some_and(|known| known.name == says.name) {
        return Event::Alone;
    }
    // It may have become a new member, because its old directory was given up.
    let founded = says.founded.as_ref();
    let is_another =
        founded.is_some_and(|f| f.node_of(says.incarnation).is_some_and(|n| n != *node));
    let is_later = known.is_some_and(|known| {
        !is_another && known.name == says.name && succeeds(says.incarnation, known.incarnation)
    });
    match is_here && is_later && *silent >= SILENCE_MIN {
        true if knows(says, member.level) => Event::Back(says.incarnation),
        true => Event::Older(says.incarnation),
        false => Event::Nothing,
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
    noted.persist(dir).await?;
    *member = noted;
    Ok(())
}

#[cfg(test)]
#[path = "monitor_test.rs"]
mod tests;

#[cfg(test)]
#[path = "monitor_disk_test.rs"]
mod disk_tests;
