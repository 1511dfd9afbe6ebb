//! Finds the selected topics of either cluster that the pair doesn't mirror, and the reasons.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::{MirrorExclusion, TopicId};
use corelog_client::{Client, Error as ClientError, Metadata, MirroredTopic, TopicFilter};

use crate::difference::SwitchDirection;
use crate::{Difference, DifferenceKind, Error, ErrorKind, Severity, TopicNote};

/// The topics of one cluster.
#[derive(Clone, Copy)]
pub(crate) struct TopicListing<'a> {
    pub metadata: &'a Metadata,
    /// The topics with a role, by name. They were listed after `metadata`.
    pub mirrors: &'a BTreeMap<String, MirroredTopic>,
}

/// The topics of both clusters.
#[derive(Clone, Copy)]
pub(crate) struct TopicListings<'a> {
    pub source: TopicListing<'a>,
    pub destination: TopicListing<'a>,
}

/// The reason why a topic has no mirror.
#[derive(Clone, Debug)]
pub(crate) enum UnpairedReason {
    /// Only the source has the topic, and the mirror process will create its mirror.
    New,
    /// A cluster has refused a request that the new mirror needs. The message names the request.
    Refused(String),
    /// The source reports no topic id (KIP-516).
    NoTopicId,
    /// The destination has an ordinary topic of the same name.
    NameTaken,
    /// The destination's topic of the same name belongs to another source.
    OtherSource,
    /// The destination has a mirror of this topic, but the source's cluster id has since changed.
    SourceRecovered,
    /// The mirror was deleted at the destination.
    MirrorDeleted,
    /// The topic was promoted and then deleted at the destination. The source still has it.
    PromotedDeleted,
    /// The topic was promoted and deleted, and the destination has a new topic of that name.
    PromotedRecreated,
    OnlyAtDestination,
    /// An operator has excluded the topic with `mirror exclude`.
    Excluded,
}

