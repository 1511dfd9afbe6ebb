//! Keeps each partition in the subscription of the core that leads it.

use std::collections::BTreeSet;
use std::sync::Arc;

use corelog_base::Offset;
use tokio::time::sleep;

use super::cursor::Cursor;
use super::inbox::{Event, Refreshed, concurrently};
use super::source::Scope;
use super::state::State;
use super::subscription::{FlowControl, From, Subscription};
use crate::client::Wanted;
use crate::connection::Connection;
use crate::topics::Leader;
use crate::{Error, TopicPartition};

impl State {
    /// Puts each active partition into the subscription of its leader.
    ///
    /// A subscription that gains or loses a partition is restarted. So no partition is in two
    /// subscriptions, and each continues after the last batch that was received.
    pub(crate) fn attach/*>sync_subscriptions*/(&mut self) {
        self.must_attach = false;
        let mut changed = BTreeSet::new();
        let mut has_leaderless = false;
        for (key, cursor) in self.cursors.iter_mut().filter(|(_, c)| c.is_active()) {
            let source = self.sources.get(&key.topic);
            // After a failed refresh, a topic's detached partitions stay detached. Attaching them
            // would restart the subscriptions of healthy partitions.
            let source = source.filter(|source| !source.is_in_doubt || cursor.leader.is_some());
            let leader = source.and_then(|source| source.leader(key.partition).ok());
            has_leaderless |= leader.is_none();
            if cursor.leader != leader {
                changed.extend(cursor.leader.into_iter().chain(leader));
                cursor.leader = leader;
            }
        }
        if has_leaderless {
            self.find();
        }
        let window = self.window();
        for leader in self.leaders() {
            // Restart a subscription that was cancelled, or whose share of the buffer has shrunk.
            let subscription = self.subscriptions.get(&leader);
            if subscription.is_none_or(|subscription| subscription.window > window) {
                changed.insert(leader);
            }
        }
        for leader in changed {
            self.subscribe(leader);
        }
    }

    /// Returns the cores to which at least one partition is attached.
    fn leaders(&self) -> BTreeSet<Leader> {
        self.cursors.values().filter_map(|c| c.leader).collect()
    }

    /// Returns each subscription's share of the buffer.
    fn window/*>window_bytes*/(&self) -> u64 {
        let leaders = self.leaders().len() as u64;
        (self.options.buffer_bytes / leaders.max(1)).max(1)
    }

    /// Starts or restarts the subscription for all partitions that a core leads. Without a
    /// connection, starts to connect instead.
    fn subscribe(&mut self, leader: Leader) {
        self.interrupt(leader);
        let attached = self
            .cursors
            .iter()
            .filter(|(_, c)| c.leader == Some(leader));
        let parts = attached.filter_map(|(partition, cursor)| {
            Some(From {
                topic: self.sources.get(&partition.topic)?.id(),
                at: partition.clone(),
                offset: cursor.fetch_from,
            })
        });
        let parts: Vec<From> = parts.collect();
        if parts.is_empty() {
            return;
        }
        let existing = self.connections.get(&leader);
        let Some(connection) = existing.filter(|existing| !existing.is_ended()).cloned() else {
            return self.open(leader);
        };
        tracing::debug!(?leader, partitions = parts.len(), "subscribing");
        self.serial += 1;
        let window = self.window();
        // Batches that are still buffered count against the window. Their credit goes to the new
        // subscription once they are consumed.
        let buffered = self.buffered.iter().filter(|batches| batches.leader == leader);
        let credit = window.saturating_sub(buffered.map(|batches| batches.held).sum());
        let started = Subscription::begin(
            connection,
            self.options.isolation,
            &parts,
            FlowControl { credit_bytes: credit, window_bytes: window },
            self.serial,
            self.inbox.report.clone(),
        );
        match started {
            Ok(subscription) => drop(self.subscriptions.insert(leader, subscription)),
            // Handle it like a failure to connect.
            Err(error) => drop(self.inbox.report.send(Event::Opened(leader, Err(error)))),
        }
    }

    /// Ends the subscription at a core. Its frames in flight will be ignored.
    pub(super) fn interrupt/*>cancel_subscription*/(&mut self, leader: Leader) {
        if let Some(old) = self.subscriptions.remove(&leader) {
            old.end();
        }
    }

    /// Ends the subscription at a core, and leaves its partitions without a leader.
    pub(super) fn detach/*>detach_leader*/(&mut self, leader: Leader) {
        self.interrupt(leader);
        let attached = self
            .cursors
            .values_mut()
            .filter(|c| c.leader == Some(leader));
        attached.for_each(|cursor| cursor.leader = None);
    }

    /// Spawns a task that connects to `leader`, unless one is running.
    fn open/*>start_connecting*/(&mut self, leader: Leader) {
        if !self.opening.insert(leader) {
            return;
        }
        let client = self.client.clone();
        self.inbox
            .spawn(async move { Event::Opened(leader, client.open(leader).await) });
    }

