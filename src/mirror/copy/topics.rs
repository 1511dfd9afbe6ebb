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

const PERIOD: Duration = Duration::from_secs(3);

/// By the id of the source's topic.
pub(super) type AllFacts = BTreeMap<TopicId, Result<Facts, Halt>>;

pub(crate) struct Topics {
    pub(super) engine: Arc<Engine>,
    pub(super) direction: Direction,
    pub(super) facts: watch::Sender<AllFacts>,
    replicas: Option<i16>,
    /// Of this round.
    warnings: BTreeSet<String>,
    /// The selected topics that had no mirror after the last round, by name.
    unpaired: BTreeMap<String, Unpaired>,
    /// See [`pair::store_patterns`].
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

    /// Ends only if every topic is refused at the start. Otherwise one topic's trouble must not end the others' mirrors.
    pub(crate) async fn follow(mut self) -> Result<(), Error> {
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

    fn check_not_refused(&self) -> Result<(), Error> {
        let mut all = self.unpaired.iter();
        match all.find(|(_, reason)| matches!(reason, Unpaired::Refused(_))) {
            Some((name, reason)) => Err(Error::new(
                Kind::Refused,
                reason.to_difference(name, Severity::Fatal).message,
            )),
            None => Ok(()),
        }
    }

    /// Creates the mirrors of new topics. Gives the patterns with the topics that get none.
    async fn create_new(&mut self) -> Result<PairPatterns, Error> {
        let (from, to) = self.direction.views();
        let listings = Listings {
            source: listing(&from),
            destination: listing(&to),
        };
        let selection = &self.direction.selection;
        let names = Vec::from_iter(
            from.metadata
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
        let mut new = names;
        new.retain(|name| {
            let topic = &from.metadata.topics[*name];
            let is_ready = !topic.partitions.is_empty() && topic.id != TopicId::ZERO;
            is_ready && matches!(self.unpaired.get(*name), Some(Unpaired::New))
        });
        self.create(&from, &new).await;
        for (name, reason) in &self.unpaired {
            if !matches!(reason, Unpaired::New) {
                self.warnings
                    .insert(reason.to_difference(name, Severity::Warning).to_string());
            }
        }
        Ok(listings.findings(&self.direction.selection, &self.unpaired))
    }

    async fn create(&mut self, from: &View, names: &[&str]) {
        let engine = Arc::clone(&self.engine);
        let mut wanted = Vec::new();
        let mut all_settings = Vec::new();
        let read = read_values(&engine.from.side.client, names).await;
        for &name in names {
            match read.as_ref().map(|all| all.get(name)) {
                Ok(Some(Ok(settings))) => {
                    wanted.push(self.new_mirror(from, name, &settings.values));
                    all_settings.push(&settings.values);
                }
                Ok(Some(Err(error))) | Err(error) => self.refused(&engine.from.side, name, error),
                Ok(None) => {}
            }
        }
        let outcomes = engine.to.side.client.create_mirrors(&wanted).await;
        let outcomes = outcomes.unwrap_or_else(|error| vec![Err(error); wanted.len()]);
        let mut updates = Vec::new();
        for (((topic, target), settings), outcome) in wanted.iter().zip(all_settings).zip(outcomes)
        {
            match outcome {
                Ok(()) => {
                    tracing::info!("created the mirror of topic '{}'", topic.name);
                    self.direction.to.borrow().expect_change();
                    let facts = Facts {
                        compaction: rules::compaction(settings),
                        remark: String::new(),
                    };
                    self.publish(target.source, Ok(facts));
                    updates.push(PairChange::FollowSettings(SettingsUpdate {
                        topic: topic.name.clone(),
                        source: target.source,
                        revision: 1,
                        source_settings: Alignment::exact(settings, settings).source_settings,
                        ..SettingsUpdate::default()
                    }));
                }
                // The next view shows whose it is.
                Err(error) if error.code() == Some(ErrorCode::TOPIC_ALREADY_EXISTS) => {}
                Err(error) => self.refused(&engine.to.side, &topic.name, &error),
            }
        }
        // From now on, the controller notes a retention that an operator sets. A cluster below
        // feature level 7 refuses this. After any other error, the next round repeats it.
        let _ = engine.to.side.client.change_pair(&updates).await;
    }

    fn new_mirror(&self, from: &View, name: &str, settings: &Settings) -> (NewTopic, MirrorTarget) {
        let source = from.metadata.topics[name].id;
        let mut configs = Vec::from_iter(settings.clone());
        configs.push(("durability".to_owned(), "disk".to_owned()));
        let topic = NewTopic {
            name: name.to_owned(),
            partitions: from.partition_count(name, source),
            replicas: self.replicas,
            configs,
        };
        let note = Note {
            source_cluster: from.cluster().to_owned(),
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

    fn refused(&mut self, side: &Side, name: &str, error: &corelog_client::Error) {
        let why = side.explain(error);
        if error.is_retriable() {
            self.warnings
                .insert(format!("topic '{name}' is not mirrored: {why}"));
        } else {
            self.unpaired
                .insert(name.to_owned(), Unpaired::Refused(why));
        }
    }

    fn publish(&self, source: TopicId, facts: Result<Facts, Halt>) {
        self.facts
            .send_if_modified(|all| all.insert(source, facts.clone()) != Some(facts));
    }

    async fn align_all(&mut self, topics: &[MirroredTopic]) {
        let (from, _) = self.direction.views();
        let ids = BTreeSet::from_iter(from.metadata.topics.values().map(|topic| topic.id));
        self.facts
            .send_modify(|all| all.retain(|id, _| ids.contains(id)));
        let mirrors = Vec::from_iter(topics.iter().filter(|topic| {
            topic.target.role == Role::Mirror && ids.contains(&topic.target.source)
        }));
        let round = SettingsRound {
            engine: &self.engine,
            from: &from,
            is_back: self.direction.is_back,
        };
        let aligned = round.align_mirrors(&mirrors).await;
        for topic in mirrors {
            let source = topic.target.source;
            match aligned.as_ref().map(|all| all.get(&topic.name)) {
                Ok(Some(Ok(facts))) => {
                    if !facts.remark.is_empty() {
                        self.warnings
                            .insert(format!("topic '{}': {}", topic.name, facts.remark));
                    }
                    self.publish(source, Ok(facts.clone()));
                }
                Ok(Some(Err((side, error)))) | Err((side, error)) => {
                    self.warnings.insert(side.explain(error));
                    // Partitions go on with the settings that they know.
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
