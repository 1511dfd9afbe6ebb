//! The uses and revocations of join tokens.
//!
//! The metadata has a security entry `token/ID` per token, in JSON. Each node also keeps all records in `tokens.json`,
//! because it must judge tokens without a controller quorum, and before its cluster is formed. A record only grows. So
//! the two are merged in both directions, and a kill between their writes loses nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use corelog_cluster::PolicyRequest;
use corelog_tls::authority::{Directory, Token, TokenRefusal};
use corelog_tls::now;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::data_dir::blocking::on_disk;
use crate::error::Error;
use crate::security::entries::{Entries, Job, Values};
use crate::security::messages::ListedToken;

/// The uses of a token are counted up to this number.
pub const USES_MAX: u16 = 1000;

const PREFIX: &str = "token/";
/// A record outlasts its token, because another node's clock may be late.
const KEPT_MS: i64 = 3_600_000;
/// It leaves time for a reply.
const QUORUM_WAIT: Duration = Duration::from_secs(1);

/// What is known of a token. The token can't be made from it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct TokenRecord {
    pub(super) expires_ms: i64,
    uses_max: Option<u16>,
    is_revoked: bool,
    /// Its fingerprint.
    pub(super) authority: String,
    /// A hash per machine that has used the token.
    machines: BTreeSet<String>,
}

/// By the ids of the tokens.
pub(super) type Records = BTreeMap<String, TokenRecord>;

pub(super) enum Unrecorded {
    Refused(TokenRefusal),
    NoQuorum(String),
    /// Another node was faster, or the outcome is not known.
    Unwritten(String),
}

pub(super) struct Ledger {
    dir: Directory,
    entries: Entries,
    known: Mutex<Known>,
    is_confirmed: AtomicBool,
}

struct Known {
    records: Records,
    /// The last write of the file has failed.
    is_unsaved: bool,
}

impl TokenRecord {
    pub(super) fn of(token: &Token) -> Self {
        Self {
            expires_ms: token.expires().0,
            uses_max: token.uses_max().map(u16::from),
            is_revoked: false,
            authority: token.authority().to_string(),
            machines: BTreeSet::new(),
        }
    }

    pub(super) fn used_by(mut self, machine: String) -> Self {
        self.machines.insert(machine);
        self
    }

    pub(super) fn revocation(self) -> Self {
        Self {
            is_revoked: true,
            machines: BTreeSet::new(),
            ..self
        }
    }

    pub(super) fn summary(&self) -> ListedToken {
        let state = match (self.is_revoked, self.is_used_up()) {
            (true, _) => "revoked",
            (_, true) => "used-up",
            _ => "valid",
        };
        ListedToken {
            expires_ms: self.expires_ms,
            uses: u16::try_from(self.machines.len()).unwrap_or(USES_MAX),
            uses_max: self.uses_max,
            state: state.to_owned(),
        }
    }

    fn is_used_up(&self) -> bool {
        self.uses_max
            .is_some_and(|max| self.machines.len() >= max.into())
    }

    fn merge(&mut self, other: &Self) {
        self.is_revoked |= other.is_revoked;
        let all = self.machines.union(&other.machines);
        self.machines = all.take(USES_MAX.into()).cloned().collect();
    }

    /// This news merged with what is known, unless it is a use that the token doesn't allow.
    fn onto(mut self, known: Option<&Self>) -> Result<Self, Unrecorded> {
        let Some(known) = known else { return Ok(self) };
        if known.is_revoked && !self.machines.is_empty() {
            return Err(Unrecorded::Refused(TokenRefusal::Revoked));
        }
        if known.is_used_up() && !self.machines.is_subset(&known.machines) {
            return Err(Unrecorded::Refused(TokenRefusal::UsedUp));
        }
        self.merge(known);
        Ok(self)
    }
}

impl Ledger {
    /// It blocks.
    ///
    /// # Errors
    /// The file can't be read.
    pub(super) fn open(dir: Directory) -> Result<Self, Error> {
        let records = dir.tokens()?.map(|json| serde_json::from_slice(&json));
        let records = records.transpose().map_err(|why| {
            let dir = dir.path().display();
            format!("tokens.json in {dir} is corrupt ({why}): delete it, and the node gets it from the metadata")
        })?;
        let known = Mutex::new(Known {
            records: records.unwrap_or_default(),
            is_unsaved: false,
        });
        Ok(Self {
            dir,
            entries: Entries::new(),
            known,
            is_confirmed: AtomicBool::new(false),
        })
    }