    /// Subscribes on a new connection. After a failure, detaches the core's partitions and
    /// schedules a retry.
    pub(super) fn opened/*>handle_connect_finished*/(
        &mut self,
        leader: Leader,
        result: Result<Connection, Error>,
    ) -> Result<(), Error> {
        self.opening.remove(&leader);
        match result {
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

    /// Returns the active partitions that are in no subscription.
    fn detached/*>detached_partitions*/(&self) -> impl Iterator<Item = &TopicPartition> {
        let active = self.cursors.iter().filter(|(_, c)| c.is_active());
        active.filter(|(_, c)| c.leader.is_none()).map(|(partition, _)| partition)
    }

    /// Schedules a refresh of the detached partitions' routes after a back-off, unless one is
    /// pending.
    pub(super) fn find/*>schedule_refresh*/(&mut self) {
        if std::mem::replace(&mut self.finding, true) {
            return;
        }
        let pause = self.trouble.as_mut().map(|streak| streak.pauses.draw());
        let pause = pause.unwrap_or(self.client.options().backoff_min);
        self.inbox.spawn(async move {
            sleep(pause).await;
            Event::FindDue
        });
    }

    /// Spawns the refresh of all topics that have detached partitions. They are chosen after the
    /// pause, so that topics that failed together are refreshed together.
    pub(super) fn find_now/*>start_refresh*/(&mut self) {
        let names: BTreeSet<Arc<str>> = self.detached().map(|partition| Arc::clone(&partition.topic)).collect();
        let mut refreshes = Vec::new();
        for name in names {
            let client = self.client.clone();
            let has_refresh_failed = self
                .sources
                .get(&name)
                .is_some_and(|source| source.is_in_doubt);
            refreshes.push(async move {
                // Only a response can clear a failed refresh, so don't rely on a push then.
                let refreshed = if has_refresh_failed {
                    client.find(Wanted::Named(&name)).await.map(drop)
                } else {
                    client.refresh(&name).await
                };
                (name, refreshed)
            });
        }
        let client = self.client.clone();
        self.inbox
            .spawn(async move { Event::Found(concurrently(&client, refreshes).await) });
    }

    /// Applies the refreshed routes, drops deleted topics that matched a pattern, and schedules a
    /// retry if failures remain.
    pub(super) fn found/*>handle_refresh_finished*/(&mut self, outcomes: Result<Vec<Refreshed>, Error>) -> Result<(), Error> {
        self.finding = false;
        let mut failures = Vec::new();
        for (name, refreshed) in outcomes? {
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
        let leader_error = |key: &TopicPartition| self.sources.get(&key.topic)?.leader(key.partition).err();
        failures.extend(self.detached().filter_map(leader_error).find(Error::is_retriable));
        // `false` sorts first, so an error that is not retriable wins.
        let worst = failures.into_iter().min_by_key(Error::is_retriable);
        worst.map_or(Ok(()), |error| self.stumble(error))
    }

    /// Spawns a task that reports a topic's next change of routes. It also polls for new
    /// partitions, because old brokers push nothing.
    pub(super) fn await_routes/*>spawn_route_watcher*/(&mut self, name: Arc<str>) {
        let Some(source) = self.sources.get_mut(&name) else {
            return;
        };
        let change = source.followed.next_change();
        let grows = source.scope.grows();
        let client = self.client.clone();
        let watcher = self.inbox.spawn(async move {
            let poll_metadata = async {
                loop {
                    sleep(client.options().metadata_age_max).await;
                    // A failure that matters also fails a subscription.
                    drop(client.refresh(&name).await);
                }
            };
            tokio::select! {
                () = change => {}
                () = poll_metadata, if grows => {}
            }
            Event::Rerouted(Arc::clone(&name))
        });
        source.set_watcher(Some(watcher));
    }

    /// Applies a topic's latest routes, and adds cursors for new partitions. A topic that was
    /// created again is read from offset 0.
    pub(super) fn follow/*>apply_latest_routes*/(&mut self, name: &Arc<str>) {
        let Some(source) = self.sources.get_mut(name) else {
            return;
        };
        let previous_id = source.id();
        source.topic = source.followed.latest();
        source.is_in_doubt = false;
        self.must_attach = true;
        let grows = source.scope.grows();
        if grows {
            for partition in &source.topic.partitions {
                let key = TopicPartition::new(Arc::clone(name), partition.index);
                self.cursors
                    .entry(key)
                    .or_insert_with(|| Cursor::new(Offset(0)));
            }
        }
        if source.id() == previous_id {
            return;
        }
        // The topic was deleted and created again, so all its records are new.
        tracing::info!(topic = %name, "the topic was created again, and is read from its start");
        let topic = source.topic.clone();
        let partitions: Vec<TopicPartition> = self.partitions_of(name).cloned().collect();
        for key in &partitions {
            if grows && topic.partition(key.partition).is_none() {
                self.remove(key)
            } else {
                self.move_to(key, Offset(0))
            }
        }
    }
}
