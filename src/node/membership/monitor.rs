//! A member keeps track of the others, and polls those that it isn't connected with. One may come back with an empty
//! data directory (see `replacement.rs`), or under another name (see `sightings.rs`). Or this node itself has another
//! directory by now, or was removed from the cluster, and this directory is out.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use corelog_base::NodeId;
use corelog_peers::{ClusterView, Credentials, Directories, Introduction};
use corelog_rt::{Runtime, Task, timeout};
use tokio::sync::{Notify, mpsc};

use crate::data_dir::identity::Identity;
use crate::data_dir::member::{Member, MemberList, Peer};
use crate::data_dir::removal;
use crate::end::End;
use crate::error::Error;
use crate::membership::admission::attend;
use crate::membership::events::{Event, Heard, is_removed, news, standing};
use crate::membership::metadata_link::MetadataLink;
use crate::membership::query::{ASKERS_MAX, ask, call};
use crate::membership::sightings::{Sighted, Sightings, misses};
use crate::membership::split_brain::{SplitBrain, is_recovered};

/// Between two questions to a node that is not heard.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// Every so many looks, one that is heard is asked all the same: it may know that this node was removed.
const LOOKS_PER_QUESTION: u32 = 10;

/// What the monitor shares with the rest of the node.
pub(crate) struct Context<'a> {
    pub(crate) dir: &'a Path,
    /// By which others know this node.
    pub(crate) name: Option<String>,
    /// None in a cluster of one that other nodes can't join.
    pub(crate) peers: Option<(&'a Credentials, &'a Directories)>,
    /// Hears the callers that belong to a cluster.
    pub(crate) split_brain: &'a SplitBrain,
}

/// What nodes have said of themselves outside of the monitor's own polls.
pub(crate) struct Introductions {
    pub(crate) sender: mpsc::Sender<Introduction>,
    receiver: mpsc::Receiver<Introduction>,
}

impl Introductions {
    pub(crate) fn new() -> Self {
        let (sender, receiver) = mpsc::channel(ASKERS_MAX);
        Self { sender, receiver }
    }
}

/// Runs until it is dropped, unless this data directory is out; then it says so.
pub(crate) async fn monitor(
    rt: &Runtime,
    context: Context<'_>,
    (identity, member): (Identity, Member),
    link: MetadataLink,
    introductions: Introductions,
) -> End {
    let Some((credentials, directories)) = context.peers else {
        link.store_level(rt, context.dir, member).await;
        return pending().await;
    };
    let Introductions { sender, receiver } = introductions;
    // A member that is not heard calls again.
    let attending = attend(
        rt,
        directories,
        credentials,
        (&link, context.split_brain),
        |says| drop(sender.try_send(says)),
    );
    let (told, heard) = mpsc::channel(1);
    let removed = Arc::new(Notify::new());
    // The monitor may wait for the disk, and a node is often removed because its disk hangs. So a removal doesn't wait
    // for the monitor's turn.
    let mut list = link.member_list.clone();
    let me = member.clone();
    let delisted =
        list.wait_for(|list| is_removed(identity, &me, &list.members, list.next_replica));
    let monitor = Monitor {
        rt,
        dir: context.dir,
        name: context.name,
        directories,
        credentials,
        identity,
        member,
        is_unsaved: false,
        member_list: MemberList::default(),
        sightings: Sightings::default(),
        told,
        removed: Arc::clone(&removed),
        calls: Vec::new(),
        looks: BTreeMap::new(),
        seceded_to: BTreeSet::new(),
        older: BTreeMap::new(),
    };
    let end = tokio::select! {
        biased;
        Ok(_) = delisted => End::Removed(removal::words(identity)),
        () = removed.notified() => End::Removed(removal::words(identity)),
        end = monitor.run(heard, receiver, &link, context.split_brain) => end,
        () = attending => pending().await,
    };
    if let End::Removed(_) = end {
        removal::note(rt, context.dir, identity).await;
    }
    end
}

