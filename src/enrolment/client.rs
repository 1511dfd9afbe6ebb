//! The client of `corelog security`: manages tokens, queries all nodes, and takes them through the
//! TLS stages together.
//!
//! Only the nodes keep state, and each step may be repeated. So the same command resumes after an
//! interruption.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use corelog_base::entropy;
use corelog_membership::query::QUERY_INTERVAL;
use corelog_node_error::{Context, Error};
use corelog_peers::PeerTlsStage;
use corelog_tls::authority::{AuthorityKeyRing, JoinToken, TrustAnchor, key_holder_client_config};
use corelog_tls::{Connector, ExposeSecret};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::messages::{
    ListedToken, OperatorRequest, SecurityReply, SecurityRequest, SecurityStatus,
};
use crate::request_sender::send_request;
use crate::setup::issue_operator_identity;

/// How long the nodes may take for one step of turning TLS on.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);
/// How long one operator request is retried. It outlasts an election.
const REQUEST_RETRY_TIMEOUT: Duration = Duration::from_secs(15);
/// How long recording a new token may take. It is short, because a token works without its record,
/// and may be needed while the cluster is down.
const RECORD_TOKEN_TIMEOUT: Duration = Duration::from_secs(5);

/// Sends an operator's requests to the nodes. It authenticates with a certificate that it issues
/// from the authority's key.
pub struct SecurityClient {
    connector: Connector,
    /// The peer address of the node that lists the members and handles token requests.
    bootstrap: String,
}

/// The result of requesting one member's security status.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeSecurityReport {
    pub node: i32,
    /// The peer address at which the member was contacted.
    pub name: String,
    /// The member's status, or the reason why the request has failed.
    pub status: Result<SecurityStatus, Error>,
}

/// A completed step of [`SecurityClient::enable_tls`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EnableProgress {
    /// ACLs were created that allow `User:ANONYMOUS` everything.
    AnonymousAllowed,
    /// The cluster enforces ACLs already, so anonymous clients are allowed no more than before.
    AclsKept,
    /// All nodes have confirmed this TLS stage.
    Stage(PeerTlsStage),
}

impl SecurityClient {
    /// Creates a client without connecting. `bootstrap` is the peer address of any member.
    ///
    /// # Errors
    /// If the operator's certificate can't be issued.
    pub fn new(keys: &AuthorityKeyRing, bootstrap: String) -> Result<Self, Error> {
        let identity = issue_operator_identity(keys.signer())?;
        let trusted = keys.anchors().iter().map(TrustAnchor::fingerprint).collect();
        let config = key_holder_client_config(trusted, Some(&identity));
        let connector = Connector::from_config(config);
        Ok(Self { connector, bootstrap })
    }

    /// Returns the status of each member, sorted by node id.
    ///
    /// # Errors
    /// If the bootstrap node doesn't return the list of members.
    pub async fn member_statuses(&self) -> Result<Vec<NodeSecurityReport>, Error> {
        // Every node is at least at `Off`, so this changes nothing.
        self.request_stage(PeerTlsStage::Off).await
    }

    /// Records a new token in the metadata, so that it is listed.
    ///
    /// # Errors
    /// If the node is down, or lacks the controller quorum.
    pub async fn record_token(&self, token: &JoinToken) -> Result<(), Error> {
        let token = token.encode().expose_secret().to_owned();
        let recording =
            self.send_operator_request(&self.bootstrap, OperatorRequest::RecordToken { token });
        let recorded = timeout(RECORD_TOKEN_TIMEOUT, recording).await;
        recorded.map_err(|_| "the controller quorum doesn't answer")?.map(drop)
    }

    /// Returns the unexpired tokens, by id. It fails like [`SecurityClient::record_token`].
    pub async fn list_tokens(&self) -> Result<BTreeMap<String, ListedToken>, Error> {
        match self.send_operator_request(&self.bootstrap, OperatorRequest::ListTokens).await? {
            SecurityReply::Tokens(tokens) => Ok(tokens),
            _ => {
                Err(Error::new(format!("the reply of {} is not a list of tokens", self.bootstrap)))
            }
        }
    }

