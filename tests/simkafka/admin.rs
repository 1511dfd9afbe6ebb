//! An administrative client that stays connected to one simulated cluster.

use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use corelog_base::Offset;
use corelog_client::{
    Client, Commit, ConfigChange, ConfigResource, Error, NewTopic, Options, TopicPartition,
};
use corelog_rt::{BoxFuture, Runtime};
use corelog_wire::kafka::ErrorCode;

use crate::ClusterView;
use crate::client_process::ClientProcess;
use crate::commands::REQUEST_TIMEOUT;
use crate::sockets::Dialer;

/// A change that may be repeated: it also succeeds if it has been made before.
#[derive(Clone, Debug)]
pub enum AdminRequest {
    CreateTopic(NewTopic),
    DeleteTopic(&'static str),
    SetPartitionCount(&'static str, i32),
    Alter(&'static str, ConfigChange),
    DeleteRecords(TopicPartition, Offset),
    Commit(&'static str, TopicPartition, Commit),
    DeleteOffset(&'static str, TopicPartition),
    DeleteGroup(&'static str),
}

/// The client. It tries each call once, and connects again after an error.
pub struct Admin {
    process: ClientProcess,
    dialer: Dialer,
    bootstrap: Vec<SocketAddr>,
    client: Option<Client>,
}

impl Admin {
    pub fn new(rt: &Runtime, bootstrap: Vec<SocketAddr>) -> Self {
        let (process, dialer) = ClientProcess::new(rt);
        Self {
            process,
            dialer,
            bootstrap,
            client: None,
        }
    }

    pub fn send(&mut self, request: AdminRequest) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(self.call(async |client| send(client, request).await))
    }

    /// Reads all topics, and the offsets of these groups.
    pub fn view(
        &mut self,
        groups: &'static [&'static str],
    ) -> BoxFuture<'_, Result<ClusterView, Error>> {
        Box::pin(self.call(async |client| ClusterView::read(client, groups).await))
    }

    async fn call<T>(
        &mut self,
        call: impl AsyncFnOnce(&Client) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let options = Options {
            connect_timeout: Duration::from_secs(1),
            request_timeout: REQUEST_TIMEOUT,
            retry_for: Duration::ZERO,
            ..Options::default()
        };
        let calling = pin!(async {
            let client = match self.client.take() {
                Some(client) => client,
                None => {
                    self.bootstrap.rotate_left(1);
                    self.dialer.client(&self.bootstrap, options).await?
                }
            };
            let output = call(&client).await?;
            self.client = Some(client);
            Ok(output)
        });
        self.process.run(calling).await
    }
}

async fn send(client: &Client, request: AdminRequest) -> Result<(), Error> {
    match request {
        AdminRequest::CreateTopic(topic) => {
            let created = client.create_topics(&[topic], false).await;
            ignoring(ErrorCode::TOPIC_ALREADY_EXISTS, created.and_then(only))
        }
        AdminRequest::DeleteTopic(topic) => {
            let deleted = client.delete_topics(&[topic]).await;
            ignoring(
                ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
                deleted.and_then(only),
            )
        }
        AdminRequest::SetPartitionCount(topic, count) => ignoring(
            ErrorCode::INVALID_PARTITIONS,
            client.create_partitions(topic, count, false).await,
        ),
        AdminRequest::Alter(topic, change) => {
            let resource = ConfigResource::Topic(topic.into());
            client.alter_configs(&resource, &[change], false).await
        }
        AdminRequest::DeleteRecords(at, before) => {
            only(client.delete_records(vec![(at, Some(before))]).await)
        }
        AdminRequest::Commit(group, at, commit) => {
            only(client.commit(group, None, vec![(at, commit)]).await?)
        }
        AdminRequest::DeleteOffset(group, at) => {
            let deleted = client.delete_offsets(group, vec![at]).await;
            ignoring(ErrorCode::GROUP_ID_NOT_FOUND, deleted.and_then(only))
        }
        AdminRequest::DeleteGroup(group) => ignoring(
            ErrorCode::GROUP_ID_NOT_FOUND,
            client.delete_group(group).await,
        ),
    }
}

/// The outcome of a request for one item.
fn only<K, T>(mut outcomes: Vec<(K, Result<T, Error>)>) -> Result<(), Error> {
    outcomes.remove(0).1.map(drop)
}

fn ignoring(code: ErrorCode, outcome: Result<(), Error>) -> Result<(), Error> {
    match outcome {
        Err(error) if error.code() == Some(code) => Ok(()),
        outcome => outcome,
    }
}
