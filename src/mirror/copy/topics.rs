//! Creates the mirrors of new topics, and reports the selected topics that get none.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use corelog_base::{MirrorRole, MirrorSettingsUpdate, MirrorTarget, PairChange, TopicId};
use corelog_client::{MirroredTopic, NewTopic, PairPatterns};
use corelog_wire::kafka::ErrorCode;
use tokio::sync::watch;
use tokio::time::sleep;

use super::engine::{MirrorEngine, NamedClient};
use super::job::SettingsSummary;
use super::link::SessionError;
use super::settings::SettingsRound;
use super::view::{ClusterView, MirrorDirection};
use crate::pair::unpaired::{TopicListing, TopicListings, UnpairedReason};
use crate::rules::settings::{self as rules, SettingValues, SettingsAlignment};
use crate::{Error, ErrorKind, Severity, TopicNote, pair};

/// The pause between rounds that create mirrors and update their settings.
const ROUND_INTERVAL: Duration = Duration::from_secs(3);

/// The summary of each topic's settings, by the id of the source's topic.
pub(super) type SettingsSummaries = BTreeMap<TopicId, Result<SettingsSummary, SessionError>>;

/// The task that creates the mirrors of one direction, and keeps their settings current.
pub(crate) struct TopicSync {
    pub(super) engine: Arc<MirrorEngine>,
    pub(super) direction: MirrorDirection,
    /// Publishes the topics' settings to the partitions' jobs.
    pub(super) summaries: watch::Sender<SettingsSummaries>,
    /// The replication factor of new mirrors. `None` is the destination's default.
    replicas: Option<i16>,
    /// The warnings of the current round.
    warnings: BTreeSet<String>,
    /// The selected topics that had no mirror after the last round, by name.
    unpaired: BTreeMap<String, UnpairedReason>,
    /// The stored and the desired patterns at the last write; see [`pair::store_patterns`].
    last_sent: Option<[PairPatterns; 2]>,
}

impl TopicSync {
    pub(crate) fn new(
        engine: Arc<MirrorEngine>,
        direction: MirrorDirection,
        replicas: Option<i16>,
    ) -> Self {
        Self {
            engine,
            direction,
            summaries: watch::Sender::new(SettingsSummaries::new()),
            replicas,
            warnings: BTreeSet::new(),
            unpaired: BTreeMap::new(),
            last_sent: None,
        }
    }

    /// Periodically updates settings, creates mirrors and stores the findings.
    ///
    /// # Errors
    /// Only if every topic is refused at startup. Otherwise one topic's problem must not stop the
    /// others.
    pub(crate) async fn run(mut self) -> Result<(), Error> {
        let mut logged = BTreeSet::new();
        let mut is_first = true;
        loop {
            let topics = self.direction.topics();
            self.sync_settings(&topics).await;
            if !self.direction.is_reverse {
                let outcome = self.mirror_new_topics().await;
                if is_first && topics.is_empty() && self.summaries.borrow().is_empty() {
                    self.check_not_refused()?;
                }

                let outcome = match outcome {
                    Ok(findings) => {
                        let destination = &self.engine.receiver.side.client;
                        pair::store_patterns(destination, findings, &mut self.last_sent).await
                    }
                    Err(error) => Err(error),
                };
                self.warnings.extend(outcome.err().map(|error| error.to_string()));
            }

            for warning in self.warnings.difference(&logged) {
                tracing::warn!("{warning}");
            }
            logged = mem::take(&mut self.warnings);
            is_first = false;

            sleep(ROUND_INTERVAL).await;
        }
    }

    /// Fails if a cluster has refused a request that a new mirror needs.
    fn check_not_refused(&self) -> Result<(), Error> {
        let mut unpaired = self.unpaired.iter();
        match unpaired.find(|(_, reason)| matches!(reason, UnpairedReason::Refused(_))) {
            Some((name, reason)) => Err(Error::new(
                ErrorKind::Refused,
                reason.to_difference(name, Severity::Fatal).message,
            )),
            None => Ok(()),
        }
    }

    /// Creates the mirrors of new topics. Returns the patterns, each with the topics that get none.
    async fn mirror_new_topics(&mut self) -> Result<PairPatterns, Error> {
        let (sender, receiver) = self.direction.views();
        let listings = TopicListings { source: listing(&sender), destination: listing(&receiver) };

        let selection = &self.direction.selection;
        let names = Vec::from_iter(
            sender
                .metadata
                .topics
                .iter()
                .filter(|(_, topic)| !topic.internal)
                .map(|(name, _)| name.as_str()),
        );
        self.warnings.extend(selection.warnings(&names));

        let is_selected = |name: &str| selection.matches(name);
        self.unpaired = listings
            .find_unpaired(
                &self.engine.sender.side.client,
                &self.engine.receiver.side.client,
                is_selected,
            )
            .await?;

        let mut new_topics = names;
        new_topics.retain(|name| {
            let topic = &sender.metadata.topics[*name];
            let is_ready = !topic.partitions.is_empty() && topic.id != TopicId::ZERO;
            is_ready && matches!(self.unpaired.get(*name), Some(UnpairedReason::New))
        });
        self.create_mirrors(&sender, &new_topics).await;

        for (name, reason) in &self.unpaired {
            if !matches!(reason, UnpairedReason::New) {
                self.warnings.insert(reason.to_difference(name, Severity::Warning).to_string());
            }
        }

        Ok(listings.findings_by_pattern(&self.direction.selection, &self.unpaired))
    }

