//! The handle through which all of a core's requests to a bucket pass.

use std::future::ready;
use std::rc::Rc;

use bytes::Bytes;
use corelog_rt::Shared;
use corelog_tier::{
    Bucket, BucketFuture, ByteRange, Error, ErrorKind, ListPage, ListRequest, ObjectPart,
};

use super::shutdown::ShutdownSignal;

/// One core's requests to the bucket since its start, by kind.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct BucketCounters {
    pub put: BucketRequestCounters,
    pub get: BucketRequestCounters,
    pub list: BucketRequestCounters,
    pub delete: BucketRequestCounters,
}

/// The totals of one kind of request to the bucket.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct BucketRequestCounters {
    /// The requests that were started.
    pub requests: u64,
    /// The requests that have failed.
    pub errors: u64,
    /// The bytes of objects that successful requests have stored or read.
    pub bytes: u64,
}

/// A bucket that counts its requests, refuses writes on a read-only node, and fails all requests
/// once the core stops.
pub(super) struct MeteredBucket {
    pub(super) inner: Rc<dyn Bucket>,
    pub(super) counters: Shared<BucketCounters>,
    pub(super) last_error: Shared<Option<Error>>,
    pub(super) is_read_only: bool,
    pub(super) shutdown: ShutdownSignal,
}

impl MeteredBucket {
    /// Starts a request, and adds it to the counters that `select` chooses.
    fn send<T: 'static>(
        &self,
        select: fn(&mut BucketCounters) -> &mut BucketRequestCounters,
        start: impl FnOnce() -> BucketFuture<T>,
        count_bytes: impl FnOnce(&T) -> u64 + 'static,
    ) -> BucketFuture<T> {
        let stopping = || Error::new(ErrorKind::Unavailable, "the node is stopping");
        if self.shutdown.is_raised() {
            return Box::pin(ready(Err(stopping())));
        }
        let counters = self.counters.clone();
        let last_error = self.last_error.clone();
        counters.with(|counters| select(counters).requests += 1);
        let request = self.shutdown.clone().unless_raised(start());
        Box::pin(async move {
            let result = request.await.ok_or_else(stopping)?;
            counters.with(|counters| match &result {
                Ok(response) => select(counters).bytes += count_bytes(response),
                Err(_) => select(counters).errors += 1,
            });
            let failure = result
                .as_ref()
                .err()
                .filter(|error| !error.is_object_lost());
            last_error.with(|last| *last = failure.cloned());
            result
        })
    }
}

impl Bucket for MeteredBucket {
    fn put(&self, key: &str, parts: Vec<Bytes>) -> BucketFuture<()> {
        if self.is_read_only {
            return refuse_write();
        }
        let bytes: u64 = parts.iter().map(|part| part.len() as u64).sum();
        let start = || self.inner.put(key, parts);
        self.send(|all| &mut all.put, start, move |()| bytes)
    }

    fn get(&self, key: &str, range: ByteRange) -> BucketFuture<ObjectPart> {
        let start = || self.inner.get(key, range);
        self.send(|all| &mut all.get, start, |part| part.bytes.len() as u64)
    }

    fn list(&self, request: ListRequest) -> BucketFuture<ListPage> {
        self.send(|all| &mut all.list, || self.inner.list(request), |_| 0)
    }

    fn delete(&self, key: &str) -> BucketFuture<()> {
        if self.is_read_only {
            return refuse_write();
        }
        self.send(|all| &mut all.delete, || self.inner.delete(key), |()| 0)
    }
}

fn refuse_write() -> BucketFuture<()> {
    let message = "this node doesn't write to the bucket, because `tier.read_only` is set";
    Box::pin(ready(Err(Error::new(ErrorKind::Misconfigured, message))))
}