    /// Revokes a token, which is given by its id or in full. It fails like
    /// [`SecurityClient::record_token`].
    pub async fn revoke_token(&self, token: String) -> Result<(), Error> {
        self.send_operator_request(&self.bootstrap, OperatorRequest::RevokeToken { token })
            .await
            .map(drop)
    }

    /// Sends a request to the node at `name`. Retries until the node completes or rejects it, for
    /// at most [`REQUEST_RETRY_TIMEOUT`].
    pub(super) async fn send_operator_request(
        &self,
        name: &str,
        request: OperatorRequest,
    ) -> Result<SecurityReply, Error> {
        let context = || format!("query the node at {name}");
        // A node that is down fails the command at once.
        request_status(name, &self.connector, &SecurityRequest::Status)
            .await
            .with_context(context)?;

        let request = SecurityRequest::Manage(request);
        let started_at = Instant::now();
        loop {
            match send_request(name, &self.connector, &request).await {
                Ok(SecurityReply::Refused(reason)) => return Err(reason).with_context(context),
                Ok(reply) => return Ok(reply),
                Err(error) if started_at.elapsed() > REQUEST_RETRY_TIMEOUT => {
                    return Err(error).with_context(context);
                }
                Err(_) => sleep(QUERY_INTERVAL).await,
            }
        }
    }

    /// Turns on TLS between all nodes, and calls `on_progress` after each step.
    ///
    /// # Errors
    /// If a node is down or doesn't complete a step. The cluster works in whichever stage it is
    /// left.
    pub async fn enable_tls(
        &self,
        mut on_progress: impl FnMut(EnableProgress),
    ) -> Result<(), Error> {
        let reports = self.member_statuses().await?;
        check_members_ready(&reports)?;

        let statuses = reports.iter().flat_map(|report| &report.status);
        let members: Vec<&SecurityStatus> =
            statuses.filter(|status| status.node.is_some()).collect();
        // Once a member dials with TLS, this step was done. The operator may have deleted the ACLs
        // since.
        if members.iter().all(|status| status.stage < PeerTlsStage::Dial) {
            if members.iter().any(|status| status.enforces_acls) {
                on_progress(EnableProgress::AclsKept);
            } else {
                self.allow_anonymous().await?;
                on_progress(EnableProgress::AnonymousAllowed);
            }
        }

        for stage in [PeerTlsStage::Accept, PeerTlsStage::Dial, PeerTlsStage::Require] {
            self.advance_to_stage(stage).await?;
            on_progress(EnableProgress::Stage(stage));
        }
        Ok(())
    }

    /// Makes the bootstrap node create the ACLs for `User:ANONYMOUS`, and waits for the outcome.
    async fn allow_anonymous(&self) -> Result<(), Error> {
        let request = SecurityRequest::AllowAnonymous { attempt: entropy() };
        let started_at = Instant::now();
        let error = loop {
            match send_request(&self.bootstrap, &self.connector, &request).await {
                Ok(SecurityReply::Done) => return Ok(()),
                Ok(SecurityReply::Refused(reason)) => break Error::new(reason),
                Err(error) if started_at.elapsed() > STEP_TIMEOUT => break Error::new(error),
                _ if started_at.elapsed() > STEP_TIMEOUT => {
                    break Error::new("the request timed out");
                }
                _ => sleep(QUERY_INTERVAL).await,
            }
        };

        Err(error.context(format!("create the ACLs for User:ANONYMOUS on {}", self.bootstrap)))
    }

    /// Requests `stage` from all members until they confirm it, for at most [`STEP_TIMEOUT`].
    async fn advance_to_stage(&self, stage: PeerTlsStage) -> Result<(), Error> {
        let started_at = Instant::now();
        loop {
            let error = match self.request_stage(stage).await {
                Ok(reports) => match describe_lagging_nodes(&reports, stage) {
                    Some(nodes) => Error::new(nodes),
                    None => return Ok(()),
                },
                Err(error) => error,
            };

            if started_at.elapsed() > STEP_TIMEOUT {
                let stage = stage.name();
                return Err(error
                    .context(format!("not all nodes have confirmed the stage {stage}"))
                    .hint(". The cluster works as it is: run this command again to continue"));
            }
            sleep(QUERY_INTERVAL).await;
        }
    }

