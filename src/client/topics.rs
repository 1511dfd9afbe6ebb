//! Creating, growing and deleting topics.

use std::collections::BTreeSet;

use corelog_base::TopicId;
use corelog_wire::kafka::{
    CreatableTopic, CreatableTopicConfig, CreatePartitionsRequest, CreatePartitionsResponse,
    CreatePartitionsTopic, CreateTopicsRequest, CreateTopicsResponse, DeleteTopicState,
    DeleteTopicsRequest, DeleteTopicsResponse, ErrorCode,
};

use crate::backoff::Backoff;
use crate::error::check;
use crate::offsets::milliseconds;
use crate::throttle::is_over_quota;
use crate::{Client, Error, TopicFilter};

/// A topic to create.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NewTopic {
    pub name: String,
    /// None: the broker's default (brokers since 2.4).
    pub partitions: Option<i32>,
    /// None: the broker's default (brokers since 2.4).
    pub replicas: Option<i16>,
    pub configs: Vec<(String, String)>,
}

/// A topic that was created.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CreatedTopic {
    /// `TopicId::ZERO` from brokers before 2.8.
    pub id: TopicId,
    /// None from brokers before 2.4.
    pub partitions: Option<i32>,
    pub replicas: Option<i16>,
}

impl Client {
    /// Creates topics, or only checks that they could be created. Each topic has its own outcome.
    ///
    /// # Errors
    /// If the cluster cannot be asked.
    pub async fn create_topics(
        &self,
        topics: &[NewTopic],
        validate_only: bool,
    ) -> Result<Vec<(String, Result<CreatedTopic, Error>)>, Error> {
        let names = topics.iter().map(|topic| topic.name.clone()).collect();
        let ask = |names: BTreeSet<String>| async move {
            let asked = topics.iter().filter(|topic| names.contains(&topic.name));
            self.create_once(asked.collect(), validate_only).await
        };
        self.within_quota(names, ask).await
    }

