//! `corelog security authority`: replaces the authority in three steps, while the cluster runs.
//!
//! A step starts only if all members have stored the previous one. So no two nodes are more than
//! one step apart, even if the command or a node is killed, and such nodes trust each other. A
//! machine that joins meanwhile becomes a member before it receives the keys, so the next step
//! includes it.

use std::time::Duration;

use corelog_node_error::{Context, Error};
use corelog_tls::authority::{AuthorityKeyRing, CertificateAuthority, SecurityDir};
use corelog_tls::{ExposeSecret, now};
use tokio::time::sleep;

use crate::client::{SecurityClient, check_members_ready};
use crate::messages::{AuthorityFingerprints, OperatorRequest, RotationRequest, SecurityReply};
use crate::setup::load_authority;

/// How long a step waits for the client listeners to reload. They poll their files once per second.
const LISTENER_RELOAD_WAIT: Duration = Duration::from_secs(2);

/// One of the three steps that replace the cluster's certificate authority.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RotationStep {
    /// Creates a new authority, which is trusted beside the current one.
    Add,
    /// Makes the new authority the signer, and reissues the nodes' certificates.
    Reissue,
    /// Stops trusting the old authority.
    Drop,
}

impl RotationRequest {
    /// Returns the key ring after this step, or the reason why the step is invalid.
    pub(super) fn apply(
        &self,
        keys: &AuthorityKeyRing,
    ) -> Result<AuthorityKeyRing, corelog_tls::Error> {
        match self {
            Self::Add { pem } => {
                keys.add_successor(CertificateAuthority::from_pem(pem.as_bytes())?)
            }
            Self::Reissue { new } => keys.promote_successor(new),
            Self::Drop { new } => keys.drop_previous(new),
        }
    }
}

impl RotationStep {
    /// Takes all members through this step, one after the other.
    ///
    /// # Errors
    /// If a member is down, or has not taken the previous step. The cluster keeps working.
    pub async fn apply_to_cluster(
        self,
        client: &SecurityClient,
        keys: &AuthorityKeyRing,
    ) -> Result<(), Error> {
        let reports = client.member_statuses().await?;
        check_members_ready(&reports)?;

        let mut nodes = Vec::new();
        for report in reports {
            let too_old = || format!("node {} runs an older version of corelog", report.node);
            nodes.push((report.name, report.status?.authorities.ok_or_else(too_old)?));
        }

        // The first node decides which authority is added. Nodes that have added one come first, so
        // the authority of an interrupted or faster command wins.
        nodes.sort_by_key(|(_, trusted)| trusted.next.is_none());
        let (names, per_node): (Vec<_>, Vec<_>) = nodes.into_iter().unzip();

        let mut step = self.build_request(&per_node, keys)?;
        for name in names {
            let reply = client
                .send_operator_request(&name, OperatorRequest::Rotate(step.clone()))
                .await
                .hint(". The cluster works as it is: run this command again to continue")?;
            if let (SecurityReply::Authority { pem }, Self::Add) = (reply, self) {
                step = RotationRequest::Add { pem };
            }
        }

        sleep(LISTENER_RELOAD_WAIT).await;
        Ok(())
    }

    /// Applies this step only to the files of a security directory that no running node uses.
    ///
    /// # Errors
    /// If the step is out of order, or a file can't be written.
    pub fn apply_to_directory(self, dir: &SecurityDir) -> Result<(), Error> {
        let _lock = dir.lock()?;
        let keys = load_authority(dir)?;
        let step = self.build_request(&[AuthorityFingerprints::from_keys(&keys)], &keys)?;
        Ok(dir.store_authority(&step.apply(&keys)?)?)
    }

    /// Builds the request for this step from the authorities of each node. Fails if another step
    /// must come first.
    fn build_request(
        self,
        per_node: &[AuthorityFingerprints],
        keys: &AuthorityKeyRing,
    ) -> Result<RotationRequest, Error> {
        let requires = |step| {
            Err(Error::new(format!(
                "nothing was changed: run `corelog security authority {step}` first"
            )))
        };

        let added = per_node.iter().find_map(|trusted| trusted.next.clone());
        let reissued = per_node.iter().find(|trusted| trusted.previous.is_some());
        let reissued = reissued.map(|trusted| trusted.signer.clone());
        let all_have = |new: &String| {
            per_node.iter().all(|trusted| trusted.next.as_ref().unwrap_or(&trusted.signer) == new)
        };

        match (self, added, reissued) {
            (Self::Add, _, None) => {
                let pem =
                    keys.signer().generate_successor(now())?.to_pem().expose_secret().to_owned();
                Ok(RotationRequest::Add { pem })
            }
            (Self::Add, None, Some(_)) => requires("drop"),
            (Self::Add | Self::Drop, Some(_), _) => requires("reissue"),
            (Self::Reissue, added, reissued) => match added.or(reissued).filter(all_have) {
                Some(new) => Ok(RotationRequest::Reissue { new }),
                None => requires("add"),
            },
            (Self::Drop, None, _) => {
                match per_node.first().map(|trusted| trusted.signer.clone()).filter(all_have) {
                    Some(new) => Ok(RotationRequest::Drop { new }),
                    None => requires("reissue"),
                }
            }
        }
    }
}