    /// Creates the mirrors of the named topics with the source's settings, and records any failure.
    async fn create_mirrors(&mut self, sender: &ClusterView, names: &[&str]) {
        let engine = Arc::clone(&self.engine);
        let mut new_mirrors = Vec::new();
        let mut all_settings = Vec::new();
        let source_settings = pair::read_initial_settings(&engine.sender.side.client, names).await;
        for &name in names {
            match source_settings.as_ref().map(|by_topic| by_topic.get(name)) {
                Ok(Some(Ok(settings))) => {
                    new_mirrors.push(self.mirror_definition(sender, name, settings));
                    all_settings.push(settings);
                }
                Ok(Some(Err(error))) | Err(error) => {
                    self.record_failure(&engine.sender.side, name, error)
                }
                Ok(None) => {}
            }
        }

        let outcomes = pair::create_mirrors(&engine.receiver.side.client, &new_mirrors).await;
        let outcomes = outcomes.unwrap_or_else(|error| vec![Err(error); new_mirrors.len()]);

        let mut updates = Vec::new();
        for (((topic, target), settings), outcome) in
            new_mirrors.iter().zip(all_settings).zip(outcomes)
        {
            match outcome {
                Ok(()) => {
                    tracing::info!("created the mirror of topic '{}'", topic.name);
                    self.direction.receiver.borrow().expect_change();

                    let summary = SettingsSummary {
                        compaction: rules::compaction_policy(settings),
                        remark: String::new(),
                    };
                    self.publish(target.source, Ok(summary));
                    updates.push(PairChange::FollowSettings(MirrorSettingsUpdate {
                        topic: topic.name.clone(),
                        source: target.source,
                        revision: 1,
                        source_settings: SettingsAlignment::exact(settings, settings)
                            .source_settings,
                        ..MirrorSettingsUpdate::default()
                    }));
                }
                // The next view shows whether it is a mirror of this source.
                Err(error) if error.code() == Some(ErrorCode::TOPIC_ALREADY_EXISTS) => {}
                Err(error) => self.record_failure(&engine.receiver.side, &topic.name, &error),
            }
        }

        // From now on, the controller notes a retention that an operator sets. After an error, the
        // next round repeats this.
        let _ = engine.receiver.side.client.alter_mirror_pair(&updates).await;
    }

    /// Returns the topic definition and the target for a new mirror of the topic `name`.
    fn mirror_definition(
        &self,
        sender: &ClusterView,
        name: &str,
        settings: &SettingValues,
    ) -> (NewTopic, MirrorTarget) {
        let source = sender.metadata.topics[name].id;
        let mut configs = Vec::from_iter(settings.clone());
        configs.push(("durability".to_owned(), "disk".to_owned()));
        let topic = NewTopic {
            name: name.to_owned(),
            partitions: sender.partition_count(name, source),
            replicas: self.replicas,
            configs,
        };

        let note =
            TopicNote { source_cluster: sender.cluster_id().to_owned(), ..TopicNote::default() };
        let target = MirrorTarget {
            revision: 0,
            role: MirrorRole::Mirror,
            generation: 0,
            source,
            reverse: false,
            note: note.encode(),
        };

        (topic, target)
    }

    /// Records why a topic got no mirror: as a warning if the error is retriable, or else as a
    /// refusal.
    fn record_failure(&mut self, side: &NamedClient, name: &str, error: &corelog_client::Error) {
        let message = side.describe_error(error);
        if error.is_retriable() {
            self.warnings.insert(format!("topic '{name}' is not mirrored: {message}"));
        } else {
            self.unpaired.insert(name.to_owned(), UnpairedReason::Refused(message));
        }
    }

    /// Publishes the summary of a topic's settings, if it has changed.
    fn publish(&self, source: TopicId, summary: Result<SettingsSummary, SessionError>) {
        self.summaries.send_if_modified(|summaries| {
            summaries.insert(source, summary.clone()) != Some(summary)
        });
    }

    /// Runs one round over the settings of these topics, and publishes their summaries.
    async fn sync_settings(&mut self, topics: &[MirroredTopic]) {
        let (sender, _) = self.direction.views();
        let ids = BTreeSet::from_iter(sender.metadata.topics.values().map(|topic| topic.id));
        self.summaries.send_modify(|summaries| summaries.retain(|id, _| ids.contains(id)));

        let mirrors = Vec::from_iter(topics.iter().filter(|topic| {
            topic.target.role == MirrorRole::Mirror && ids.contains(&topic.target.source)
        }));
        let round = SettingsRound {
            engine: &self.engine,
            sender_view: &sender,
            is_reverse: self.direction.is_reverse,
        };
        let aligned = round.align_mirrors(&mirrors).await;

        for topic in mirrors {
            let source = topic.target.source;
            match aligned.as_ref().map(|summaries| summaries.get(&topic.name)) {
                Ok(Some(Ok(summary))) => {
                    if !summary.remark.is_empty() {
                        self.warnings.insert(format!("topic '{}': {}", topic.name, summary.remark));
                    }
                    self.publish(source, Ok(summary.clone()));
                }
                Ok(Some(Err((side, error)))) | Err((side, error)) => {
                    self.warnings.insert(side.describe_error(error));
                    // Partitions continue with their last known settings.
                    let is_known = matches!(self.summaries.borrow().get(&source), Some(Ok(_)));
                    if !is_known {
                        self.publish(source, Err(side.session_error(error)));
                    }
                }
                Ok(None) => {}
            }
        }

        if let Err((side, error)) = round.raise_source_limits(topics).await {
            let side = side.name;
            self.warnings.insert(format!("settings are not mirrored back: at the {side}: {error}"));
        }
    }
}

fn listing(view: &ClusterView) -> TopicListing<'_> {
    TopicListing { metadata: &view.metadata, mirrors: &view.mirrors }
}