    async fn create_once(
        &self,
        topics: Vec<&NewTopic>,
        validate_only: bool,
    ) -> Result<Vec<(String, Result<CreatedTopic, Error>)>, Error> {
        let request = CreateTopicsRequest {
            topics: topics.into_iter().map(creatable).collect(),
            timeout_ms: milliseconds(self.options().request_timeout),
            validate_only,
        };
        let mut backoff = Backoff::new(self);
        let reply = loop {
            let wait = self.options().request_timeout;
            let error = match self.call_controller(&request, wait).await {
                Err(error) => error,
                Ok(reply) => {
                    let response: CreateTopicsResponse<'_> = reply.read()?;
                    match moved(response.topics.iter().map(|topic| topic.error_code)) {
                        None => break reply,
                        Some(error) => error,
                    }
                }
            };
            self.recover(&mut backoff, error).await?;
        };
        let response: CreateTopicsResponse<'_> = reply.read()?;
        let outcome = |topic: corelog_wire::kafka::CreatableTopicResult<'_>| {
            let checked = check(topic.error_code, topic.error_message, || {
                format!("create topic '{}'", topic.name)
            });
            let created = CreatedTopic {
                id: topic.topic_id,
                partitions: Some(topic.num_partitions).filter(|count| *count >= 0),
                replicas: Some(topic.replication_factor).filter(|count| *count >= 0),
            };
            (topic.name.to_string(), checked.map(|()| created))
        };
        let outcomes = response.topics.iter().map(outcome).collect();
        Ok(self.each_explained(outcomes).await)
    }

    /// Deletes topics by name. Each topic has its own outcome.
    ///
    /// # Errors
    /// If the cluster cannot be asked.
    pub async fn delete_topics(
        &self,
        names: &[&str],
    ) -> Result<Vec<(String, Result<(), Error>)>, Error> {
        let ask = |left: BTreeSet<String>| async move {
            let asked = names.iter().copied().filter(|name| left.contains(*name));
            let asked: Vec<&str> = asked.collect();
            self.delete_once(&asked).await
        };
        let all = names.iter().map(|name| (*name).to_owned()).collect();
        self.within_quota(all, ask).await
    }

    async fn delete_once(&self, names: &[&str]) -> Result<Vec<(String, Result<(), Error>)>, Error> {
        let request = DeleteTopicsRequest {
            topics: names.iter().map(|name| by_name(name)).collect(),
            topic_names: names.iter().copied().collect(),
            timeout_ms: milliseconds(self.options().request_timeout),
        };
        let mut backoff = Backoff::new(self);
        let reply = loop {
            let wait = self.options().request_timeout;
            let error = match self.call_controller(&request, wait).await {
                Err(error) => error,
                Ok(reply) => {
                    let response: DeleteTopicsResponse<'_> = reply.read()?;
                    match moved(response.responses.iter().map(|topic| topic.error_code)) {
                        None => break reply,
                        Some(error) => error,
                    }
                }
            };
            self.recover(&mut backoff, error).await?;
        };
        let response: DeleteTopicsResponse<'_> = reply.read()?;
        let results = response.responses.iter();
        let outcomes = results
            .map(|topic| {
                let name = topic.name.unwrap_or_default();
                let checked = check(topic.error_code, topic.error_message, || {
                    format!("delete topic '{name}'")
                });
                (name.to_string(), checked)
            })
            .collect();
        Ok(self.each_explained(outcomes).await)
    }

    async fn each_explained<T>(
        &self,
        outcomes: Vec<(String, Result<T, Error>)>,
    ) -> Vec<(String, Result<T, Error>)> {
        let mut explained = Vec::new();
        for (name, outcome) in outcomes {
            explained.push(match outcome {
                Err(error) => (name, Err(self.explained(error).await)),
                done => (name, done),
            });
        }
        explained
    }

    /// Grows a topic to `count` partitions in all, or only checks that it could grow.
    ///
    /// # Errors
    /// If the cluster cannot be asked, or refuses.
    pub async fn create_partitions(
        &self,
        topic: &str,
        count: i32,
        validate_only: bool,
    ) -> Result<(), Error> {
        let grown = CreatePartitionsTopic {
            name: topic,
            count,
            assignments: None,
        };
        let request = CreatePartitionsRequest {
            topics: vec![grown].into(),
            timeout_ms: milliseconds(self.options().request_timeout),
            validate_only,
        };
        let mut backoff = Backoff::new(self);
        loop {
            let wait = self.options().request_timeout;
            let error = match self.call_controller(&request, wait).await {
                Err(error) => error,
                Ok(reply) => {
                    let response: CreatePartitionsResponse<'_> = reply.read()?;
                    match moved(response.results.iter().map(|topic| topic.error_code)) {
                        None => match partitions_created(&response, topic) {
                            Ok(()) => return Ok(()),
                            Err(error) if is_over_quota(&error) => error,
                            Err(error) => return Err(self.explained(error).await),
                        },
                        Some(error) => error,
                    }
                }
            };
            self.recover(&mut backoff, error).await?;
        }
    }

    /// Asks until there is an answer, or an error that doesn't pass.
    ///
    /// # Errors
    /// That one, or the last one once its time is up.
    pub(crate) async fn answered<T, F>(&self, ask: impl Fn() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let mut backoff = Backoff::new(self);
        loop {
            match ask().await {
                Ok(answer) => return Ok(answer),
                Err(error) => self.recover(&mut backoff, error).await?,
            }
        }
    }

    /// Waits before the next try, and looks where the controller is.
    pub(crate) async fn recover(&self, backoff: &mut Backoff, error: Error) -> Result<(), Error> {
        if let Err(error) = backoff.again(error).await {
            return Err(self.explained(error).await);
        }
        // If this fails, so does the next try, which then says why.
        let _ = self.refresh_once(TopicFilter::None).await;
        Ok(())
    }
}

fn partitions_created(response: &CreatePartitionsResponse<'_>, topic: &str) -> Result<(), Error> {
    for result in response.results.iter() {
        check(result.error_code, result.error_message, || {
            format!("add partitions to topic '{topic}'")
        })?;
    }
    Ok(())
}

/// The whole request must go elsewhere: the controller has moved.
fn moved(mut codes: impl Iterator<Item = ErrorCode>) -> Option<Error> {
    let moved = codes.any(|code| code == ErrorCode::NOT_CONTROLLER);
    moved.then(|| Error::broker(ErrorCode::NOT_CONTROLLER, None, "the controller has moved"))
}

fn by_name(name: &str) -> DeleteTopicState<'_> {
    DeleteTopicState {
        name: Some(name),
        topic_id: TopicId::ZERO,
    }
}

pub(crate) fn creatable(topic: &NewTopic) -> CreatableTopic<'_> {
    let configs = topic.configs.iter();
    CreatableTopic {
        name: &topic.name,
        num_partitions: topic.partitions.unwrap_or(-1),
        replication_factor: topic.replicas.unwrap_or(-1),
        configs: configs
            .map(|(name, value)| CreatableTopicConfig {
                name,
                value: Some(value),
            })
            .collect(),
        ..Default::default()
    }
}