impl TopicListings<'_> {
    /// Returns the selected topics that have no mirror, each with the reason. The exclusions are
    /// read after the listings, so a topic whose mirror was just deleted never counts as new.
    pub(crate) async fn find_unpaired(
        self,
        source: &Client,
        destination: &Client,
        is_selected: impl Fn(&str) -> bool,
    ) -> Result<BTreeMap<String, UnpairedReason>, Error> {
        let mut names = BTreeSet::new();
        for listing in [self.source, self.destination] {
            for (name, topic) in &listing.metadata.topics {
                if !topic.internal && is_selected(name) && !self.is_paired(name) {
                    names.insert(name.as_str());
                }
            }
        }

        let names = Vec::from_iter(names);
        let mut by_topic = (destination.topic_mirror_configs(&names).await)
            .map_err(|error| Error::from_client(error, "read the destination's excluded topics"))?;

        let mut reasons = BTreeMap::new();
        let mut recreated = Vec::new();
        for name in names {
            let stored = by_topic.remove(name).transpose();
            let exclusion = stored.map(|stored| stored?.exclusion);
            let was_deleted = matches!(exclusion, Ok(Some(_)));
            let reason = self.unpaired_reason(name, exclusion);
            if was_deleted && matches!(reason, UnpairedReason::New) {
                recreated.push(name);
            }
            reasons.insert(name.to_owned(), reason);
        }

        if !recreated.is_empty() {
            self.confirm_source_ids(source, &recreated).await?;
        }
        Ok(reasons)
    }

    /// Fails unless the source's topics still have the listed ids. An id that differs from that of
    /// an exclusion means a new topic, but a stale listing would show an older topic instead.
    async fn confirm_source_ids(self, source: &Client, names: &[&str]) -> Result<(), Error> {
        let current = Box::pin(source.metadata_from_two_brokers(TopicFilter::All))
            .await
            .map_err(|error| Error::from_client(error, "list the source's topics"))?;
        for name in names {
            let topic_id = |metadata: &Metadata| metadata.topics.get(*name).map(|topic| topic.id);
            if topic_id(&current) != topic_id(self.source.metadata) {
                let message =
                    format!("topic '{name}' has just been deleted or created again at the source");
                return Err(Error::new(ErrorKind::Refused, message));
            }
        }

        Ok(())
    }

    /// Returns whether the topic belongs to this pair, or to a pair without this source.
    fn is_paired(self, name: &str) -> bool {
        let source_cluster = self.source.metadata.cluster_id.as_deref();
        if let Some(at_destination) = self.destination.mirrors.get(name) {
            return !self.source.metadata.topics.contains_key(name)
                || TopicNote::from_target(&at_destination.target)
                    .is_ok_and(|note| Some(note.source_cluster.as_str()) == source_cluster);
        }

        // Another process may mirror it in the opposite direction.
        let at_destination = self.destination.metadata.topics.get(name);
        let at_source = self.source.mirrors.get(name);
        at_destination
            .zip(at_source)
            .is_some_and(|(at_destination, at_source)| at_source.target.source == at_destination.id)
    }

    /// Determines why a topic has no mirror, given the exclusion that the destination stores for
    /// it.
    fn unpaired_reason(
        self,
        name: &str,
        exclusion: Result<Option<MirrorExclusion>, ClientError>,
    ) -> UnpairedReason {
        if matches!(exclusion, Ok(Some(MirrorExclusion::Requested))) {
            return UnpairedReason::Excluded;
        }
        let Some(at_source) = self.source.metadata.topics.get(name) else {
            return UnpairedReason::OnlyAtDestination;
        };

        match self.destination.mirrors.get(name) {
            Some(at_destination) if at_destination.target.source == at_source.id => {
                return UnpairedReason::SourceRecovered;
            }
            Some(_) => return UnpairedReason::OtherSource,
            None => {}
        }

        let is_taken = self.destination.metadata.topics.contains_key(name);
        match exclusion {
            Ok(Some(MirrorExclusion::PromotedDeleted(id))) if id == at_source.id && is_taken => {
                UnpairedReason::PromotedRecreated
            }
            _ if is_taken => UnpairedReason::NameTaken,
            Ok(Some(MirrorExclusion::PromotedDeleted(id))) if id == at_source.id => {
                UnpairedReason::PromotedDeleted
            }
            Ok(Some(MirrorExclusion::MirrorDeleted(id))) if id == at_source.id => {
                UnpairedReason::MirrorDeleted
            }
            Err(error) => UnpairedReason::Refused(format!(
                "at the destination: {error}. The mirror's user needs Create, Alter, \
                 AlterConfigs, Read and Write on the topic"
            )),
            Ok(_) if at_source.id == TopicId::ZERO && at_source.error.is_none() => {
                UnpairedReason::NoTopicId
            }
            Ok(_) => UnpairedReason::New,
        }
    }
}

impl UnpairedReason {
    /// Returns whether clients that move in this direction would miss records, or see old ones
    /// again.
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

    /// Returns the difference that reports this reason for the topic `name`.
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

    /// Describes the reason for an operator.
    fn cause(&self) -> &str {
        match self {
            Self::New => "only the source has it",
            Self::Refused(message) => message,
            Self::NoTopicId => "the source gives it no topic id",
            Self::NameTaken => "the destination has an ordinary topic of that name",
            Self::OtherSource => "the destination's topic of that name belongs to another source",
            Self::SourceRecovered => "the source has a new cluster id",
            Self::MirrorDeleted => "its mirror was deleted at the destination",
            Self::PromotedDeleted => {
                "it was promoted and then deleted, and the source still has its old records"
            }
            Self::PromotedRecreated => {
                "it was promoted, deleted and created again, so the clusters have different topics"
            }
            Self::OnlyAtDestination => "only the destination has it",
            Self::Excluded => "it was excluded",
        }
    }

    /// Returns advice on how to get the topic `name` mirrored.
    fn remedy(&self, name: &str) -> String {
        let include = format!("'corelog mirror include {name} --source FILE'");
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
            Self::SourceRecovered => format!("Run 'corelog mirror reattach {name} --source FILE'."),
            Self::MirrorDeleted | Self::Excluded => format!("To mirror it, run {include}."),
            Self::PromotedDeleted => {
                format!("Delete it at the source too, or bring them back with {include}.")
            }
            Self::PromotedRecreated => {
                "Check which one clients use before you delete the other.".into()
            }
            Self::OnlyAtDestination => format!(
                "For a mirror at a corelog source, run {include}. At any other source, create \
                 and fill the topic yourself before a failback."
            ),
        }
    }
}
