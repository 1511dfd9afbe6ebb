//! Keeps each partition in the subscription of the core that leads it.

use std::collections::BTreeSet;
use std::sync::Arc;

use corelog_base::Offset;
use tokio::time::sleep;

use super::cursor::PartitionCursor;
use super::inbox::{ConsumerEvent, RefreshOutcome, run_concurrently};
use super::source::PartitionScope;
use super::state::ConsumerEngine;
use super::subscription::{FetchPosition, FlowControl, Subscription};
use crate::client::TopicQuery;
use crate::connection::Connection;
use crate::topics::LeaderCore;
use crate::{Error, TopicPartition};

impl ConsumerEngine {
    /// Puts each active partition into the subscription of its leader.
    ///
    /// A subscription that gains or loses a partition is restarted. So no partition is in two
    /// subscriptions, and each continues after the last batch that was received.
    pub(crate) fn sync_subscriptions(&mut self) {
        self.needs_sync = false;

        let mut changed = BTreeSet::new();
        let mut has_leaderless = false;
        for (key, cursor) in self.cursors.iter_mut().filter(|(_, c)| c.is_active()) {
            let source = self.sources.get(&key.topic);
            // After a failed refresh, a topic's detached partitions stay detached. Attaching them
            // would restart the subscriptions of healthy partitions.
            let source =
                source.filter(|source| !source.has_refresh_failed || cursor.leader.is_some());
            let leader = source.and_then(|source| source.leader(key.partition).ok());
            has_leaderless |= leader.is_none();
            if cursor.leader != leader {
                changed.extend(cursor.leader.into_iter().chain(leader));
                cursor.leader = leader;
            }
        }

        if has_leaderless {
            self.schedule_refresh();
        }

        let window = self.window_bytes();
        for leader in self.leaders() {
            // Restart a subscription that was cancelled, or whose share of the buffer has shrunk.
            let subscription = self.subscriptions.get(&leader);
            if subscription.is_none_or(|subscription| subscription.window_bytes > window) {
                changed.insert(leader);
            }
        }

        for leader in changed {
            self.subscribe(leader);
        }
    }

    /// Returns the cores to which at least one partition is attached.
    fn leaders(&self) -> BTreeSet<LeaderCore> {
        self.cursors.values().filter_map(|c| c.leader).collect()
    }

    /// Returns each subscription's share of the buffer.
    fn window_bytes(&self) -> u64 {
        let leaders = self.leaders().len() as u64;
        (self.options.buffer_bytes / leaders.max(1)).max(1)
    }

    /// Starts or restarts the subscription for all partitions that a core leads. Without a
    /// connection, starts to connect instead.
    fn subscribe(&mut self, leader: LeaderCore) {
        self.cancel_subscription(leader);

        let attached = self.cursors.iter().filter(|(_, c)| c.leader == Some(leader));
        let parts = attached.filter_map(|(partition, cursor)| {
            Some(FetchPosition {
                topic_id: self.sources.get(&partition.topic)?.id(),
                topic_partition: partition.clone(),
                offset: cursor.fetch_offset,
            })
        });
        let parts: Vec<FetchPosition> = parts.collect();
        if parts.is_empty() {
            return;
        }

        let existing = self.connections.get(&leader);
        let Some(connection) = existing.filter(|existing| !existing.is_closed()).cloned() else {
            return self.start_connecting(leader);
        };

        tracing::debug!(?leader, partitions = parts.len(), "subscribing");
        self.last_serial += 1;
        let window = self.window_bytes();

        // Batches that are still buffered count against the window. Their credit goes to the new
        // subscription once they are consumed.
        let buffered = self.buffered.iter().filter(|batches| batches.leader == leader);
        let credit = window.saturating_sub(buffered.map(|batches| batches.credit_bytes).sum());

        let started = Subscription::start(
            connection,
            self.options.isolation,
            &parts,
            FlowControl { credit_bytes: credit, window_bytes: window },
            self.last_serial,
            self.inbox.sender.clone(),
        );
        match started {
            Ok(subscription) => drop(self.subscriptions.insert(leader, subscription)),
            // Handle it like a failure to connect.
            Err(error) => {
                drop(self.inbox.sender.send(ConsumerEvent::ConnectFinished(leader, Err(error))))
            }
        }
    }

    /// Ends the subscription at a core. Its frames in flight will be ignored.
    pub(super) fn cancel_subscription(&mut self, leader: LeaderCore) {
        if let Some(old) = self.subscriptions.remove(&leader) {
            old.unsubscribe();
        }
    }

    /// Ends the subscription at a core, and leaves its partitions without a leader.
    pub(super) fn detach_leader(&mut self, leader: LeaderCore) {
        self.cancel_subscription(leader);
        let attached = self.cursors.values_mut().filter(|c| c.leader == Some(leader));
        attached.for_each(|cursor| cursor.leader = None);
    }

    /// Spawns a task that connects to `leader`, unless one is running.
    fn start_connecting(&mut self, leader: LeaderCore) {
        if !self.connecting.insert(leader) {
            return;
        }
        let client = self.client.clone();
        self.inbox.spawn(async move {
            ConsumerEvent::ConnectFinished(leader, client.open_dedicated(leader).await)
        });
    }