struct Monitor<'a> {
    rt: &'a Runtime,
    dir: &'a Path,
    /// By which others know this node.
    name: Option<String>,
    directories: &'a Directories,
    credentials: &'a Credentials,
    identity: Identity,
    member: Member,
    /// `member.json` is behind `member`, because a write has failed.
    is_unsaved: bool,
    /// What the metadata has said last.
    member_list: MemberList,
    sightings: Sightings,
    told: mpsc::Sender<Heard>,
    /// A poll has shown that this node was removed.
    removed: Arc<Notify>,
    calls: Vec<Task<()>>,
    /// Who looks after each other member, and under which name.
    looks: BTreeMap<NodeId, (String, Task<()>)>,
    /// Members that have left for a cluster of their own.
    seceded_to: BTreeSet<NodeId>,
    /// Members that can't come back because of their version, and the directories with which that was logged.
    older: BTreeMap<NodeId, u64>,
}

impl Monitor<'_> {
    /// One event at a time: the next one waits until the last one is written down.
    async fn run(
        mut self,
        mut heard: mpsc::Receiver<Heard>,
        mut introductions: mpsc::Receiver<Introduction>,
        link: &MetadataLink,
        split_brain: &SplitBrain,
    ) -> End {
        let mut member_list = link.member_list.clone();
        let mut next_look = self.rt.now();
        self.tell();
        self.poll_all();
        loop {
            // The rarer events come first, so that none starves.
            let out = tokio::select! {
                biased;
                Ok(()) = member_list.changed() => {
                    let member_list = member_list.borrow_and_update().clone();
                    self.update_from(member_list).await
                }
                () = self.rt.sleep(next_look.since(self.rt.now())) => None,
                Some(heard) = heard.recv() => self.hear(heard).await,
                Some(says) = introductions.recv() => self.introduced(&says, split_brain),
            };
            if let Some(end) = out {
                return end;
            }
            if self.rt.now() >= next_look {
                self.store_stage().await;
                if self.is_unsaved {
                    self.save().await;
                }
                if self.sightings.expire(self.rt.now()) {
                    self.tell();
                    self.poll_all();
                }
                next_look = self.rt.now() + LOOK_EVERY;
            }
        }
    }

    /// Goes to the stage of TLS that `corelog security enable` asks for. Other nodes count on it once it is confirmed, so
    /// it is written down first.
    async fn store_stage(&mut self) {
        let Some(tls) = &self.credentials.tls else {
            return;
        };
        let Some(stage) = tls.take_wanted() else {
            return;
        };
        let mut next = self.member.clone();
        next.tls = stage;
        if let Err(why) = next.save(self.rt, self.dir).await {
            return tracing::warn!("TLS between nodes stays at its stage: {why}");
        }
        self.member = next;
        tls.advance(stage);
        tracing::info!(stage = stage.name(), "TLS between nodes is at a new stage");
    }

    fn poll_all(&mut self) {
        let members = self.sightings.apply(self.known()).members.into_iter();
        let mut others: BTreeMap<_, _> = members.map(|one| (NodeId(one.node), one.name)).collect();
        others.remove(&self.identity.node);
        self.looks
            .retain(|node, (name, _)| others.get(node) == Some(name));
        for (node, name) in others {
            if !self.looks.contains_key(&node) {
                let poll = Poll {
                    me: (self.identity, self.member.clone()),
                    credentials: self.credentials.clone(),
                    directories: self.directories.clone(),
                    told: self.told.clone(),
                    removed: Arc::clone(&self.removed),
                };
                let polled = name.clone();
                let task = Task::spawn(self.rt, async move |rt| poll.run(rt, node, polled).await);
                self.looks.insert(node, (name, task));
            }
        }
    }

    /// Gives why this directory is out, if it is.
    async fn hear(&mut self, heard: Heard) -> Option<End> {
        match news(self.identity, &self.member, &heard) {
            Event::Nothing => {
                self.meet(&heard.says);
                let known = self.known();
                let me = known
                    .members
                    .iter()
                    .find(|one| one.node == self.identity.node.0);
                if me.is_some_and(|me| misses(&heard.says, known.cluster, me)) {
                    self.call(heard.says.name);
                }
                None
            }
            Event::Back(incarnation) => {
                // From here on the old directory is out, so that nothing comes of it while this is written.
                if self.directories.replace(heard.node, incarnation) {
                    let noted =
                        note(self.rt, self.dir, &mut self.member, heard.node, incarnation).await;
                    if let Err(why) = noted {
                        tracing::warn!("a member that has lost its data has to wait: {why}");
                        return None;
                    }
                    self.tell();
                    let node = heard.node.0;
                    let name = heard.says.name;
                    tracing::info!(node, name, "a member comes back without its data");
                }
                None
            }
            Event::Older(incarnation) => {
                if self.older.insert(heard.node, incarnation) != Some(incarnation) {
                    let level = self.member.level;
                    let name = heard.says.name;
                    tracing::warn!(
                        "the cluster has reached feature level {level}, and {name} comes back without its data and with an \
                         older version of corelog, which doesn't know it: start a newer one there"
                    );
                }
                None
            }
            Event::Out => Some(self.replaced()),
            Event::Stranger => {
                self.call(heard.says.name);
                None
            }
            Event::Removed if self.directories.is_succeeded_by(&heard.says) => Some(self.removed()),
            Event::Removed => None,
            // It runs on a backup from before the recovery, and must hear of that.
            Event::WentOn(cluster)
                if is_recovered(self.identity.cluster) && !is_recovered(cluster) =>
            {
                self.call(heard.says.name);
                None
            }
            Event::WentOn(cluster) => {
                if self.seceded_to.insert(heard.node) {
                    let node = heard.node.0;
                    let name = heard.says.name;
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

    /// Makes the node at `name` ask this one. It is called again after the next poll, if that is still needed.
    fn call(&mut self, name: String) {
        if let Some(me) = self.name.clone() {
            let credentials = self.credentials.clone();
            self.calls.retain(|call| !call.is_finished());
            self.calls.push(Task::spawn(self.rt, async move |rt| {
                drop(call(rt, &name, &credentials, &me).await)
            }));
        }
    }

    /// A member of some cluster has called, or was found by the start. Gives why this directory is out, if it is.
    fn introduced(&mut self, says: &Introduction, split_brain: &SplitBrain) -> Option<End> {
        if says.incarnation == self.member.incarnation {
            tracing::warn!(
                "another process has called under the name of this node. If it was started on a copy of this data \
                 directory, it is refused, and this node goes on"
            );
            return None;
        }
        match standing(self.identity, &self.member, says) {
            Some(Event::Removed) => {
                return self
                    .directories
                    .is_succeeded_by(says)
                    .then(|| self.removed());
            }
            Some(_) => return Some(self.replaced()),
            None => self.meet(says),
        }
        if let Some(name) = &self.name {
            let me = (name.as_str(), self.member.incarnation);
            split_brain.hear(&self.known(), me, says, self.rt.now());
        }
        None
    }

    /// Without the metadata, this node can't know who has joined while it was away. One of those may lead the
    /// metadata, and could only say so if this node knew where it is.
    fn meet(&mut self, says: &Introduction) {
        let founded = says.founded.as_ref();
        let Some(founded) = founded.filter(|of| of.cluster == self.identity.cluster.0) else {
            return;
        };
        if self.member_list.members.is_empty() {
            self.member = self.member.clone().meet(founded);
        }
        let is_me = |node: NodeId| node == self.identity.node;
        if !founded.node_of(says.incarnation).is_some_and(is_me) {
            let known = self.known();
            if let Some(Sighted::Moved(member)) = self.sightings.note(&known, says, self.rt.now()) {
                tracing::info!(node = member.node, name = member.name, "a member has moved");
            }
        }
        self.poll_all();
        self.tell();
    }

    /// Takes over what the metadata says of the members. Gives why this directory is out, if it is.
    async fn update_from(&mut self, member_list: MemberList) -> Option<End> {
        let me = self.identity.node.0;
        if member_list.members.iter().all(|member| member.node != me) {
            let MemberList {
                members,
                next_replica,
                ..
            } = &member_list;
            return is_removed(self.identity, &self.member, members, *next_replica)
                .then(|| self.removed());
        }
        self.directories.set_members_epoch(member_list.epoch);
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

            // Before the write, which may hang.
            self.directories.admit(&member_list.members);
            self.member = next;
            self.save().await;
        }
        self.member_list = member_list;
        self.poll_all();
        self.tell();
        None
    }

    /// It is repeated at each look until it succeeds.
    async fn save(&mut self) {
        let saved = self.member.save(self.rt, self.dir).await;
        if let (Err(why), false) = (&saved, self.is_unsaved) {
            tracing::warn!("the list of members is written later: {why}");
        }
        self.is_unsaved = saved.is_err();
    }

    /// The cluster as the metadata has it, but with this node's present name.
    fn known(&self) -> ClusterView {
        let mut founded = self.member.founded(self.identity.cluster.0);
        founded.next_replica = self.member_list.next_replica;
        for member in &mut founded.members {
            let mut known = self.member_list.members.iter();
            member.is_new = known.any(|known| known.node == member.node && known.is_new);
            if let Some(name) = self
                .name
                .as_ref()
                .filter(|_| member.node == self.identity.node.0)
            {
                member.name.clone_from(name);
            }
        }
        founded
    }

    /// What others are answered from now on.
    fn tell(&self) {
        self.directories.found(self.sightings.apply(self.known()));
    }

    fn removed(&self) -> End {
        End::Removed(removal::words(self.identity))
    }

    fn replaced(&self) -> End {
        End::Failed(Error::new(format!(
            "node {} of cluster {} has another data directory since {dir} was in use. Keep this one: it may have \
                 the only replica of some partitions. If the other one came from a start without the disk, run \
                 `corelog log reclaim {dir}` and start again. Otherwise start the node from the other one",
            self.identity.node,
            self.identity.cluster,
            dir = self.dir.display()
        )))
    }
}

/// What the task needs that polls one member.
struct Poll {
    me: (Identity, Member),
    credentials: Credentials,
    directories: Directories,
    told: mpsc::Sender<Heard>,
    removed: Arc<Notify>,
}

impl Poll {
    async fn run(self, rt: &Runtime, node: NodeId, name: String) {
        let mut last = rt.now();
        for look in 1u32.. {
            rt.sleep(LOOK_EVERY).await;
            if self.directories.is_heard(node) {
                last = rt.now();
                if !look.is_multiple_of(LOOKS_PER_QUESTION) {
                    continue;
                }
            }
            let Ok(says) = ask(rt, &name, &self.credentials).await else {
                last = rt.now();
                continue;
            };
            if standing(self.me.0, &self.me.1, &says) == Some(Event::Removed)
                && self.directories.is_succeeded_by(&says)
            {
                return self.removed.notify_one();
            }
            let silent = rt.now().since(last);
            // While the monitor waits for the disk, the polls go on.
            drop(timeout(rt, LOOK_EVERY, self.told.send(Heard { node, says, silent })).await);
        }
    }
}

/// Writes down with which directory another member takes part. Durable when it returns.
async fn note(
    rt: &Runtime,
    dir: &Path,
    member: &mut Member,
    node: NodeId,
    incarnation: u64,
) -> Result<(), Error> {
    let mut noted = member.clone();
    for peer in noted.all_mut() {
        if peer.replica.node == node {
            peer.incarnation = incarnation;
        }
    }
    noted.save(rt, dir).await?;
    *member = noted;
    Ok(())
}

#[cfg(test)]
#[path = "monitor_test.rs"]
mod tests;

#[cfg(test)]
#[path = "monitor_disk_test.rs"]
mod disk_tests;