    /// Requests once that each member go to at least `stage`, and returns their statuses.
    async fn request_stage(&self, stage: PeerTlsStage) -> Result<Vec<NodeSecurityReport>, Error> {
        let bootstrap_status =
            request_status(&self.bootstrap, &self.connector, &SecurityRequest::Status).await;
        let bootstrap_status =
            bootstrap_status.with_context(|| format!("query the node at {}", self.bootstrap))?;
        let Some(bootstrap_node) = bootstrap_status.node else {
            return Err(Error::new(format!(
                "the node at {} is not a member of a cluster yet",
                self.bootstrap
            )));
        };

        let query = |(node, name): (i32, String)| {
            let name = if node == bootstrap_node { self.bootstrap.clone() } else { name };
            let connector = self.connector.clone();
            async move {
                let status =
                    request_status(&name, &connector, &SecurityRequest::Advance { stage }).await;
                let status = status.and_then(|status| match status.node {
                    Some(other) if other != node => {
                        Err(Error::new(format!("node {other} answers there")))
                    }
                    _ => Ok(status),
                });
                NodeSecurityReport { node, name, status }
            }
        };

        let queries: JoinSet<_> = bootstrap_status.members.into_iter().map(query).collect();
        let mut reports = queries.join_all().await;
        reports.sort_by_key(|report| report.node);
        Ok(reports)
    }
}

/// Sends a request whose reply must be the node's status.
async fn request_status(
    name: &str,
    connector: &Connector,
    request: &SecurityRequest,
) -> Result<SecurityStatus, Error> {
    match send_request(name, connector, request).await {
        Ok(SecurityReply::Status(status)) => Ok(status),
        Ok(SecurityReply::Refused(reason)) => Err(reason.into()),
        Ok(_) => Err("its reply is not a status".into()),
        Err(error) => Err(Error::new(error)),
    }
}

/// Fails unless every member has responded over TLS. Commands call it before they change anything.
pub(super) fn check_members_ready(reports: &[NodeSecurityReport]) -> Result<(), Error> {
    match describe_lagging_nodes(reports, PeerTlsStage::Off) {
        Some(reason) => Err(Error::new(format!(
            "nothing was changed, because each node must run and have its certificate: {reason}"
        ))),
        None => Ok(()),
    }
}

/// Lists the nodes that have not completed `stage`, each with the reason. `None` if all have.
fn describe_lagging_nodes(reports: &[NodeSecurityReport], stage: PeerTlsStage) -> Option<String> {
    let details = reports.iter().filter_map(|NodeSecurityReport { node, name, status }| {
        let reason = match status {
            Ok(status) if status.has_completed(stage) => return None,
            Ok(status) if status.stage < stage => "it has not stored the stage; see its log",
            Ok(_) => "it still has connections without TLS; see its log",
            Err(error) => &error.to_string(),
        };
        Some(format!("node {node} at {name} ({reason})"))
    });

    let details: Vec<String> = details.collect();
    (!details.is_empty()).then(|| details.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(stage: PeerTlsStage, plain_links: u32) -> NodeSecurityReport {
        let status = SecurityStatus { stage, plain_links, ..SecurityStatus::default() };
        NodeSecurityReport { node: 1, name: "a:1".into(), status: Ok(status) }
    }

    #[test]
    fn tls_is_required_only_once_no_node_has_a_connection_without() {
        assert_eq!(
            describe_lagging_nodes(&[report(PeerTlsStage::Accept, 2)], PeerTlsStage::Accept),
            None
        );
        assert!(
            describe_lagging_nodes(&[report(PeerTlsStage::Accept, 0)], PeerTlsStage::Dial)
                .is_some()
        );
        assert!(
            describe_lagging_nodes(&[report(PeerTlsStage::Dial, 1)], PeerTlsStage::Dial).is_some()
        );
        assert_eq!(
            describe_lagging_nodes(&[report(PeerTlsStage::Require, 0)], PeerTlsStage::Dial),
            None
        );
    }
}
