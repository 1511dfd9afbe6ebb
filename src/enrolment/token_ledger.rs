//! Records the uses and revocations of join tokens.
//!
//! The metadata has a security entry `token/ID` per token, in JSON. Each node also keeps all
//! records in `tokens.json`, because it must check tokens without a controller quorum, and before
//! its cluster is formed. A record only grows. So the two are merged in both directions, and a
//! crash between their writes loses nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use corelog_cluster::PolicyRequest;
use corelog_data_dir::blocking::run_blocking;
use corelog_node_error::Error;
use corelog_tls::authority::{JoinToken, JoinTokenError, SecurityDir};
use corelog_tls::now;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::entries::{EntriesRequest, SecurityEntriesHandle, SecurityEntryMap};
use crate::messages::ListedToken;

/// The uses of a token are counted up to this number.
pub const TOKEN_USES_MAX: u16 = 1000;

/// The start of a token's key among the metadata's security entries.
const TOKEN_KEY_PREFIX: &str = "token/";
/// How long a record is kept after its token expires, because another node's clock may be behind.
const EXPIRED_RETENTION_MS: i64 = 3_600_000;
/// How long one request to the metadata may take. It is short, to leave time for the reply to the
/// caller.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(1);

/// The limits, uses and revocation of one join token. The token can't be derived from it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct TokenRecord {
    pub(super) expires_ms: i64,
    /// How many machines may use the token. `None` means any number.
    uses_max: Option<u16>,
    is_revoked: bool,
    /// The fingerprint of the authority that has signed the token.
    pub(super) authority: String,
    /// A hash per machine that has used the token.
    machines: BTreeSet<String>,
}

/// The records of join tokens, by token id.
pub(super) type TokenRecords = BTreeMap<String, TokenRecord>;

/// The reason why an operation on a token's record has failed.
pub(super) enum LedgerError {
    /// The token is invalid, revoked or used up.
    Refused(JoinTokenError),
    /// The controller quorum has not confirmed the current records.
    NoQuorum(String),
    /// Another node has changed the record first, or the outcome of the write is unknown.
    WriteFailed(String),
}

/// The records of all join tokens, kept both in `tokens.json` and in the metadata.
pub(super) struct TokenLedger {
    dir: SecurityDir,
    entries: SecurityEntriesHandle,
    local: Mutex<LocalRecords>,
    /// Whether the controller quorum has confirmed the records since this node started.
    is_confirmed: AtomicBool,
}

/// This node's copy of the token records.
struct LocalRecords {
    records: TokenRecords,
    /// Whether the last write of `tokens.json` has failed.
    is_unsaved: bool,
}

impl TokenRecord {
    /// Creates the record of an unused token.
    pub(super) fn new(token: &JoinToken) -> Self {
        Self {
            expires_ms: token.expires().0,
            uses_max: token.uses_max().map(u16::from),
            is_revoked: false,
            authority: token.authority().to_string(),
            machines: BTreeSet::new(),
        }
    }

    /// Adds a use by the machine with this hash.
    pub(super) fn with_use(mut self, machine: String) -> Self {
        self.machines.insert(machine);
        self
    }

    /// Returns the update that revokes the token. It has no machines, so that it doesn't count as a
    /// use.
    pub(super) fn into_revocation(self) -> Self {
        Self { is_revoked: true, machines: BTreeSet::new(), ..self }
    }

    /// Returns the token's row for `corelog security token list`.
    pub(super) fn summary(&self) -> ListedToken {
        let state = if self.is_revoked {
            "revoked"
        } else if self.is_used_up() {
            "used-up"
        } else {
            "valid"
        };
        ListedToken {
            expires_ms: self.expires_ms,
            uses: u16::try_from(self.machines.len()).unwrap_or(TOKEN_USES_MAX),
            uses_max: self.uses_max,
            state: state.to_owned(),
        }
    }

    fn is_used_up(&self) -> bool {
        self.uses_max.is_some_and(|max| self.machines.len() >= max.into())
    }

    /// Adds the revocation and the machines of `other`, up to [`TOKEN_USES_MAX`] machines.
    fn merge(&mut self, other: &Self) {
        self.is_revoked |= other.is_revoked;
        let machines = self.machines.union(&other.machines);
        self.machines = machines.take(TOKEN_USES_MAX.into()).cloned().collect();
    }

    /// Merges this update with the `existing` record. Fails if it is a use that the token doesn't
    /// allow.
    fn apply_to(mut self, existing: Option<&Self>) -> Result<Self, LedgerError> {
        let Some(existing) = existing else {
            return Ok(self);
        };
        if existing.is_revoked && !self.machines.is_empty() {
            return Err(LedgerError::Refused(JoinTokenError::Revoked));
        }
        // A machine that is already counted may try again.
        if existing.is_used_up() && !self.machines.is_subset(&existing.machines) {
            return Err(LedgerError::Refused(JoinTokenError::UsedUp));
        }

        self.merge(existing);
        Ok(self)
    }
}

impl TokenLedger {
    /// Loads `tokens.json` from the security directory, if it exists. It blocks on file I/O.
    ///
    /// # Errors
    /// If the file can't be read or parsed.
    pub(super) fn open(dir: SecurityDir) -> Result<Self, Error> {
        let records = dir.load_tokens()?.map(|json| serde_json::from_slice(&json));
        let records = records.transpose().map_err(|error| {
            let dir = dir.path().display();
            format!("tokens.json in {dir} is corrupt ({error}): delete it, and the node gets it from the metadata")
        })?;

        let local =
            Mutex::new(LocalRecords { records: records.unwrap_or_default(), is_unsaved: false });
        Ok(Self {
            dir,
            entries: SecurityEntriesHandle::new(),
            local,
            is_confirmed: AtomicBool::new(false),
        })
    }

