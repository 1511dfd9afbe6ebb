//! Creates the mirrors of new topics, and reports the selected topics that get none.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use corelog_base::{MirrorTarget, PairChange, Role, SettingsUpdate, TopicId};
use corelog_client::{MirroredTopic, NewTopic, PairPatterns};
use corelog_wire::kafka::ErrorCode;
use tokio::sync::watch;
use tokio::time::sleep;

use super::engine::{Engine, Side};
use super::job::Facts;
use super::link::Halt;
use super::settings::SettingsRound;
use super::view::{Direction, View};
use crate::pair::settings::read_values;
use crate::pair::unpaired::{Listing, Listings, Unpaired};
use crate::rules::settings::{self as rules, Alignment, Settings};
use crate::{Error, Kind, Note, Severity, pair};

/// The pause between rounds that create mirrors and update their settings.
const PERIOD/*>ROUND_INTERVAL*/: Duration = Duration::from_secs(3);

/// The summary of each topic's settings, by the id of the source's topic.
pub(super) type AllFacts/*>SettingsSummaries*/ = BTreeMap<TopicId, Result<Facts, Halt>>;

/// The task that creates the mirrors of one direction, and keeps their settings current.
pub(crate) struct Topics/*>TopicSync*/ {
    pub(super) engine: Arc<Engine>,
    pub(super) direction: Direction,
    /// Publishes the topics' settings to the partitions' jobs.
    pub(super) facts/*>summaries*/: watch::Sender<AllFacts>,
    /// The replication factor of new mirrors. `None` is the destination's default.
    replicas: Option<i16>,
    /// The warnings of the current round.
    warnings: BTreeSet<String>,
    /// The selected topics that had no mirror after the last round, by name.
    unpaired: BTreeMap<String, Unpaired>,
    /// The stored and the desired patterns at the last write; see [`pair::store_patterns`].
    last_sent: Option<[PairPatterns; 2]>,
}

