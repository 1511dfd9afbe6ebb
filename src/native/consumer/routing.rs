//! Keeps each partition in the subscription of the core that leads it.

use std::collections::BTreeSet;
use std::sync::Arc;

use corelog_base::Offset;
use tokio::time::sleep;

use super::cursor::Cursor;
use super::inbox::{Event, Refreshed, concurrently};
use super::source::Scope;
use super::state::State;
use super::subscription::{From, Subscription};
use crate::client::Wanted;
use crate::connection::Connection;
use crate::topics::Leader;
use crate::{Error, TopicPartition};

impl State {
    /// Gives every partition to the subscription of its leader. A subscription that gains or loses one starts again, so no
    /// partition has two, and each goes on behind the last batch that has come.
    pub(crate) fn attach(&mut self) {
        self.must_attach = false;
        let mut changed = BTreeSet::new();
        let mut lost = false;
        for (at, cursor) in self.cursors.iter_mut().filter(|(_, c)| c.is_active()) {
            let source = self.sources.get(&at.topic);
            let source = source.filter(|source| !source.is_in_doubt || cursor.leader.is_some());
            let leader = source.and_then(|source| source.leader(at.partition).ok());
            lost |= leader.is_none();
            if cursor.leader != leader {
                changed.extend(cursor.leader.into_iter().chain(leader));
                cursor.leader = leader;
            }
        }
        if lost {
            self.find();
        }
        let window = self.window();
        for leader in self.leaders() {
            // It was interrupted, or more leaders share the buffer now.
            let subscription = self.subscriptions.get(&leader);
            if subscription.is_none_or(|subscription| subscription.window > window) {
                changed.insert(leader);
            }
        }
        for leader in changed {
            self.subscribe(leader);
        }
    }

    fn leaders(&self) -> BTreeSet<Leader> {
        self.cursors.values().filter_map(|c| c.leader).collect()
    }

    /// Each subscription's share of the buffer.
    fn window(&self) -> u64 {
        let leaders = self.leaders().len() as u64;
        (self.options.buffer_bytes / leaders.max(1)).max(1)
    }

    /// Starts, or starts again, the subscription of all partitions that a core leads.
    fn subscribe(&mut self, leader: Leader) {
        self.interrupt(leader);
        let mine = self
            .cursors
            .iter()
            .filter(|(_, c)| c.leader == Some(leader));
        let parts = mine.filter_map(|(at, cursor)| {
            Some(From {
                topic: self.sources.get(&at.topic)?.id(),
                at: at.clone(),
                offset: cursor.fetch_from,
            })
        });
        let parts: Vec<From> = parts.collect();
        if parts.is_empty() {
            return;
        }
        let open = self.connections.get(&leader);
        let Some(connection) = open.filter(|open| !open.is_ended()).cloned() else {
            return self.open(leader);
        };
        tracing::debug!(?leader, partitions = parts.len(), "subscribing");
        self.serial += 1;
        let window = self.window();
        // What is buffered still takes its room, and gives it back to this subscription.
        let mine = self.buffered.iter().filter(|b| b.leader == leader);
        let credit = window.saturating_sub(mine.map(|b| b.held).sum());
        let begun = Subscription::begin(
            connection,
            self.options.isolation,
            &parts,
            (credit, window),
            self.serial,
            self.inbox.report.clone(),
        );
        match begun {
            Ok(subscription) => drop(self.subscriptions.insert(leader, subscription)),
            // Told like a connection that could not be made.
            Err(error) => drop(self.inbox.report.send(Event::Opened(leader, Err(error)))),
        }
    }

    /// Ends a subscription, so that its frames under way count no more.
    pub(super) fn interrupt(&mut self, leader: Leader) {
        if let Some(old) = self.subscriptions.remove(&leader) {
            old.end();
        }
    }

    /// No subscription has this core's partitions any more.
    pub(super) fn detach(&mut self, leader: Leader) {
        self.interrupt(leader);
        let mine = self
            .cursors
            .values_mut()
            .filter(|c| c.leader == Some(leader));
        mine.for_each(|cursor| cursor.leader = None);
    }

    fn open(&mut self, leader: Leader) {
        if !self.opening.insert(leader) {
            return;
        }
        let client = self.client.clone();
        self.inbox
            .spawn(async move { Event::Opened(leader, client.open(leader).await) });
    }

    pub(super) fn opened(
        &mut self,
        leader: Leader,
        opened: Result<Connection, Error>,
    ) -> Result<(), Error> {
        self.opening.remove(&leader);
        match opened {
            Ok(connection) => {
                self.connections.insert(leader, connection);
                self.subscribe(leader);
                Ok(())
            }
            Err(error) => {
                self.detach(leader);
                self.stumble(error)
            }
        }
    }

