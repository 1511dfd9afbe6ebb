//! The patterns, exclusions and source settings of mirrors. Only corelog stores them.

use std::collections::BTreeMap;

use corelog_base::{Exclusion, PairChange, PairPattern, SourceSettings, UnmirroredTopic};
use corelog_wire::kafka::{
    ErrorCode, MirrorPairRequest, MirrorPairResponse, PairChangeData, SourceSettingData,
};

use crate::error::check;
use crate::offsets::milliseconds;
use crate::{AnyRequest, Client, Error, Kind, Reply};

/// The stored patterns, each with the topics for which its mirror process found no mirror.
pub type PairPatterns = BTreeMap<PairPattern, Vec<UnmirroredTopic>>;

/// What a cluster stores under a topic's name, beside its target.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct PairTopic {
    pub exclusion: Option<Exclusion>,
    pub source_settings: SourceSettings,
}

impl Client {
    /// Lists the patterns. None from Kafka, and from a corelog below feature level 7.
    ///
    /// # Errors
    /// If the cluster cannot be asked, or refuses.
    pub async fn pair_patterns(&self) -> Result<Option<PairPatterns>, Error> {
        let request = MirrorPairRequest {
            list_patterns: true,
            ..Default::default()
        };
        let Some(reply) = self.read_pair(request).await? else {
            return Ok(None);
        };
        let response: MirrorPairResponse<'_> = reply.read()?;
        let patterns = response.patterns.iter().map(|one| one.to_pattern());
        Ok(Some(patterns.collect()))
    }

    /// Describes these names, with every change from before the call. Each has its own outcome.
    /// The map is empty if the cluster stores no such facts.
    ///
    /// # Errors
    /// If the cluster cannot be asked, or refuses.
    pub async fn pair_topics(
        &self,
        names: &[&str],
    ) -> Result<BTreeMap<String, Result<PairTopic, Error>>, Error> {
        let mut found = BTreeMap::new();
        for names in names.chunks(MirrorPairRequest::PARTS_MAX) {
            let request = MirrorPairRequest {
                topics: names.to_vec().into(),
                ..Default::default()
            };
            let Some(reply) = self.read_pair(request).await? else {
                return Ok(BTreeMap::new());
            };
            let response: MirrorPairResponse<'_> = reply.read()?;
            for (name, result) in names.iter().zip(response.topics.iter()) {
                let what = || format!("describe the mirroring of topic '{name}'");
                let topic = check(result.error_code, None, what).map(|()| PairTopic {
                    exclusion: Exclusion::from_parts(result.exclusion, result.excluded_source),
                    source_settings: SourceSettingData::to_settings(&result.source_settings),
                });
                found.insert((*name).to_owned(), topic);
            }
        }
        Ok(found)
    }

    /// Makes the changes. The outcomes are in their order.
    ///
    /// # Errors
    /// If the cluster cannot be asked, or refuses. Some changes may have been made then.
    pub async fn change_pair(
        &self,
        changes: &[PairChange],
    ) -> Result<Vec<Result<(), Error>>, Error> {
        let mut outcomes = Vec::new();
        for changes in changes.chunks(MirrorPairRequest::PARTS_MAX) {
            let request = MirrorPairRequest {
                changes: changes.iter().map(PairChangeData::of).collect(),
                ..Default::default()
            };
            let reply = self.ask_pair(request).await?;
            let response: MirrorPairResponse<'_> = reply.read()?;
            for result in response.changes.iter() {
                let what = || "change the mirror's configuration".to_owned();
                outcomes.push(check(result.error_code, result.error_message, what));
            }
        }
        Ok(outcomes)
    }

    /// None if the cluster stores no such facts.
    async fn read_pair(&self, request: MirrorPairRequest<'_>) -> Result<Option<Reply>, Error> {
        let reply = match self.ask_pair(request).await {
            Err(error) if error.kind == Kind::Unsupported => return Ok(None),
            reply => reply?,
        };
        let stores_facts = {
            let response: MirrorPairResponse<'_> = reply.read()?;
            response.stores_facts
        };
        Ok(stores_facts.then_some(reply))
    }

    /// Asks until the outcome of each part is known.
    async fn ask_pair(&self, mut request: MirrorPairRequest<'_>) -> Result<Reply, Error> {
        let wait = self.options().request_timeout;
        request.timeout_ms = milliseconds(wait);
        let part_counts = [request.changes.len(), request.topics.len()];
        let request: &dyn AnyRequest = &request;
        self.answered(move || async move {
            let reply = self.call_controller(request, wait).await?;
            check_complete(&reply, part_counts)?;
            Ok(reply)
        })
        .await
    }
}

/// An error unless the reply has a decision for each change, and a result for each topic.
fn check_complete(reply: &Reply, part_counts: [usize; 2]) -> Result<(), Error> {
    let what = || "ask for the mirror's configuration".to_owned();
    let response: MirrorPairResponse<'_> = reply.read()?;
    check(response.error_code, response.error_message, what)?;
    if [response.changes.len(), response.topics.len()] != part_counts {
        let why = "the broker's answer about the mirror's configuration doesn't fit the request";
        return Err(Error::new(Kind::Protocol, why));
    }
    let undecided = [ErrorCode::NOT_CONTROLLER, ErrorCode::REQUEST_TIMED_OUT];
    let mut codes = response.changes.iter().map(|result| result.error_code);
    let code = codes.find(|code| undecided.contains(code));
    check(code.unwrap_or(ErrorCode::NONE), None, what)
}