    /// Returns the handle whose worker core 0 must run.
    pub(super) fn entries(&self) -> SecurityEntriesHandle {
        self.entries.clone()
    }

    /// Returns all records, after the controller quorum has confirmed that they are current.
    ///
    /// A token that was created while no node could record it is listed from its first use.
    pub(super) async fn list(&self) -> Result<TokenRecords, LedgerError> {
        let entries = self
            .request_entries(EntriesRequest::ReadConfirmed)
            .await
            .map_err(LedgerError::NoQuorum)?;
        let records = self.merge_records(parse_records(&entries)).await;
        self.is_confirmed.store(true, Ordering::Release);
        Ok(records)
    }

    /// Returns whether this node has caught up with the changes made while it was down.
    pub(super) fn is_confirmed(&self) -> bool {
        self.is_confirmed.load(Ordering::Acquire)
    }

    /// Commits a new token, a use or a revocation to the metadata. Of two concurrent uses, one
    /// fails and must be retried.
    pub(super) async fn commit(&self, id: &str, update: TokenRecord) -> Result<(), LedgerError> {
        let entries = self
            .request_entries(EntriesRequest::ReadConfirmed)
            .await
            .map_err(LedgerError::NoQuorum)?;
        let record = update.apply_to(self.merge_records(parse_records(&entries)).await.get(id))?;

        let entries = self.request_entries(compare_and_set(&entries, id, Some(&record))).await;
        self.merge_records(parse_records(&entries.map_err(LedgerError::WriteFailed)?)).await;
        Ok(())
    }

    /// Checks an update against the local records only, and stores it there.
    /// [`TokenLedger::reconcile`] copies it to the metadata later.
    pub(super) async fn record_locally(
        &self,
        id: &str,
        update: TokenRecord,
    ) -> Result<(), LedgerError> {
        let mut local = self.local.lock().await;
        let record = update.apply_to(local.records.get(id))?;
        self.merge_and_save(&mut local, [(id.to_owned(), record)].into()).await;
        Ok(())
    }

    /// Merges the local records and the metadata in both directions, and deletes the records of
    /// expired tokens.
    pub(super) async fn reconcile(&self) -> Result<(), String> {
        if !self.is_confirmed() {
            // The next call tries again.
            drop(self.list().await);
        }

        let entries = self.request_entries(EntriesRequest::ReadLocal).await?;
        let committed = parse_records(&entries);
        let merged = self.merge_records(committed.clone()).await;

        let added = merged.keys().filter(|id| !committed.contains_key(*id));
        for id in committed.keys().chain(added) {
            if merged.get(id) != committed.get(id) {
                self.request_entries(compare_and_set(&entries, id, merged.get(id))).await?;
            }
        }
        Ok(())
    }

    /// Runs a request on the metadata's security entries, with a timeout.
    async fn request_entries(&self, request: EntriesRequest) -> Result<SecurityEntryMap, String> {
        let reply = timeout(QUORUM_TIMEOUT, self.entries.request(request)).await;
        reply.map_err(|_| "the controller quorum doesn't answer")?
    }

    /// Merges `updates` into the local records, and returns all of them.
    async fn merge_records(&self, updates: TokenRecords) -> TokenRecords {
        let mut local = self.local.lock().await;
        self.merge_and_save(&mut local, updates).await;
        local.records.clone()
    }

    /// Merges `updates`, drops expired records, and writes `tokens.json` if needed. A failed write
    /// is only logged, because a full disk must not keep a member from its key.
    async fn merge_and_save(&self, local: &mut LocalRecords, updates: TokenRecords) {
        let before = local.records.clone();
        for (id, record) in updates {
            local
                .records
                .entry(id)
                .and_modify(|existing| existing.merge(&record))
                .or_insert(record);
        }
        local.records.retain(|_, record| record.expires_ms > now().0 - EXPIRED_RETENTION_MS);

        if local.records == before && !local.is_unsaved {
            return;
        }

        let dir = self.dir.clone();
        let text = to_json(&local.records);
        let stored = run_blocking(move || dir.store_tokens(&text)).await;
        if let (Err(error), false) = (&stored, local.is_unsaved) {
            tracing::warn!(
                "after a restart, this node needs the metadata to identify revoked tokens: {error}"
            );
        }
        local.is_unsaved = stored.is_err();
    }
}

/// Extracts the token records from the security entries, and skips malformed ones.
fn parse_records(entries: &SecurityEntryMap) -> TokenRecords {
    let records = entries.iter().filter_map(|(key, value)| {
        let id = key.strip_prefix(TOKEN_KEY_PREFIX)?.to_owned();
        Some((id, serde_json::from_slice(value).ok()?))
    });
    records.collect()
}

/// Builds a request that writes a token's record, or deletes it for `None`. The request fails
/// unless the entry is still as in `entries`.
fn compare_and_set(
    entries: &SecurityEntryMap,
    id: &str,
    record: Option<&TokenRecord>,
) -> EntriesRequest {
    let key = format!("{TOKEN_KEY_PREFIX}{id}");
    let value = record.map(|record| to_json(record).into_bytes());
    EntriesRequest::Change(PolicyRequest::set_entry(&key, entries.get(&key).cloned(), value))
}

fn to_json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("token records always serialize to JSON")
}
