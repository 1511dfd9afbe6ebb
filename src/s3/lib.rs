//! The S3 client of tiered storage.

// A dependency only to pin its version.
use idna_adapter as _;