    /// The partitions that wait for a subscription.
    fn detached(&self) -> impl Iterator<Item = &TopicPartition> {
        let active = self.cursors.iter().filter(|(_, c)| c.is_active());
        active.filter(|(_, c)| c.leader.is_none()).map(|(at, _)| at)
    }

    /// Looks where the detached partitions are, after a pause.
    pub(super) fn find(&mut self) {
        if std::mem::replace(&mut self.finding, true) {
            return;
        }
        let pause = self.trouble.as_mut().map(|trouble| trouble.pauses.draw());
        let pause = pause.unwrap_or(self.client.options().backoff_min);
        self.inbox.spawn(async move {
            sleep(pause).await;
            Event::FindDue
        });
    }

    /// The topics are chosen after the pause, so that all that have failed together are asked for together.
    pub(super) fn find_now(&mut self) {
        let names: BTreeSet<Arc<str>> = self.detached().map(|at| Arc::clone(&at.topic)).collect();
        let mut works = Vec::new();
        for name in names {
            let client = self.client.clone();
            let is_in_doubt = self
                .sources
                .get(&name)
                .is_some_and(|source| source.is_in_doubt);
            works.push(async move {
                // Only an answer ends a doubt, and `refresh` may count on a push instead.
                let refreshed = if is_in_doubt {
                    client.find(Wanted::Named(&name)).await.map(drop)
                } else {
                    client.refresh(&name).await
                };
                (name, refreshed)
            });
        }
        let client = self.client.clone();
        self.inbox
            .spawn(async move { Event::Found(concurrently(&client, works).await) });
    }

    pub(super) fn found(&mut self, found: Result<Vec<Refreshed>, Error>) -> Result<(), Error> {
        self.finding = false;
        let mut failures = Vec::new();
        for (name, refreshed) in found? {
            let Some(source) = self.sources.get_mut(&name) else {
                continue;
            };
            match refreshed {
                Ok(()) => self.follow(&name),
                Err(error) if source.scope == Scope::Matched && error.is_unknown_topic() => {
                    tracing::info!(topic = %name, "a topic that matched was deleted");
                    let id = source.id();
                    self.drop_topic(&name, id);
                }
                Err(error) => {
                    source.is_in_doubt = true;
                    failures.push(error);
                }
            }
        }
        self.attach();
        // A partition without a leader is a failure like any other.
        let why = |at: &TopicPartition| self.sources.get(&at.topic)?.leader(at.partition).err();
        failures.extend(self.detached().filter_map(why).find(Error::is_retriable));
        let worst = failures.into_iter().min_by_key(Error::is_retriable);
        worst.map_or(Ok(()), |error| self.stumble(error))
    }

    /// Waits for a topic's next change. New partitions are also asked for now and then, because old brokers push nothing.
    pub(super) fn await_routes(&mut self, name: Arc<str>) {
        let Some(source) = self.sources.get_mut(&name) else {
            return;
        };
        let change = source.followed.next_change();
        let grows = source.scope.grows();
        let client = self.client.clone();
        let watcher = self.inbox.spawn(async move {
            let ask = async {
                loop {
                    sleep(client.options().metadata_age_max).await;
                    // A failure that matters also fails a subscription.
                    drop(client.refresh(&name).await);
                }
            };
            tokio::select! {
                () = change => {}
                () = ask, if grows => {}
            }
            Event::Rerouted(Arc::clone(&name))
        });
        source.set_watcher(Some(watcher));
    }

    /// Takes a topic's latest routes.
    pub(super) fn follow(&mut self, name: &Arc<str>) {
        let Some(source) = self.sources.get_mut(name) else {
            return;
        };
        let before = source.id();
        source.topic = source.followed.latest();
        source.is_in_doubt = false;
        self.must_attach = true;
        let grows = source.scope.grows();
        if grows {
            for partition in &source.topic.partitions {
                let at = TopicPartition::new(Arc::clone(name), partition.index);
                self.cursors
                    .entry(at)
                    .or_insert_with(|| Cursor::new(Offset(0)));
            }
        }
        if source.id() == before {
            return;
        }
        // The topic was deleted, and another one has its name: all that it has is new.
        tracing::info!(topic = %name, "the topic was created again, and is read from its start");
        let topic = source.topic.clone();
        let all: Vec<TopicPartition> = self.partitions_of(name).cloned().collect();
        for at in &all {
            if grows && topic.partition(at.partition).is_none() {
                self.remove(at)
            } else {
                self.move_to(at, Offset(0))
            }
        }
    }
}
