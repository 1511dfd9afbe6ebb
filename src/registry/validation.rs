//! Answers the lookups of topics that validate schemas: whether an id or a GUID is a version of the
//! subject that the topic's strategy names.
//!
//! Subjects are those of the default context, and may be aliases. Soft-deleted versions don't
//! count.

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

/// How much of the registry's history this node has read for a lookup.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Freshness {
    Current,
    /// The topic is a mirror, whose source may have newer schemas.
    Mirrored,
    Outdated,
}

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
        let freshness = timeout(CATCH_UP_WAIT_MAX, self.refresh()).await;
        let freshness = freshness.ok().and_then(Result::ok).unwrap_or(Freshness::Outdated);

        let mut verdicts = Vec::new();
        for schema_use in uses {
            let verdict = self.judge(schema_use, freshness).await;
            verdicts.push(verdict.unwrap_or(SchemaVerdict::Unknown));
        }
        verdicts
    }

    async fn refresh(&self) -> Result<Freshness> {
        self.follower().catch_up().await?;
        let image = self.follower().image().await?;
        let is_mirror = image.topic_named(SCHEMAS_TOPIC).is_some_and(|topic| topic.is_mirror());
        Ok(if is_mirror { Freshness::Mirrored } else { Freshness::Current })
    }

    async fn judge(&self, schema_use: &SchemaUse, freshness: Freshness) -> Result<SchemaVerdict> {
        let SchemaUse { topic, part, strategy, schema } = schema_use;
        let subjects = match strategy {
            SubjectStrategy::Topic => vec![format!("{topic}-{}", part.name())],
            SubjectStrategy::Record => self.record_names(*schema).await?,
            SubjectStrategy::TopicAndRecord => {
                let names = self.record_names(*schema).await?;
                names.iter().map(|name| format!("{topic}-{name}")).collect()
            }
        };

        let verdict = self.follower().read_memory(|state| {
            if subjects.iter().any(|subject| has_version(state, subject, *schema)) {
                return SchemaVerdict::Registered;
            }
            match freshness {
                Freshness::Current => SchemaVerdict::Unregistered,
                Freshness::Mirrored if known_id(state, *schema).is_some() => {
                    SchemaVerdict::Unregistered
                }
                Freshness::Mirrored | Freshness::Outdated => SchemaVerdict::Unknown,
            }
        });
        verdict.ok_or_else(still_loading)
    }

    /// Returns the names that the strategies by record give to a schema. An unknown or invalid
    /// schema has none.
    async fn record_names(&self, key: SchemaKey) -> Result<Vec<String>> {
        let found = self.follower().read_memory(|state| {
            let (subject, version) = state.versions_with_id(&known_id(state, key)?).next()?;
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

/// Returns the id of a stored schema that a record's id or GUID names.
fn known_id(state: &RegistryState, key: SchemaKey) -> Option<SchemaId> {
    let id = match key {
        SchemaKey::Id(id) => (String::new(), id),
        SchemaKey::Guid(guid) => state.ids_with_guid(Guid(guid)).into_iter().next()?,
    };
    state.versions_with_id(&id).next().is_some().then_some(id)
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
