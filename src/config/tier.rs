//! The node's settings for tiered storage. The bucket's location is in the metadata.

use std::time::Duration;

use corelog_base::SettingUnit;
use corelog_s3::{CredentialSource, S3Connector, S3Settings};
use corelog_tier::TierOptions;

use crate::values::parse_path;

pub(crate) const CREDENTIALS_KEY: &str = "tier.credentials";
/// The buffers of one core's connections to the bucket: 16 requests with 512 KiB each.
const CONNECTION_BUFFER_BYTES: u64 = 8 << 20;
/// The largest value of `tier.object_bytes_max`. An object is sent in one request.
const OBJECT_BYTES_LIMIT: u64 = 1 << 30;

/// The settings of the section `tier`.
#[derive(Clone, Default, Debug)]
pub struct TierSettings {
    pub options: TierOptions,
    pub client: S3Settings,
}

impl TierSettings {
    /// Returns the memory to plan for each core. A node without credentials can't use a bucket.
    pub fn core_budget_bytes(&self) -> u64 {
        let credentials = self.client.credentials.as_ref();
        credentials.map_or(0, |_| self.options.memory_bytes + CONNECTION_BUFFER_BYTES)
    }

    /// Checks the encryption, and that an object fits into one request and the memory for uploads.
    pub fn check(&self) -> Result<(), String> {
        let TierOptions { memory_bytes, object_bytes_max, .. } = self.options;
        if object_bytes_max > OBJECT_BYTES_LIMIT {
            return Err("tier.object_bytes_max must be at most 1 GiB".into());
        }
        if object_bytes_max > memory_bytes / 2 {
            return Err(format!(
                "tier.memory_bytes of {memory_bytes} must be at least twice tier.object_bytes_max of \
                 {object_bytes_max}: raise the one or lower the other"
            ));
        }
        self.client.encryption.check()
    }

    /// Returns a warning if each request to the bucket would fail. The node starts anyway, because
    /// producers don't depend on the bucket.
    pub(crate) fn warning(&self) -> Option<String> {
        self.client.credentials.as_ref()?;
        let error = S3Connector::new(self.client.clone()).check_settings().err()?;
        Some(format!("warning: tiered storage {error}"))
    }
}

/// Parses the value of `tier.credentials`.
pub(crate) fn parse_credentials(value: &str) -> Result<CredentialSource, String> {
    match value.parse()? {
        CredentialSource::File(path) => {
            parse_path(&path.to_string_lossy()).map(CredentialSource::File)
        }
        source => Ok(source),
    }
}

/// Parses the value of `tier.upload_delay_ms_max`.
pub(crate) fn parse_upload_delay(value: &str) -> Result<Duration, String> {
    let unit = SettingUnit::Milliseconds;
    if let Some(ambiguity) = unit.ambiguity(value) {
        return Err(ambiguity.to_string());
    }

    let millis = unit.parse_value(value).or_else(|| value.parse().ok());
    let delay = millis.and_then(|millis| u64::try_from(millis).ok()).map(Duration::from_millis);
    let allowed = Duration::from_secs(1)..=Duration::from_hours(24);
    let delay = delay.filter(|delay| allowed.contains(delay));
    delay.ok_or_else(|| {
        "must be from 1s to 24h: a number of milliseconds, or a time such as 10min".into()
    })
}