    /// Subscribes on a new connection. After a failure, detaches the core's partitions and
    /// schedules a retry.
    pub(super) fn handle_connect_finished(
        &mut self,
        leader: LeaderCore,
        result: Result<Connection, Error>,
    ) -> Result<(), Error> {
        self.connecting.remove(&leader);
        match result {
            Ok(connection) => {
                self.connections.insert(leader, connection);
                self.subscribe(leader);
                Ok(())
            }
            Err(error) => {
                self.detach_leader(leader);
                self.retry_or_report(error)
            }
        }
    }

    /// Returns the active partitions that are in no subscription.
    fn detached_partitions(&self) -> impl Iterator<Item = &TopicPartition> {
        let active = self.cursors.iter().filter(|(_, c)| c.is_active());
        active.filter(|(_, c)| c.leader.is_none()).map(|(partition, _)| partition)
    }

    /// Schedules a refresh of the detached partitions' routes after a back-off, unless one is
    /// pending.
    pub(super) fn schedule_refresh(&mut self) {
        if std::mem::replace(&mut self.is_refreshing, true) {
            return;
        }

        let pause = self.failure_streak.as_mut().map(|streak| streak.pauses.next_delay());
        let pause = pause.unwrap_or(self.client.options().backoff_min);
        self.inbox.spawn(async move {
            sleep(pause).await;
            ConsumerEvent::RefreshDue
        });
    }

    /// Spawns the refresh of all topics that have detached partitions. They are chosen after the
    /// pause, so that topics that failed together are refreshed together.
    pub(super) fn start_refresh(&mut self) {
        let names: BTreeSet<Arc<str>> =
            self.detached_partitions().map(|partition| Arc::clone(&partition.topic)).collect();
        let mut refreshes = Vec::new();
        for name in names {
            let client = self.client.clone();
            let has_refresh_failed =
                self.sources.get(&name).is_some_and(|source| source.has_refresh_failed);
            refreshes.push(async move {
                // Only a response can clear a failed refresh, so don't rely on a push then.
                let refreshed = if has_refresh_failed {
                    client.fetch_topic(TopicQuery::Named(&name)).await.map(drop)
                } else {
                    client.refresh_routes(&name).await
                };
                (name, refreshed)
            });
        }

        let client = self.client.clone();
        self.inbox.spawn(async move {
            ConsumerEvent::RefreshFinished(run_concurrently(&client, refreshes).await)
        });
    }

    /// Applies the refreshed routes, drops deleted topics that matched a pattern, and schedules a
    /// retry if failures remain.
    pub(super) fn handle_refresh_finished(
        &mut self,
        outcomes: Result<Vec<RefreshOutcome>, Error>,
    ) -> Result<(), Error> {
        self.is_refreshing = false;

        let mut failures = Vec::new();
        for (name, refreshed) in outcomes? {
            let Some(source) = self.sources.get_mut(&name) else {
                continue;
            };
            match refreshed {
                Ok(()) => self.apply_latest_routes(&name),
                Err(error)
                    if source.scope == PartitionScope::Matched && error.is_unknown_topic() =>
                {
                    tracing::info!(topic = %name, "a topic that matched was deleted");
                    let id = source.id();
                    self.drop_topic(&name, id);
                }
                Err(error) => {
                    source.has_refresh_failed = true;
                    failures.push(error);
                }
            }
        }

        self.sync_subscriptions();

        // A partition without a leader is a failure like any other.
        let leader_error =
            |key: &TopicPartition| self.sources.get(&key.topic)?.leader(key.partition).err();
        failures
            .extend(self.detached_partitions().filter_map(leader_error).find(Error::is_retriable));

        // `false` sorts first, so an error that is not retriable wins.
        let worst = failures.into_iter().min_by_key(Error::is_retriable);
        worst.map_or(Ok(()), |error| self.retry_or_report(error))
    }

    /// Spawns a task that reports a topic's next change of routes. It also polls for new
    /// partitions, because the pushes may fail.
    pub(super) fn spawn_route_watcher(&mut self, name: Arc<str>) {
        let Some(source) = self.sources.get_mut(&name) else {
            return;
        };

        let change = source.watched.next_change();
        let grows = source.scope.includes_new_partitions();
        let client = self.client.clone();

        let watcher = self.inbox.spawn(async move {
            let poll_metadata = async {
                loop {
                    sleep(client.options().metadata_age_max).await;
                    // A failure that matters also fails a subscription.
                    drop(client.refresh_routes(&name).await);
                }
            };
            tokio::select! {
                () = change => {}
                () = poll_metadata, if grows => {}
            }
            ConsumerEvent::RoutesChanged(Arc::clone(&name))
        });

        source.set_watcher(Some(watcher));
    }

    /// Applies a topic's latest routes, and adds cursors for new partitions. A topic that was
    /// created again is read from offset 0.
    pub(super) fn apply_latest_routes(&mut self, name: &Arc<str>) {
        let Some(source) = self.sources.get_mut(name) else {
            return;
        };

        let previous_id = source.id();
        source.topic = source.watched.latest();
        source.has_refresh_failed = false;
        self.needs_sync = true;

        let grows = source.scope.includes_new_partitions();
        if grows {
            for partition in &source.topic.partitions {
                let key = TopicPartition::new(Arc::clone(name), partition.index);
                self.cursors.entry(key).or_insert_with(|| PartitionCursor::new(Offset(0)));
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
                self.remove_partition(key)
            } else {
                self.set_position(key, Offset(0))
            }
        }
    }
}
