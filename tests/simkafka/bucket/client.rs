//! The interface of the product to a simulated bucket.

use std::rc::Rc;

use bytes::Bytes;
use corelog_base::BucketLocation;
use corelog_tier::{
    Bucket, BucketConnector, BucketFuture, ByteRange, Error, ErrorKind, ListPage, ListRequest,
    ObjectPart, Result,
};

use super::{BucketOperation, BucketRequest, SimBucket};

/// One host's access to a prefix of the bucket.
#[derive(Clone)]
pub(super) struct SimBucketClient {
    pub bucket: SimBucket,
    pub host: usize,
    pub location: BucketLocation,
}

impl SimBucketClient {
    /// Returns the key in the bucket for a key that is relative to the prefix.
    fn full_key(&self, key: &str) -> String {
        match self.location.prefix.as_str() {
            "" => key.into(),
            prefix => format!("{prefix}/{key}"),
        }
    }

    /// Sends a request when the returned future is first polled.
    fn send<T: 'static>(
        &self,
        operation: BucketOperation,
        key: &str,
        range: Option<ByteRange>,
        effect: impl Fn(&SimBucket, &BucketRequest) -> Result<T> + 'static,
    ) -> BucketFuture<T> {
        let client = self.clone();
        let key = self.full_key(key);

        Box::pin(async move {
            if client.location.bucket != SimBucket::location().bucket {
                let message = format!("the bucket {} does not exist", client.location.bucket);
                return Err(Error::new(ErrorKind::Misconfigured, message));
            }

            client.bucket.serve(client.host, operation, key, range, effect).await
        })
    }
}

impl BucketConnector for SimBucketClient {
    fn open(&self, location: &BucketLocation) -> Rc<dyn Bucket> {
        Rc::new(Self { location: location.clone(), ..self.clone() })
    }
}

impl Bucket for SimBucketClient {
    fn put(&self, key: &str, parts: Vec<Bytes>) -> BucketFuture<()> {
        let content = Bytes::from(parts.concat());
        self.send(BucketOperation::Put, key, None, move |bucket, request| {
            bucket.store(&request.key, content.clone());
            Ok(())
        })
    }

    fn get(&self, key: &str, range: ByteRange) -> BucketFuture<ObjectPart> {
        let operation = match &range {
            ByteRange::Positions(positions) => {
                assert!(!positions.is_empty(), "an empty range of {key} is requested");
                BucketOperation::GetRange
            }
            ByteRange::Suffix(_) => BucketOperation::GetSuffix,
        };

        self.send(operation, key, Some(range.clone()), move |bucket, request| {
            let missing = || Error::new(ErrorKind::Missing, format!("{} is missing", request.key));
            let object = bucket.object(&request.key).ok_or_else(missing)?;
            let object_bytes = object.len() as u64;

            let positions = match &range {
                ByteRange::Positions(positions) => positions.clone(),
                ByteRange::Suffix(bytes) => object_bytes.saturating_sub(*bytes)..object_bytes,
            };
            let clamp = |position: u64| position.min(object_bytes) as usize;
            let bytes = object.slice(clamp(positions.start)..clamp(positions.end));

            bucket.check_read_limit(&request.key, bytes.len())?;
            Ok(ObjectPart { bytes, object_bytes, expires_at: bucket.expires_at(&request.key) })
        })
    }

    fn list(&self, request: ListRequest) -> BucketFuture<ListPage> {
        let directory = request.directory.clone();
        assert!(
            directory.is_empty() || directory.ends_with('/'),
            "{directory} is listed, but is no directory"
        );

        let prefix = self.full_key("");
        self.send(BucketOperation::List, &directory, None, move |bucket, _| {
            Ok(bucket.list(&prefix, &request))
        })
    }

    fn delete(&self, key: &str) -> BucketFuture<()> {
        self.send(BucketOperation::Delete, key, None, |bucket, request| {
            bucket.delete(request);
            Ok(())
        })
    }
}
