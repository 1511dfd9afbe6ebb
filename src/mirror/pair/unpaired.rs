//! Finds the selected topics of either cluster that the pair doesn't mirror, and the reasons.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::{Exclusion, TopicId};
use corelog_client::{Client, Error as ClientError, Metadata, MirroredTopic};

use crate::difference::SwitchDirection;
use crate::{Difference, DifferenceKind, Error, Note, Severity};

/// The topics of one cluster.
#[derive(Clone, Copy)]
pub(crate) struct Listing<'a> {
    pub metadata: &'a Metadata,
    /// The topics with a role, by name. They were listed after `metadata`.
    pub mirrors: &'a BTreeMap<String, MirroredTopic>,
}

/// The topics of both clusters.
#[derive(Clone, Copy)]
pub(crate) struct Listings<'a> {
    pub source: Listing<'a>,
    pub destination: Listing<'a>,
}

/// The reason why a topic has no mirror.
#[derive(Clone, Debug)]
pub(crate) enum Unpaired {
    /// Only the source has it, and the mirror process will create its mirror.
    New,
    /// A cluster has refused a request that the new mirror needs. The text says which.
    Refused(String),
    NoTopicId,
    NameTaken,
    OtherSource,
    /// It mirrors this very topic, but the source had another cluster id then.
    SourceRecovered,
    MirrorDeleted,
    PromotedDeleted,
    /// It was promoted and deleted, and the destination has a new topic of that name.
    PromotedRecreated,
    OnlyAtDestination,
    Excluded,
}

impl Listings<'_> {
    /// The selected topics without a mirror, by name. The exclusions are read after the listings,
    /// so a topic that these lack because it was deleted never counts as new.
    pub(crate) async fn unpaired(
        self,
        destination: &Client,
        is_selected: impl Fn(&str) -> bool,
    ) -> Result<BTreeMap<String, Unpaired>, Error> {
        let mut names = BTreeSet::new();
        for listing in [self.source, self.destination] {
            for (name, topic) in &listing.metadata.topics {
                if !topic.internal && is_selected(name) && !self.is_paired(name) {
                    names.insert(name.as_str());
                }
            }
        }
        let names = Vec::from_iter(names);
        let mut stored = (destination.pair_topics(&names).await)
            .map_err(|error| Error::of(error, "read the destination's excluded topics"))?;
        let reasons = names.into_iter().map(|name| {
            let stored = stored.remove(name).transpose();
            let exclusion = stored.map(|stored| stored?.exclusion);
            (name.to_owned(), self.reason(name, exclusion))
        });
        Ok(reasons.collect())
    }

    /// Whether the topic belongs to this pair, or to one of which the source is no part.
    fn is_paired(self, name: &str) -> bool {
        let source_cluster = self.source.metadata.cluster_id.as_deref();
        if let Some(ours) = self.destination.mirrors.get(name) {
            return !self.source.metadata.topics.contains_key(name)
                || Note::of(&ours.target)
                    .is_ok_and(|note| Some(note.source_cluster.as_str()) == source_cluster);
        }
        // Another process may mirror it in the opposite direction.
        let ours = self.destination.metadata.topics.get(name);
        let theirs = self.source.mirrors.get(name);
        ours.zip(theirs)
            .is_some_and(|(ours, theirs)| theirs.target.source == ours.id)
    }

    fn reason(self, name: &str, exclusion: Result<Option<Exclusion>, ClientError>) -> Unpaired {
        if matches!(exclusion, Ok(Some(Exclusion::Requested))) {
            return Unpaired::Excluded;
        }
        let Some(theirs) = self.source.metadata.topics.get(name) else {
            return Unpaired::OnlyAtDestination;
        };
        match self.destination.mirrors.get(name) {
            Some(ours) if ours.target.source == theirs.id => return Unpaired::SourceRecovered,
            Some(_) => return Unpaired::OtherSource,
            None => {}
        }
        let is_taken = self.destination.metadata.topics.contains_key(name);
        match exclusion {
            Ok(Some(Exclusion::PromotedDeleted(id))) if id == theirs.id && is_taken => {
                Unpaired::PromotedRecreated
            }
            _ if is_taken => Unpaired::NameTaken,
            Ok(Some(Exclusion::PromotedDeleted(id))) if id == theirs.id => {
                Unpaired::PromotedDeleted
            }
            Ok(Some(Exclusion::MirrorDeleted(id))) if id == theirs.id => Unpaired::MirrorDeleted,
            Err(error) => Unpaired::Refused(format!(
                "at the destination: {error}. The mirror's user needs Create, Alter, \
                 AlterConfigs, Read and Write on the topic"
            )),
            Ok(_) if theirs.id == TopicId::ZERO && theirs.error.is_none() => Unpaired::NoTopicId,
            Ok(_) => Unpaired::New,
        }
    }
}

