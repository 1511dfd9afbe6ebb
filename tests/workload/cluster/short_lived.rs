//! A topic that is made, written to for a while and deleted, again and again under the same name.
//!
//! Property: a new one begins at 0 and has only what was written to itself; of a deleted one nothing is left on any
//! disk.

use std::time::Duration;

use corelog_base::{PartitionIndex, Random, TopicId};
use corelog_broker::{AdminReply, AdminRequest, Error, PartitionKey};
use corelog_cluster::Kind;
use corelog_history::{Action, History, Outcome, Process, View};
use corelog_rt::local::Receiver;
use corelog_rt::{Shared, oneshot};

use super::client::{self, Context};
use super::node::{Handle, Node};
use super::topics::{PARTITIONS, Topic};

pub(super) const NAME: &str = "passing";
const LIFE_MS_MAX: u64 = 2_500;
/// An answer that takes longer is not waited for.
const PATIENCE: Duration = Duration::from_secs(3);
const AGAIN_AFTER: Duration = Duration::from_millis(50);

pub(super) struct Passing {
    /// Its nodes, values and end are those of the other topics.
    pub cx: Context,
    pub random: Random,
    /// Fewer copies are never wished: a disk may be lost.
    pub copies_min: u64,
    pub deleted: Vec<TopicId>,
}

/// What there is in the end.
pub(super) struct Passed {
    /// Of the topic that was made last. Its clients have ended.
    pub cx: Context,
    pub deleted: Vec<TopicId>,
}

impl Passing {
    /// Makes and deletes topics until the clients of the others end. The last one stays.
    pub(super) async fn work(mut self) -> Passed {
        loop {
            let cx = self.make().await;
            let clients = self.open(&cx);
            let ms = self.random.below(LIFE_MS_MAX);
            self.cx.rt.sleep(Duration::from_millis(ms)).await;
            cx.ending.with(|ending| *ending = true);
            if self.cx.is_ending() {
                for client in clients {
                    client.await.expect("clients live as long as their machine");
                }
                let deleted = self.deleted;
                return Passed { cx, deleted };
            }
            // Some clients still wait for their answers.
            self.delete(cx.keys[0].topic).await;
        }
    }

    /// With a history of its own.
    async fn make(&mut self) -> Context {
        let (topic, id) = loop {
            // Other nodes may be there at the next try.
            let copies = self.copies_min + self.random.below(4 - self.copies_min);
            let topic = Topic::passing(copies as i16);
            let request = AdminRequest::CreateTopics {
                topics: vec![topic.spec(&mut self.random)],
                validate_only: false,
            };
            let made = match self.ask(request).await {
                Some(AdminReply::Created(made)) => made.into_iter().next(),
                _ => None,
            };
            let id = match made {
                Some(Ok(made)) => Some(made.id),
                // An answer got lost.
                Some(Err(Error::Cluster(why))) if why.kind == Kind::TopicExists => self.known(),
                _ => None,
            };
            match id {
                Some(id) => break (topic, id),
                None => self.cx.rt.sleep(AGAIN_AFTER).await,
            }
        };
        let partitions = (0..PARTITIONS).map(PartitionIndex);
        let key = |partition| PartitionKey {
            topic: id,
            partition,
        };
        Context {
            keys: partitions.map(key).collect(),
            topics: vec![topic; PARTITIONS as usize],
            history: Shared::new(History::default()),
            ending: Shared::new(false),
            ..self.cx.clone()
        }
    }

    /// The topic that has the name now, as far as some node has heard.
    fn known(&self) -> Option<TopicId> {
        let brokers = self.cx.nodes.iter().filter_map(|node| node.broker(0));
        let known = |broker: Handle| broker.image(|image| image.topic_named(NAME).map(|t| t.id));
        let mut known = brokers.filter_map(known);
        known.find(|id| !self.deleted.contains(id))
    }

    async fn delete(&mut self, topic: TopicId) {
        self.deleted.push(topic);
        loop {
            let told = self.ask(AdminRequest::DeleteTopics(vec![topic])).await;
            let Some(AdminReply::Done(done)) = told else {
                self.cx.rt.sleep(AGAIN_AFTER).await;
                continue;
            };
            match done.into_iter().next().expect("one for each topic") {
                Ok(()) => return,
                Err(Error::Cluster(why)) if why.kind == Kind::UnknownTopicId => return,
                Err(_) => self.cx.rt.sleep(AGAIN_AFTER).await,
            }
        }
    }

    async fn ask(&mut self, request: AdminRequest) -> Option<AdminReply> {
        let node = self.cx.any_node(&mut self.random);
        let ask = |broker: Handle| async move { broker.admin(request, PATIENCE).await };
        node.call(&self.cx.rt, PATIENCE, ask).await?.ok()
    }

    fn open(&mut self, cx: &Context) -> Vec<Receiver<()>> {
        let writers = [true, true, false];
        let clients = (0..).map(Process).zip(writers).map(|(process, writes)| {
            let cx = cx.clone();
            let random = Random::new(self.random.next_u64());
            let (tx, ended) = oneshot();
            self.cx.rt.spawn(async move {
                if writes {
                    client::produce(cx, process, random).await
                } else {
                    client::consume(cx, process, View::All, random).await
                }
                // Nobody waits for the clients of a topic that is deleted.
                let _ = tx.send(());
            });
            ended
        });
        clients.collect()
    }
}

impl Passed {
    /// Where the records of the last topic begin, by partition. Called after the final reads.
    pub(super) fn first_offsets(&self) -> Vec<i64> {
        self.cx.history.with(|history| {
            let first = history.operations().iter().filter_map(|operation| {
                match (&operation.action, &operation.completed) {
                    (Action::FinalRead { .. }, Some((_, Outcome::Read { records }))) => {
                        records.first().map(|(offset, _)| *offset)
                    }
                    _ => None,
                }
            });
            first.collect()
        })
    }

    /// Waits until no disk has anything of the deleted topics.
    pub(super) async fn gone_from(&self, nodes: &[Node]) {
        let folders: Vec<String> = self.deleted.iter().map(ToString::to_string).collect();
        let is_left = |node: &Node| {
            let files = node.host.disk(|disk| disk.files());
            let mut names = files.iter().map(|(path, _)| path.to_string_lossy());
            names.any(|name| folders.iter().any(|folder| name.contains(folder.as_str())))
        };
        while nodes.iter().any(is_left) {
            self.cx.rt.sleep(Duration::from_millis(100)).await;
        }
    }
}
