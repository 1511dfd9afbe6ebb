//! The formats of tiered storage, and the interface to a bucket.
//!
//! This crate decides nothing about when records are uploaded or deleted, and has no clock and no
//! socket. The broker and `corelog tier restore` both build on it.

mod bucket;
mod error;
mod options;

pub use bucket::{
    Bucket, BucketConnector, BucketFuture, ByteRange, ListDepth, ListPage, ListRequest, ObjectPart,
};
pub use error::{Error, ErrorKind, Result};
pub use options::TierOptions;
