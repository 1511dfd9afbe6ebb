//! Requests metadata on one connection, and races such requests.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use corelog_wire::kafka::{MetadataRequest, MetadataRequestTopic};

use crate::error::check;
use crate::{Connection, Error, Metadata, TopicFilter};

/// Waits for the first of `futures` to complete, removes it, and returns its output. Never
/// completes if the list is empty.
pub(crate) async fn first_of/*>next_completed*/<F: Future>(futures: &mut Vec<Pin<Box<F>>>) -> F::Output {
    poll_fn(|context| {
        for index in 0..futures.len() {
            if let Poll::Ready(output) = futures[index].as_mut().poll(context) {
                drop(futures.swap_remove(index));
                return Poll::Ready(output);
            }
        }
        Poll::Pending
    })
    .await
}

/// Sends one Metadata request on `connection`. It doesn't update the client's cache.
pub(crate) async fn ask/*>request_metadata*/(
    connection: &Connection,
    filter: TopicFilter<'_>,
) -> Result<Metadata, Error> {
    let names: Option<&[&str]> = match filter {
        TopicFilter::None => Some(&[]),
        TopicFilter::All => None,
        TopicFilter::Named(names) | TopicFilter::OrCreate(names) => Some(names),
    };
    let request = MetadataRequest {
        topics: names.map(|names| names.iter().map(|name| named(name)).collect()),
        allow_auto_topic_creation: matches!(filter, TopicFilter::OrCreate(_)),
        ..Default::default()
    };
    // From version 1 on an empty list means no topics, and null means all.
    let reply = connection
        .call(1..=i16::MAX, &request, Duration::ZERO)
        .await?;
    let response = reply.read::<corelog_wire::kafka::MetadataResponse<'_>>()?;
    check(response.error_code, None, || {
        format!("request metadata from {}", connection.address())
    })?;
    Ok(Metadata::of(&response))
}

fn named/*>topic_by_name*/(name: &str) -> MetadataRequestTopic<'_> {
    MetadataRequestTopic {
        name: Some(name),
        ..Default::default()
    }
}
