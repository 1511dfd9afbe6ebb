//! The patterns, exclusions and source settings of mirrors. Only corelog stores them.

use std::collections::BTreeMap;

use corelog_base::{MirrorExclusion, PairChange, PairPattern, SourceSettings, UnmirroredTopic};
use corelog_wire::kafka::{
    ErrorCode, MirrorPairRequest, MirrorPairResponse, PairChangeData, SourceSettingData,
};

use crate::error::check_code;
use crate::protocol::to_wire_ms;
use crate::{AnyRequest, Client, Error, ErrorKind, Reply};

/// The stored patterns that select topics to mirror, each with the matching topics for which the
/// mirror process found no mirror.
pub type PairPatterns = BTreeMap<PairPattern, Vec<UnmirroredTopic>>;

/// The mirroring configuration that a cluster stores under a topic's name, beside its target.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct TopicMirrorConfig {
    /// The topic's exclusion from mirroring, if it has one.
    pub exclusion: Option<MirrorExclusion>,
    /// The stored settings of the source topic.
    pub source_settings: SourceSettings,
}

impl Client {
    /// Checks that the cluster stores all that a safe switch between clusters needs. Any node
    /// responds, also without a controller quorum.
    ///
    /// # Errors
    /// `Unsupported` if it doesn't. Also if the cluster cannot be reached, or refuses the request.
    pub async fn check_mirror_support(&self) -> Result<(), Error> {
        let request = MirrorPairRequest::default();
        self.with_retries(|| async {
            let reply = self.call_any_broker(&request).await.map_err(explain_unsupported)?;
            check_complete(&reply, 0, 0)
        })
        .await
    }

    /// Lists the patterns that select topics to mirror.
    ///
    /// # Errors
    /// If the cluster cannot be reached, or refuses the request.
    pub async fn pair_patterns(&self) -> Result<PairPatterns, Error> {
        let request = MirrorPairRequest { list_patterns: true, ..Default::default() };
        let reply = self.call_mirror_pair(request).await?;

        let response: MirrorPairResponse<'_> = reply.decode()?;
        let patterns = response.patterns.iter().map(|pattern| pattern.to_pattern());
        Ok(patterns.collect())
    }

    /// Returns the exclusion and source settings of each topic, with every change from before the
    /// call. Each topic has its own outcome.
    ///
    /// # Errors
    /// If the cluster cannot be reached, or refuses the request.
    pub async fn topic_mirror_configs(
        &self,
        names: &[&str],
    ) -> Result<BTreeMap<String, Result<TopicMirrorConfig, Error>>, Error> {
        let mut configs = BTreeMap::new();
        for chunk in names.chunks(MirrorPairRequest::PARTS_MAX) {
            let request = MirrorPairRequest { topics: chunk.to_vec().into(), ..Default::default() };
            let reply = self.call_mirror_pair(request).await?;

            let response: MirrorPairResponse<'_> = reply.decode()?;
            for (name, result) in chunk.iter().zip(response.topics.iter()) {
                let context = || format!("describe the mirroring of topic '{name}'");
                let topic =
                    check_code(result.error_code, None, context).map(|()| TopicMirrorConfig {
                        exclusion: MirrorExclusion::from_parts(
                            result.exclusion,
                            result.excluded_source,
                        ),
                        source_settings: SourceSettingData::to_settings(&result.source_settings),
                    });
                configs.insert((*name).to_owned(), topic);
            }
        }

        Ok(configs)
    }

    /// Changes the stored patterns, exclusions and source settings of mirrors. The outcomes are in
    /// the order of `changes`.
    ///
    /// # Errors
    /// If the cluster cannot be reached, or refuses the request. Some changes may have been made
    /// then.
    pub async fn alter_mirror_pair(
        &self,
        changes: &[PairChange],
    ) -> Result<Vec<Result<(), Error>>, Error> {
        let mut outcomes = Vec::new();
        for chunk in changes.chunks(MirrorPairRequest::PARTS_MAX) {
            let request = MirrorPairRequest {
                changes: chunk.iter().map(PairChangeData::from_change).collect(),
                ..Default::default()
            };
            let reply = self.call_mirror_pair(request).await?;

            let response: MirrorPairResponse<'_> = reply.decode()?;
            for result in response.changes.iter() {
                let context = || "change the mirror's configuration".to_owned();
                outcomes.push(check_code(result.error_code, result.error_message, context));
            }
        }

        Ok(outcomes)
    }

    /// Sends MirrorPair to the controller, and retries until each part has a final outcome.
    async fn call_mirror_pair(&self, mut request: MirrorPairRequest<'_>) -> Result<Reply, Error> {
        let wait = self.options().request_timeout;
        request.timeout_ms = to_wire_ms(wait);
        let change_count = request.changes.len();
        let topic_count = request.topics.len();
        let request: &dyn AnyRequest = &request;

        self.with_retries(move || async move {
            let reply = self.call_controller(request, wait).await.map_err(explain_unsupported)?;
            check_complete(&reply, change_count, topic_count)?;
            Ok(reply)
        })
        .await
    }
}

/// Returns the error for a cluster that can't store what a safe switch between clusters needs.
fn unsupported_error() -> Error {
    let message = "mirroring needs corelog at feature level 7 or higher. If this is an older corelog, \
                   upgrade it and run 'corelog cluster upgrade finalize'";
    Error::new(ErrorKind::Unsupported, message)
}

/// Replaces the error about a missing API with [`unsupported_error`].
fn explain_unsupported(error: Error) -> Error {
    if error.kind == ErrorKind::Unsupported { unsupported_error() } else { error }
}

/// Checks that a MirrorPair response has a decision for each change, and a result for each topic.
fn check_complete(reply: &Reply, change_count: usize, topic_count: usize) -> Result<(), Error> {
    let context = || "request the mirror's configuration".to_owned();
    let response: MirrorPairResponse<'_> = reply.decode()?;
    check_code(response.error_code, response.error_message, context)?;
    if !response.stores_facts {
        return Err(unsupported_error());
    }

    if response.changes.len() != change_count || response.topics.len() != topic_count {
        let message = "the response about the mirror's configuration doesn't match the request";
        return Err(Error::new(ErrorKind::Protocol, message));
    }

    let undecided = [ErrorCode::NOT_CONTROLLER, ErrorCode::REQUEST_TIMED_OUT];
    let mut codes = response.changes.iter().map(|result| result.error_code);
    let code = codes.find(|code| undecided.contains(code));
    check_code(code.unwrap_or(ErrorCode::NONE), None, context)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{leaderless_broker, never_times_out};

    #[tokio::test]
    async fn a_cluster_that_stores_no_facts_of_mirrors_is_refused() {
        let addresses = [leaderless_broker().await];
        let client = Client::connect(&addresses, never_times_out()).await.unwrap();

        let error = client.check_mirror_support().await.unwrap_err();
        assert_eq!(error.kind, ErrorKind::Unsupported);
        assert!(error.context.contains("corelog cluster upgrade finalize"), "{error}");
    }
}