    pub(super) fn entries(&self) -> Entries {
        self.entries.clone()
    }

    /// All records, as the controller quorum confirms them.
    pub(super) async fn list(&self) -> Result<Records, Unrecorded> {
        let values = self.ask(Job::Confirm).await.map_err(Unrecorded::NoQuorum)?;
        let records = self.learn(records_in(&values)).await;
        self.is_confirmed.store(true, Ordering::Release);
        Ok(records)
    }

    /// Whether this node has learnt what happened while it was down.
    pub(super) fn is_confirmed(&self) -> bool {
        self.is_confirmed.load(Ordering::Acquire)
    }

    /// Commits a new token, a use or a revocation to the metadata. Of two uses at the same time, one has to try again.
    pub(super) async fn commit(&self, id: &str, news: TokenRecord) -> Result<(), Unrecorded> {
        let values = self.ask(Job::Confirm).await.map_err(Unrecorded::NoQuorum)?;
        let record = news.onto(self.learn(records_in(&values)).await.get(id))?;
        let values = self.ask(change(&values, id, Some(&record))).await;
        self.learn(records_in(&values.map_err(Unrecorded::Unwritten)?))
            .await;
        Ok(())
    }

    /// As [`Ledger::commit`], by what this node knows. The metadata gets it later.
    pub(super) async fn note(&self, id: &str, news: TokenRecord) -> Result<(), Unrecorded> {
        let mut known = self.known.lock().await;
        let record = news.onto(known.records.get(id))?;
        self.store(&mut known, [(id.to_owned(), record)].into())
            .await;
        Ok(())
    }

    /// Makes this node and the metadata know the same, and deletes the records of expired tokens.
    pub(super) async fn reconcile(&self) -> Result<(), String> {
        if !self.is_confirmed() {
            // The next call tries again.
            drop(self.list().await);
        }
        let values = self.ask(Job::Read).await?;
        let theirs = records_in(&values);
        let ours = self.learn(theirs.clone()).await;
        let added = ours.keys().filter(|id| !theirs.contains_key(*id));
        for id in theirs.keys().chain(added) {
            if ours.get(id) != theirs.get(id) {
                self.ask(change(&values, id, ours.get(id))).await?;
            }
        }
        Ok(())
    }

    async fn ask(&self, job: Job) -> Result<Values, String> {
        let answer = timeout(QUORUM_WAIT, self.entries.ask(job)).await;
        answer.map_err(|_| "the controller quorum doesn't answer")?
    }

    /// Gives all that is known then.
    async fn learn(&self, news: Records) -> Records {
        let mut known = self.known.lock().await;
        self.store(&mut known, news).await;
        known.records.clone()
    }

    /// A full disk must not keep a member from its key, so the records count without the file too.
    async fn store(&self, known: &mut Known, news: Records) {
        let before = known.records.clone();
        for (id, record) in news {
            known
                .records
                .entry(id)
                .and_modify(|own| own.merge(&record))
                .or_insert(record);
        }
        known
            .records
            .retain(|_, record| record.expires_ms > now().0 - KEPT_MS);
        if known.records == before && !known.is_unsaved {
            return;
        }
        let dir = self.dir.clone();
        let text = json(&known.records);
        let stored = on_disk(move || dir.store_tokens(&text)).await;
        if let (Err(why), false) = (&stored, known.is_unsaved) {
            tracing::warn!(
                "after a restart, this node needs the metadata to know of revoked tokens: {why}"
            );
        }
        known.is_unsaved = stored.is_err();
    }
}

fn records_in(values: &Values) -> Records {
    let each = values.iter().filter_map(|(key, value)| {
        let id = key.strip_prefix(PREFIX)?.to_owned();
        Some((id, serde_json::from_slice(value).ok()?))
    });
    each.collect()
}

/// It fails unless the entry is still as in `values`.
fn change(values: &Values, id: &str, record: Option<&TokenRecord>) -> Job {
    let key = format!("{PREFIX}{id}");
    let value = record.map(|record| json(record).into_bytes());
    Job::Change(PolicyRequest::set_entry(
        &key,
        values.get(&key).cloned(),
        value,
    ))
}

fn json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("numbers and text are JSON")
}