impl Unpaired {
    /// Whether clients that move in this direction would miss records, or find old ones again.
    pub(crate) fn blocks(&self, direction: SwitchDirection) -> bool {
        match self {
            Self::NameTaken | Self::OtherSource | Self::SourceRecovered => true,
            Self::New | Self::Refused(_) | Self::NoTopicId | Self::MirrorDeleted => {
                direction == SwitchDirection::ToDestination
            }
            Self::PromotedDeleted | Self::PromotedRecreated | Self::OnlyAtDestination => {
                direction == SwitchDirection::ToSource
            }
            Self::Excluded => false,
        }
    }

    pub(crate) fn to_difference(&self, name: &str, severity: Severity) -> Difference {
        let message = format!("topic '{name}' is not mirrored: {}", self.cause());
        let mut remedy = self.remedy(name);
        if !matches!(self, Self::Excluded) {
            remedy += &format!(" To leave it out, run 'corelog mirror exclude {name}'.");
        }
        Difference::new(DifferenceKind::Topics, severity, message)
            .with_topic(name)
            .with_remedy(remedy)
    }

    fn cause(&self) -> &str {
        match self {
            Self::New => "only the source has it",
            Self::Refused(why) => why,
            Self::NoTopicId => "the source gives it no topic id",
            Self::NameTaken => "the destination has an ordinary topic of that name",
            Self::OtherSource => "the destination's topic of that name belongs to another source",
            Self::SourceRecovered => "the source has a new cluster id",
            Self::MirrorDeleted => "its mirror was deleted at the destination",
            Self::PromotedDeleted => {
                "it was promoted and then deleted, and the source still has its old records"
            }
            Self::PromotedRecreated => {
                "it was promoted, deleted and created again, and the source has its old records"
            }
            Self::OnlyAtDestination => "only the destination has it",
            Self::Excluded => "it was excluded",
        }
    }

    fn remedy(&self, name: &str) -> String {
        let include = format!("'corelog mirror include {name}'");
        match self {
            Self::New => "Wait for 'corelog mirror run', whose --topics must match it.".into(),
            Self::Refused(_) => "'corelog mirror run' tries again once that is corrected.".into(),
            Self::NoTopicId => "Upgrade the source to a version with topic ids (KIP-516). If it \
                is Apache Kafka on ZooKeeper, inter.broker.protocol.version must be 2.8 or later."
                .into(),
            Self::NameTaken | Self::OtherSource => {
                "If nobody needs the destination's records, delete the topic at the destination."
                    .into()
            }
            Self::SourceRecovered => format!("Run 'corelog mirror reattach {name}'."),
            Self::MirrorDeleted | Self::Excluded => format!("To mirror it, run {include}."),
            Self::PromotedDeleted => {
                format!("Delete it at the source too, or bring them back with {include}.")
            }
            Self::PromotedRecreated => "If nobody needs those, delete it at the source.".into(),
            Self::OnlyAtDestination => format!(
                "For a mirror at a corelog source, run {include}. At any other source, create \
                 and fill the topic yourself before a failback."
            ),
        }
    }
}
