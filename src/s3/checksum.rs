//! The checksum of an upload, and the memory of a store that refuses it.
//!
//! Uploads carry `Content-MD5`, because it is the one checksum that all tested stores check.
//! SeaweedFS 4.18 ignores the faster `x-amz-checksum-*` headers, and the hash of a signed payload.
//! The checksum guards against accidents behind the end of TLS, and is no proof of origin.
//!
//! A mismatch (`BadDigest`, `InvalidDigest`, or such a message) fails the upload, and the next
//! attempt has a checksum again. A *refusal* is a 501, a 400 that names no other cause, a 403 about
//! the signature, or another error that names MD5. After a refusal, the client uploads without the
//! checksum, reads the object back, and compares. After two broken connections, the client does the
//! same for that upload only.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use corelog_base::BucketLocation;
use hyper::HeaderMap;
use hyper::header::HeaderValue;
use md5::{Digest, Md5};

/// The bytes that are hashed before other requests get a turn: about a millisecond of work.
const HASH_STEP_BYTES: usize = 512 << 10;
/// How long uploads omit the checksum after a refusal. Then the store gets another chance.
const REFUSAL_LIFETIME: Duration = Duration::from_secs(3600);

/// Returns the header `Content-MD5` for the concatenation of `parts`.
pub(crate) async fn checksum_header(parts: &[Bytes]) -> HeaderMap {
    let mut digest = Md5::new();
    let mut step_bytes = 0;
    for chunk in parts.iter().flat_map(|part| part.chunks(HASH_STEP_BYTES)) {
        digest.update(chunk);
        step_bytes += chunk.len();
        if step_bytes >= HASH_STEP_BYTES {
            step_bytes = 0;
            tokio::task::yield_now().await;
        }
    }

    let value = HeaderValue::try_from(STANDARD.encode(digest.finalize()));
    let mut headers = HeaderMap::new();
    headers.insert("content-md5", value.expect("base64 is valid in a header"));
    headers
}

/// The location that has last refused a checksum, and the time of that refusal. It spares sending
/// each object twice. One entry is enough, because a cluster has one bucket.
#[derive(Default)]
pub(crate) struct ChecksumRefusal(Mutex<Option<(BucketLocation, Instant)>>);

impl ChecksumRefusal {
    /// Returns whether uploads to `location` omit the checksum at the time `now`.
    pub(crate) fn applies(&self, location: &BucketLocation, now: Instant) -> bool {
        self.lock().as_ref().is_some_and(|(refuser, refused_at)| {
            refuser == location && now.duration_since(*refused_at) < REFUSAL_LIFETIME
        })
    }

    /// Records that `location` has refused an upload with a checksum, and accepted it without one.
    pub(crate) fn record(&self, location: &BucketLocation, now: Instant) {
        *self.lock() = Some((location.clone(), now));
    }

    /// Makes the next upload carry a checksum again.
    pub(crate) fn clear(&self) {
        *self.lock() = None;
    }

    fn lock(&self) -> MutexGuard<'_, Option<(BucketLocation, Instant)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use corelog_base::BucketAddressing;

    use super::*;

    #[tokio::test]
    async fn the_checksum_covers_parts_of_any_size() {
        let million = Bytes::from(vec![b'a'; 1_000_000]);
        let parts = [million.slice(..7), Bytes::new(), million.slice(7..)];

        // The known answers for a million times "a", and for no bytes.
        let header = checksum_header(&parts).await;
        assert_eq!(header["content-md5"], "dwfWrk4CfHDuoqk1wilvIQ==");
        let header = checksum_header(&[]).await;
        assert_eq!(header["content-md5"], "1B2M2Y8AsgTpgAmY7PhCfg==");
    }

    #[test]
    fn a_refusal_holds_for_one_location_and_a_limited_time() {
        let location = |bucket: &str| BucketLocation {
            bucket: bucket.into(),
            prefix: "p".into(),
            region: "north".into(),
            endpoint: None,
            addressing: BucketAddressing::Path,
        };
        let refusal = ChecksumRefusal::default();
        let start = Instant::now();

        refusal.record(&location("a"), start);

        assert!(refusal.applies(&location("a"), start + REFUSAL_LIFETIME / 2));
        assert!(!refusal.applies(&location("a"), start + REFUSAL_LIFETIME));
        assert!(!refusal.applies(&location("b"), start));
    }
}
