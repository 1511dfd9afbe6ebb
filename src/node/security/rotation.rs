//! `corelog security authority`: replaces the authority in three steps, while the cluster runs.
//!
//! A step starts only if all members have stored the one before. So no two nodes are more than one step apart, wherever
//! the command or a node is killed, and such nodes trust each other. A machine that joins meanwhile is a member before
//! it gets another member's keys. So the next step sees it.

use std::time::Duration;

use corelog_cluster::LEVEL_OF_JOIN_TOKENS;
use corelog_tls::authority::{Authority, Directory, KeyRing};
use corelog_tls::{ExposeSecret, now};
use tokio::time::sleep;

use crate::error::{Context, Error};
use crate::security::messages::{Authorities, Manage, Reply, Step};
use crate::security::rollout::{Operator, check};
use crate::security::setup::authority;

/// The listeners for clients look at their files once per second.
const LISTENERS_WAIT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rotation {
    Add,
    Reissue,
    Drop,
}

impl Step {
    pub(super) fn apply(&self, keys: &KeyRing) -> Result<KeyRing, String> {
        match self {
            Self::Add { pem } => keys.add(Authority::from_pem(pem.as_bytes())?),
            Self::Reissue { new } => keys.reissue(new),
            Self::Drop { new } => keys.drop_old(new),
        }
    }
}

impl Rotation {
    /// Takes all members through this step.
    ///
    /// # Errors
    /// A member is down, or has not taken the step before. The cluster works as it is left.
    pub async fn in_cluster(self, operator: &Operator, keys: &KeyRing) -> Result<(), Error> {
        let reports = operator.survey().await?;
        check(&reports, LEVEL_OF_JOIN_TOKENS)?;
        let mut nodes = Vec::new();
        for report in reports {
            let older = || format!("node {} runs an older version of corelog", report.node);
            nodes.push((report.name, report.status?.authorities.ok_or_else(older)?));
        }
        // The first node decides which authority is added: that of an interrupted command, or of the faster of two.
        nodes.sort_by_key(|(_, has)| has.next.is_none());
        let (names, all): (Vec<_>, Vec<_>) = nodes.into_iter().unzip();
        let mut step = self.plan(&all, keys)?;
        for name in names {
            let reply = operator
                .manage(&name, Manage::Rotate(step.clone()))
                .await
                .hint(". The cluster works as it is: run this command again to go on")?;
            if let (Reply::Authority { pem }, Self::Add) = (reply, self) {
                step = Step::Add { pem };
            }
        }
        sleep(LISTENERS_WAIT).await;
        Ok(())
    }

    /// Changes only the files of a directory that no node runs with.
    ///
    /// # Errors
    /// The step is out of turn, or what could not be written.
    pub fn in_directory(self, dir: &Directory) -> Result<(), Error> {
        let _lock = dir.lock()?;
        let keys = authority(dir)?;
        let step = self.plan(&[Authorities::of(&keys)], &keys)?;
        Ok(dir.store_authority(&step.apply(&keys)?)?)
    }

    fn plan(self, all: &[Authorities], keys: &KeyRing) -> Result<Step, Error> {
        let first = |step| {
            Err(Error::new(format!(
                "nothing was changed: run `corelog security authority {step}` first"
            )))
        };
        let added = all.iter().find_map(|has| has.next.clone());
        let reissued = all.iter().find(|has| has.previous.is_some());
        let reissued = reissued.map(|has| has.signer.clone());
        let all_have = |new: &String| {
            all.iter()
                .all(|has| has.next.as_ref().unwrap_or(&has.signer) == new)
        };
        match (self, added, reissued) {
            (Self::Add, _, None) => {
                let pem = keys
                    .signer()
                    .successor(now())?
                    .pem()
                    .expose_secret()
                    .to_owned();
                Ok(Step::Add { pem })
            }
            (Self::Add, None, Some(_)) => first("drop"),
            (Self::Add | Self::Drop, Some(_), _) => first("reissue"),
            (Self::Reissue, added, reissued) => match added.or(reissued).filter(all_have) {
                Some(new) => Ok(Step::Reissue { new }),
                None => first("add"),
            },
            (Self::Drop, None, _) => {
                match all.first().map(|has| has.signer.clone()).filter(all_have) {
                    Some(new) => Ok(Step::Drop { new }),
                    None => first("reissue"),
                }
            }
        }
    }
}
