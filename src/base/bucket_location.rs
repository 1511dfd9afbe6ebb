//! The location of a cluster's tiered storage.

use std::fmt;

/// A prefix in an S3 bucket, and the server that has it. It holds no secret, and displays as
/// `s3://BUCKET/PREFIX`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BucketLocation {
    pub bucket: String,
    /// The start of all keys, without a slash at either end. Empty for the whole bucket.
    pub prefix: String,
    pub region: String,
    /// The server's URL without the bucket and a trailing slash, or `None` for Amazon S3.
    pub endpoint: Option<String>,
    pub addressing: BucketAddressing,
}

/// The part of a request's URL that names the bucket.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BucketAddressing {
    /// `https://HOST/BUCKET/KEY`
    Path,
    /// `https://BUCKET.HOST/KEY`
    Virtual,
}

impl fmt::Display for BucketLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.prefix.is_empty() { "" } else { "/" };
        write!(f, "s3://{}{separator}{}", self.bucket, self.prefix)
    }
}
