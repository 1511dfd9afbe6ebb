//! Decodes keys and values for the status page, in the child process.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_admin::{DecodedField, EncodedField, FieldDecoder, FieldResult};
use corelog_front::ClientIdentity;
use corelog_record::SchemaKey;
use corelog_schema::{Job, JobOutput};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};

use crate::checker::{shorten, unexpected_output};
use crate::error::{RefusalCode, Result};
use crate::follower::still_loading;
use crate::service::Registry;

/// How long the fields of one page may take together.
const DECODING_TIME_MAX: Duration = Duration::from_secs(3);

impl FieldDecoder for Registry {
    fn decode(
        &self,
        viewer: &ClientIdentity,
        fields: Vec<EncodedField>,
    ) -> JoinHandle<Vec<FieldResult>> {
        let (registry, viewer) = (self.clone(), viewer.clone());
        self.spawn(async move { registry.decode_by_schema(&viewer, &fields).await })
    }
}

impl Registry {
    async fn decode_by_schema(
        &self,
        viewer: &ClientIdentity,
        fields: &[EncodedField],
    ) -> Vec<FieldResult> {
        let mut by_schema: BTreeMap<_, Vec<usize>> = BTreeMap::new();
        for (index, field) in fields.iter().enumerate() {
            by_schema.entry((field.key, field.subject.as_str())).or_default().push(index);
        }

        let deadline = Instant::now() + DECODING_TIME_MAX;
        let mut results = vec![Err("the registry took too long".to_owned()); fields.len()];
        for ((key, subject), indexes) in by_schema {
            let payloads = Vec::from_iter(indexes.iter().map(|index| &fields[*index].payload[..]));
            let decoding = self.decode_payloads(viewer, key, subject, &payloads);
            let Ok(decoded) = timeout_at(deadline, decoding).await else {
                break;
            };

            let decoded = decoded.unwrap_or_else(|error| vec![Err(error.message); indexes.len()]);
            for (index, result) in indexes.into_iter().zip(decoded) {
                results[index] = result;
            }
        }
        results
    }

    async fn decode_payloads(
        &self,
        viewer: &ClientIdentity,
        key: SchemaKey,
        subject: &str,
        payloads: &[&[u8]],
    ) -> Result<Vec<FieldResult>> {
        let caller = self.caller(viewer.clone()).await?;
        let (subject, version) = self.find_schema(&caller, key, subject).await?;
        let resolved =
            self.follower().read_memory(|state| state.resolve(&subject, &version.schema));
        let resolved = resolved.ok_or_else(still_loading)??;
        if !resolved.imports.iter().all(|(reference, _)| caller.may_describe(&reference.subject)) {
            return Err(
                RefusalCode::Forbidden.because("the schema has a reference that you may not see")
            );
        }

        let job = || Job::decode(resolved.to_source(), payloads.iter().copied());
        let JobOutput::Records(records) = self.checker().run(viewer, job).await? else {
            return Err(unexpected_output());
        };
        let to_field = |json| DecodedField { id: version.id, json };
        Ok(records
            .into_iter()
            .map(|json| json.map(to_field).map_err(|error| shorten(&error.0)))
            .collect())
    }
}