impl Topics {
    pub(crate) fn new(engine: Arc<Engine>, direction: Direction, replicas: Option<i16>) -> Self {
        Self {
            engine,
            direction,
            facts: watch::Sender::new(AllFacts::new()),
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
    pub(crate) async fn follow/*>run*/(mut self) -> Result<(), Error> {
        let mut logged = BTreeSet::new();
        let mut is_first = true;
        loop {
            let topics = self.direction.topics();
            self.align_all(&topics).await;
            if !self.direction.is_back {
                let outcome = self.create_new().await;
                if is_first && topics.is_empty() && self.facts.borrow().is_empty() {
                    self.check_not_refused()?;
                }
                let outcome = match outcome {
                    Ok(findings) => {
                        let destination = &self.engine.to.side.client;
                        pair::store_patterns(destination, findings, &mut self.last_sent).await
                    }
                    Err(error) => Err(error),
                };
                self.warnings
                    .extend(outcome.err().map(|error| error.to_string()));
            }
            for warning in self.warnings.difference(&logged) {
                tracing::warn!("{warning}");
            }
            logged = mem::take(&mut self.warnings);
            is_first = false;
            sleep(PERIOD).await;
        }
    }

    /// Fails if a cluster has refused a request that a new mirror needs.
    fn check_not_refused(&self) -> Result<(), Error> {
        let mut unpaired = self.unpaired.iter();
        match unpaired.find(|(_, reason)| matches!(reason, Unpaired::Refused(_))) {
            Some((name, reason)) => Err(Error::new(
                Kind::Refused,
                reason.to_difference(name, Severity::Fatal).message,
            )),
            None => Ok(()),
        }
    }

    /// Creates the mirrors of new topics. Returns the patterns, each with the topics that get none.
    async fn create_new/*>mirror_new_topics*/(&mut self) -> Result<PairPatterns, Error> {
        let (sender, receiver) = self.direction.views();
        let listings = Listings {
            source: listing(&sender),
            destination: listing(&receiver),
        };
        let selection = &self.direction.selection;
        let names = Vec::from_iter(
            sender.metadata
                .topics
                .iter()
                .filter(|(_, topic)| !topic.internal)
                .map(|(name, _)| name.as_str()),
        );
        self.warnings.extend(selection.warnings(&names));
        let is_selected = |name: &str| selection.matches(name);
        self.unpaired = listings
            .unpaired(&self.engine.to.side.client, is_selected)
            .await?;
        let mut new_topics = names;
        new_topics.retain(|name| {
            let topic = &sender.metadata.topics[*name];
            let is_ready = !topic.partitions.is_empty() && topic.id != TopicId::ZERO;
            is_ready && matches!(self.unpaired.get(*name), Some(Unpaired::New))
        });
        self.create(&sender, &new_topics).await;
        for (name, reason) in &self.unpaired {
            if !matches!(reason, Unpaired::New) {
                self.warnings
                    .insert(reason.to_difference(name, Severity::Warning).to_string());
            }
        }
        Ok(listings.findings(&self.direction.selection, &self.unpaired))
    }

    /// Creates the mirrors of the named topics with the source's settings, and records any failure.
    async fn create/*>create_mirrors*/(&mut self, sender: &View, names: &[&str]) {
        let engine = Arc::clone(&self.engine);
        let mut new_mirrors = Vec::new();
        let mut all_settings = Vec::new();
        let source_settings = read_values(&engine.from.side.client, names).await;
        for &name in names {
            match source_settings.as_ref().map(|by_topic| by_topic.get(name)) {
                Ok(Some(Ok(settings))) => {
                    new_mirrors.push(self.new_mirror(sender, name, &settings.values));
                    all_settings.push(&settings.values);
                }
                Ok(Some(Err(error))) | Err(error) => self.refused(&engine.from.side, name, error),
                Ok(None) => {}
            }
        }
        let outcomes = engine.to.side.client.create_mirrors(&new_mirrors).await;
        let outcomes = outcomes.unwrap_or_else(|error| vec![Err(error); new_mirrors.len()]);
        let mut updates = Vec::new();
        for (((topic, target), settings), outcome) in new_mirrors.iter().zip(all_settings).zip(outcomes)
        {
            match outcome {
                Ok(()) => {
                    tracing::info!("created the mirror of topic '{}'", topic.name);
                    self.direction.to.borrow().expect_change();
                    let summary = Facts {
                        compaction: rules::compaction(settings),
                        remark: String::new(),
                    };
                    self.publish(target.source, Ok(summary));
                    updates.push(PairChange::FollowSettings(SettingsUpdate {
                        topic: topic.name.clone(),
                        source: target.source,
                        revision: 1,
                        source_settings: Alignment::exact(settings, settings).source_settings,
                        ..SettingsUpdate::default()
                    }));
                }
                // The next view shows whether it is a mirror of this source.
                Err(error) if error.code() == Some(ErrorCode::TOPIC_ALREADY_EXISTS) => {}
                Err(error) => self.refused(&engine.to.side, &topic.name, &error),
            }
        }
        // From now on, the controller notes a retention that an operator sets. A cluster below
        // feature level 7 refuses this. After any other error, the next round repeats it.
        let _ = engine.to.side.client.change_pair(&updates).await;
    }

    /// Returns the topic definition and the target for a new mirror of the topic `name`.
    fn new_mirror/*>mirror_definition*/(&self, sender: &View, name: &str, settings: &Settings) -> (NewTopic, MirrorTarget) {
        let source = sender.metadata.topics[name].id;
        let mut configs = Vec::from_iter(settings.clone());
        configs.push(("durability".to_owned(), "disk".to_owned()));
        let topic = NewTopic {
            name: name.to_owned(),
            partitions: sender.partition_count(name, source),
            replicas: self.replicas,
            configs,
        };
        let note = Note {
            source_cluster: sender.cluster().to_owned(),
            ..Note::default()
        };
        let target = MirrorTarget {
            revision: 0,
            role: Role::Mirror,
            generation: 0,
            source,
            reverse: false,
            note: note.encode(),
        };
        (topic, target)
    }

    /// Records why a topic got no mirror: as a warning if the error is retriable, or else as a
    /// refusal.
    fn refused/*>record_failure*/(&mut self, side: &Side, name: &str, error: &corelog_client::Error) {
        let message = side.explain(error);
        if error.is_retriable() {
            self.warnings
                .insert(format!("topic '{name}' is not mirrored: {message}"));
        } else {
            self.unpaired
                .insert(name.to_owned(), Unpaired::Refused(message));
        }
    }

    /// Publishes the summary of a topic's settings, if it has changed.
    fn publish(&self, source: TopicId, summary: Result<Facts, Halt>) {
        self.facts
            .send_if_modified(|summaries| summaries.insert(source, summary.clone()) != Some(summary));
    }

    /// Runs one round over the settings of these topics, and publishes their summaries.
    async fn align_all/*>sync_settings*/(&mut self, topics: &[MirroredTopic]) {
        let (sender, _) = self.direction.views();
        let ids = BTreeSet::from_iter(sender.metadata.topics.values().map(|topic| topic.id));
        self.facts
            .send_modify(|summaries| summaries.retain(|id, _| ids.contains(id)));
        let mirrors = Vec::from_iter(topics.iter().filter(|topic| {
            topic.target.role == Role::Mirror && ids.contains(&topic.target.source)
        }));
        let round = SettingsRound {
            engine: &self.engine,
            from: &sender,
            is_back: self.direction.is_back,
        };
        let aligned = round.align_mirrors(&mirrors).await;
        for topic in mirrors {
            let source = topic.target.source;
            match aligned.as_ref().map(|summaries| summaries.get(&topic.name)) {
                Ok(Some(Ok(summary))) => {
                    if !summary.remark.is_empty() {
                        self.warnings
                            .insert(format!("topic '{}': {}", topic.name, summary.remark));
                    }
                    self.publish(source, Ok(summary.clone()));
                }
                Ok(Some(Err((side, error)))) | Err((side, error)) => {
                    self.warnings.insert(side.explain(error));
                    // Partitions continue with their last known settings.
                    let is_known = matches!(self.facts.borrow().get(&source), Some(Ok(_)));
                    if !is_known {
                        self.publish(source, Err(side.halt(error)));
                    }
                }
                Ok(None) => {}
            }
        }
        if let Err((side, error)) = round.widen_source(topics).await {
            let side = side.name;
            self.warnings
                .insert(format!("settings don't go back: at the {side}: {error}"));
        }
    }
}

fn listing(view: &View) -> Listing<'_> {
    Listing {
        metadata: &view.metadata,
        mirrors: &view.mirrors,
    }
}
