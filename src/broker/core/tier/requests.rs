//! Small requests to the bucket, with a few quick retries.

use std::time::Duration;

use corelog_tier::{Bucket, BucketFuture, ErrorKind, ListDepth, ListPage, ListRequest, Result};
use futures_lite::future::try_zip;

use crate::core::core::Core;

/// The pauses before the retries of a request. A store fails a few requests even while it is well.
const RETRY_PAUSES: [Duration; 2] = [Duration::from_millis(50), Duration::from_millis(200)];
/// The number of deletions that one task has in flight.
const CONCURRENT_DELETIONS_MAX: usize = 16;

/// The pages of one directory's listing that are still to be read.
pub(super) struct BucketListing<'a> {
    core: &'a Core,
    bucket: &'a dyn Bucket,
    /// The request for the next page, or `None` after the last one.
    next_request: Option<ListRequest>,
}

impl<'a> BucketListing<'a> {
    pub(super) fn new(
        core: &'a Core,
        bucket: &'a dyn Bucket,
        directory: &str,
        depth: ListDepth,
    ) -> Self {
        let next_request = Some(ListRequest {
            directory: directory.to_owned(),
            depth,
            continuation: None,
        });
        Self {
            core,
            bucket,
            next_request,
        }
    }

    /// Reads the next page, which may be empty. Returns `None` after the last one.
    pub(super) async fn next_page(&mut self) -> Result<Option<ListPage>> {
        let Some(mut request) = self.next_request.clone() else {
            return Ok(None);
        };
        let page = list_page(self.core, self.bucket, request.clone()).await?;
        request.continuation.clone_from(&page.continuation);
        self.next_request = page.continuation.is_some().then_some(request);
        Ok(Some(page))
    }

    /// Returns the first key that satisfies `predicate`, if any.
    pub(super) async fn find_key(
        mut self,
        predicate: impl Fn(&str) -> bool,
    ) -> Result<Option<String>> {
        while let Some(page) = self.next_page().await? {
            if let Some(key) = page.keys.into_iter().find(|key| predicate(key)) {
                return Ok(Some(key));
            }
        }
        Ok(None)
    }
}

/// Sends a request, and repeats it a few times while the bucket is unavailable.
pub(super) async fn with_retries<T>(core: &Core, send: impl Fn() -> BucketFuture<T>) -> Result<T> {
    for pause in RETRY_PAUSES {
        match send().await {
            Err(error) if error.kind == ErrorKind::Unavailable && !core.is_shutting_down() => {
                core.rt.sleep(pause).await;
            }
            outcome => return outcome,
        }
    }
    send().await
}

/// Reads one page of a listing.
pub(super) async fn list_page(
    core: &Core,
    bucket: &dyn Bucket,
    request: ListRequest,
) -> Result<ListPage> {
    with_retries(core, || bucket.list(request.clone())).await
}

/// Deletes objects, several at a time. Stops at the first failure.
pub(super) async fn delete_keys(core: &Core, bucket: &dyn Bucket, keys: &[String]) -> Result<()> {
    for chunk in keys.chunks(CONCURRENT_DELETIONS_MAX) {
        delete_concurrently(core, bucket, chunk).await?;
    }
    Ok(())
}

/// Deletes all of these objects at once.
async fn delete_concurrently(core: &Core, bucket: &dyn Bucket, keys: &[String]) -> Result<()> {
    let Some((key, others)) = keys.split_first() else {
        return Ok(());
    };
    let first = with_retries(core, || bucket.delete(key));
    try_zip(first, Box::pin(delete_concurrently(core, bucket, others)))
        .await
        .map(drop)
}
