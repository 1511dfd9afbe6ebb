//! Answers the lookups of topics that validate schemas: whether an id or a GUID is a version of the
//! subject that the topic's strategy names.
//!
//! Subjects are those of the default context, and may be aliases. Soft-deleted versions don't
//! count.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use corelog_base::Principal;
use corelog_broker::{Broker, LookupService};
use corelog_cluster::{SCHEMAS_TOPIC, SubjectStrategy};
use corelog_front::ClientIdentity;
use corelog_front::operation::{SchemaUse, SchemaVerdict};
use corelog_record::SchemaKey;
use corelog_schema::{Job, JobOutput};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::checker::unexpected_output;
use crate::contexts::alias_target;
use crate::error::Result;
use crate::follower::still_loading;
use crate::schema::Guid;
use crate::service::Registry;
use crate::state::{Deleted, RegistryState, SchemaId};

/// How long a lookup waits for the newest records of `_schemas`. Afterwards it can only confirm
/// schemas. A core waits twice as long for the response.
const CATCH_UP_WAIT_MAX: Duration = Duration::from_secs(1);
/// The most lookups that run at a time. Further ones get no result.
const LOOKUPS_MAX: usize = 256;

impl Registry {
    /// Makes this registry answer the lookups of the broker's core. Call it on each core.
    pub fn serve_lookups(&self, broker: &Broker) {
        static PERMITS: Semaphore = Semaphore::const_new(LOOKUPS_MAX);

        let registry = self.clone();
        broker.set_lookup_handler(LookupService::Registry, move |request| {
            let task_registry = registry.clone();
            let task = registry.spawn(async move {
                let _permit = PERMITS.try_acquire().ok()?;
                let uses: Vec<SchemaUse> = serde_json::from_slice(&request).ok()?;
                serde_json::to_vec(&task_registry.judge_all(&uses).await).ok()
            });
            Box::pin(async move { Some(task.await.ok()??.into()) })
        });
    }

    async fn judge_all(&self, uses: &[SchemaUse]) -> Vec<SchemaVerdict> {
        let is_current = matches!(timeout(CATCH_UP_WAIT_MAX, self.refresh()).await, Ok(Ok(true)));
        let if_absent =
            if is_current { SchemaVerdict::Unregistered } else { SchemaVerdict::Unknown };

        let mut verdicts = Vec::new();
        for schema_use in uses {
            verdicts.push(match self.is_registered(schema_use).await {
                Ok(true) => SchemaVerdict::Registered,
                Ok(false) => if_absent,
                Err(_) => SchemaVerdict::Unknown,
            });
        }
        verdicts
    }

    /// Reads the newest records of `_schemas`, and returns whether they are the whole registry. The
    /// source of a mirror may have newer ones.
    async fn refresh(&self) -> Result<bool> {
        self.follower().catch_up().await?;
        let image = self.follower().image().await?;
        let is_mirror = image.topic_named(SCHEMAS_TOPIC).is_some_and(|topic| topic.is_mirror());
        Ok(!is_mirror)
    }

    async fn is_registered(&self, schema_use: &SchemaUse) -> Result<bool> {
        let SchemaUse { topic, part, strategy, schema } = schema_use;
        let subjects = match strategy {
            SubjectStrategy::Topic => vec![format!("{topic}-{}", part.name())],
            SubjectStrategy::Record => self.record_names(*schema).await?,
            SubjectStrategy::TopicAndRecord => {
                let names = self.record_names(*schema).await?;
                names.iter().map(|name| format!("{topic}-{name}")).collect()
            }
        };

        let has_any = |state: &RegistryState| {
            subjects.iter().any(|subject| has_version(state, subject, *schema))
        };
        self.follower().read_memory(has_any).ok_or_else(still_loading)
    }

    /// Returns the names that the strategies by record give to the schemas with an id or a GUID.
    /// All contexts count, because an alias may lead into any.
    async fn record_names(&self, key: SchemaKey) -> Result<Vec<String>> {
        let ids = self.follower().read_memory(|state| match key {
            SchemaKey::Id(id) => {
                let contexts = BTreeSet::from_iter(state.used_contexts().chain([""]));
                Vec::from_iter(contexts.into_iter().map(|context| (context.to_owned(), id)))
            }
            SchemaKey::Guid(guid) => Vec::from_iter(state.ids_with_guid(Guid(guid))),
        });

        let mut names = Vec::new();
        for id in ids.ok_or_else(still_loading)? {
            names.extend(self.record_names_of(&id).await?);
        }
        Ok(names)
    }

    /// Returns the names of one schema for [`Self::record_names`]. An unknown or invalid schema has
    /// none.
    async fn record_names_of(&self, id: &SchemaId) -> Result<Vec<String>> {
        let found = self.follower().read_memory(|state| {
            let (subject, version) = state.versions_with_id(id).next()?;
            Some((subject.to_owned(), Arc::clone(&version.schema)))
        });
        let Some((subject, schema)) = found.ok_or_else(still_loading)? else {
            return Ok(Vec::new());
        };
        if let Some(names) = schema.record_names.get() {
            return Ok(names.clone());
        }

        let _permit = self.wait_to_resolve().await;
        let resolved = self.follower().read_memory(|state| state.resolve(&subject, &schema));
        let Ok(resolved) = resolved.ok_or_else(still_loading)? else {
            return Ok(Vec::new());
        };

        // All lookups together take one user's turns at the child process.
        let address = (Ipv4Addr::UNSPECIFIED, 0).into();
        let node = ClientIdentity { principal: Principal::anonymous(), address, is_node: true };
        let names = match self.checker().run(&node, || Job::NameRecords(resolved.to_source())).await
        {
            Ok(JobOutput::Names(names)) => names,
            Ok(_) => return Err(unexpected_output()),
            Err(error) if error.is_retriable() => return Err(error),
            Err(_) => return Ok(Vec::new()),
        };
        Ok(schema.record_names.get_or_init(|| names).clone())
    }
}

/// Returns whether a subject, or the one for which it is an alias, has a version with this schema.
fn has_version(state: &RegistryState, subject: &str, key: SchemaKey) -> bool {
    let target = alias_target(state, subject);
    let subject = target.as_deref().unwrap_or(subject);
    let mut versions = state.versions(subject, Deleted::Hidden);

    match key {
        SchemaKey::Id(id) => versions.any(|version| version.id == id),
        SchemaKey::Guid(guid) => {
            // A schema's second GUID may be the first of another one, which consumers then get.
            let ids = state.ids_with_guid(Guid(guid));
            let context = corelog_schema::context_of(subject);
            versions
                .any(|version| ids.iter().any(|id| (id.0.as_str(), id.1) == (context, version.id)))
        }
    }
}
