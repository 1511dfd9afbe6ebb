//! The client of `corelog security`: manages tokens, queries all nodes, and takes them through the
//! TLS stages together.
//!
//! Only the nodes keep state, and each step may be repeated. So the same command resumes after an
//! interruption.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use corelog_base::entropy;
use corelog_cluster::{LEVEL_OF_JOIN_TOKENS, LEVEL_OF_SAFETY_RULES, LEVELS};
use corelog_peers::Stage;
use corelog_tls::authority::{Anchor, KeyRing, Token, client_config};
use corelog_tls::{Connector, ExposeSecret};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::error::{Context, Error};
use crate::membership::query::ASK_EVERY;
use crate::security::caller::send;
use crate::security::messages::{ListedToken, Manage, Reply, Request, Status};
use crate::security::setup::identity_of_a_tool;

/// How long the nodes may take for one step of turning TLS on.
const STEP_MAX/*>STEP_TIMEOUT*/: Duration = Duration::from_secs(60);
/// How long one operator request is retried. It outlasts an election.
const MANAGE_MAX/*>REQUEST_RETRY_TIMEOUT*/: Duration = Duration::from_secs(15);
/// How long recording a new token may take. It is short, because a token works without its record,
/// and may be needed while the cluster is down.
const RECORD_MAX/*>RECORD_TOKEN_TIMEOUT*/: Duration = Duration::from_secs(5);

/// Sends an operator's requests to the nodes. It authenticates with a certificate that it issues
/// from the authority's key.
pub struct Operator/*>SecurityClient*/ {
    connector: Connector,
    /// The peer address of the node that lists the members and handles token requests.
    first/*>bootstrap*/: String,
}

/// The result of requesting one member's security status.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeReport/*>NodeSecurityReport*/ {
    pub node: i32,
    /// The peer address at which the member was contacted.
    pub name: String,
    /// The member's status, or the reason why the request has failed.
    pub status: Result<Status, Error>,
}

/// A completed step of [`Operator::enable`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Enabled/*>EnableProgress*/ {
    /// ACLs were created that allow `User:ANONYMOUS` everything.
    AnonymousAllowed,
    /// The cluster enforces ACLs already, so anonymous clients are allowed no more than before.
    AclsKept,
    /// All nodes have confirmed this TLS stage.
    Stage(Stage),
}

impl Operator {
    /// Creates a client without connecting. `bootstrap` is the peer address of any member.
    ///
    /// # Errors
    /// If the operator's certificate can't be issued.
    pub fn new(keys: &KeyRing, bootstrap: String) -> Result<Self, Error> {
        let identity = identity_of_a_tool(keys.signer())?;
        let trusted = keys.anchors().iter().map(Anchor::fingerprint).collect();
        let config = client_config(trusted, Some(&identity));
        let connector = Connector::from_config(config);
        Ok(Self { connector, first: bootstrap })
    }

    /// Returns the status of each member, sorted by node id.
    ///
    /// # Errors
    /// If the bootstrap node doesn't return the list of members.
    pub async fn survey/*>member_statuses*/(&self) -> Result<Vec<NodeReport>, Error> {
        // Every node is at least at `Off`, so this changes nothing.
        self.ask_all(Stage::Off).await
    }

    /// Records a new token in the metadata, so that it is listed.
    ///
    /// # Errors
    /// If the node is down, or lacks the feature level or the controller quorum.
    pub async fn record_token(&self, token: &Token) -> Result<(), Error> {
        let token = token.text().expose_secret().to_owned();
        let recording = self.manage(&self.first, Manage::RecordToken { token });
        let recorded = timeout(RECORD_MAX, recording).await;
        recorded
            .map_err(|_| "the controller quorum doesn't answer")?
            .map(drop)
    }

    /// Returns the unexpired tokens, by id. It fails like [`Operator::record_token`].
    pub async fn tokens/*>list_tokens*/(&self) -> Result<BTreeMap<String, ListedToken>, Error> {
        match self.manage(&self.first, Manage::ListTokens).await? {
            Reply::Tokens(tokens) => Ok(tokens),
            _ => Err(Error::new(format!(
                "the reply of {} is not a list of tokens",
                self.first
            ))),
        }
    }

    /// Revokes a token, which is given by its id or in full. It fails like
    /// [`Operator::record_token`].
    pub async fn revoke_token(&self, token: String) -> Result<(), Error> {
        self.manage(&self.first, Manage::RevokeToken { token })
            .await
            .map(drop)
    }

    /// Sends a request to the node at `name`. Retries until the node completes or rejects it, for
    /// at most [`MANAGE_MAX`].
    pub(super) async fn manage/*>send_operator_request*/(&self, name: &str, request: Manage) -> Result<Reply, Error> {
        let context = || format!("ask the node at {name}");
        let status = status(name, &self.connector, &Request::Status)
            .await
            .with_context(context)?;
        // A new cluster leaves the lowest feature level by itself, so retrying is enough there.
        if status.feature_level > *LEVELS.start() {
            check_level(status.feature_level, LEVEL_OF_JOIN_TOKENS)?;
        }
        let request = Request::Manage(request);
        let started_at = Instant::now();
        loop {
            match send(name, &self.connector, &request).await {
                Ok(Reply::Refused(reason)) => return Err(reason).with_context(context),
                Ok(reply) => return Ok(reply),
                Err(error) if started_at.elapsed() > MANAGE_MAX => {
                    return Err(error).with_context(context);
                }
                Err(_) => sleep(ASK_EVERY).await,
            }
        }
    }

    /// Turns on TLS between all nodes, and calls `on_progress` after each step.
    ///
    /// # Errors
    /// If a node is down or doesn't complete a step. The cluster works in whichever stage it is
    /// left.
    pub async fn enable/*>enable_tls*/(&self, mut on_progress: impl FnMut(Enabled)) -> Result<(), Error> {
        let reports = self.survey().await?;
        check(&reports, LEVEL_OF_SAFETY_RULES)?;
        let statuses = reports.iter().flat_map(|report| &report.status);
        let members: Vec<&Status> = statuses.filter(|status| status.node.is_some()).collect();
        // Once a member dials with TLS, this step was done. The operator may have deleted the ACLs since.
        if members.iter().all(|status| status.stage < Stage::Dial) {
            if members.iter().any(|status| status.enforces_acls) {
                on_progress(Enabled::AclsKept);
            } else {
                self.allow_anonymous().await?;
                on_progress(Enabled::AnonymousAllowed);
            }
        }
        for stage in [Stage::Accept, Stage::Dial, Stage::Require] {
            self.advance(stage).await?;
            on_progress(Enabled::Stage(stage));
        }
        Ok(())
    }

    /// Makes the bootstrap node create the ACLs for `User:ANONYMOUS`, and waits for the outcome.
    async fn allow_anonymous(&self) -> Result<(), Error> {
        let request = Request::AllowAnonymous { attempt: entropy() };
        let started_at = Instant::now();
        let error = loop {
            match send(&self.first, &self.connector, &request).await {
                Ok(Reply::Done) => return Ok(()),
                Ok(Reply::Refused(reason)) => break Error::new(reason),
                Err(error) if started_at.elapsed() > STEP_MAX => break Error::new(error),
                _ if started_at.elapsed() > STEP_MAX => break Error::new("it takes too long"),
                _ => sleep(ASK_EVERY).await,
            }
        };
        Err(error.context(format!(
            "create the ACLs for User:ANONYMOUS on {}",
            self.first
        )))
    }

    /// Requests `stage` from all members until they confirm it, for at most [`STEP_MAX`].
    async fn advance/*>advance_to_stage*/(&self, stage: Stage) -> Result<(), Error> {
        let started_at = Instant::now();
        loop {
            let error = match self.ask_all(stage).await {
                Ok(reports) => match lagging(&reports, stage) {
                    Some(nodes) => Error::new(nodes),
                    None => return Ok(()),
                },
                Err(error) => error,
            };
            if started_at.elapsed() > STEP_MAX {
                let stage = stage.name();
                return Err(error
                    .context(format!("not all nodes have confirmed the stage {stage}"))
                    .hint(". The cluster works as it is: run this command again to go on"));
            }
            sleep(ASK_EVERY).await;
        }
    }

    /// Requests once that each member go to at least `stage`, and returns their statuses.
    async fn ask_all/*>request_stage*/(&self, stage: Stage) -> Result<Vec<NodeReport>, Error> {
        let bootstrap_status = status(&self.first, &self.connector, &Request::Status).await;
        let bootstrap_status = bootstrap_status.with_context(|| format!("ask the node at {}", self.first))?;
        let Some(bootstrap_node) = bootstrap_status.node else {
            return Err(Error::new(format!(
                "the node at {} is not a member of a cluster yet",
                self.first
            )));
        };
        let query = |(node, name): (i32, String)| {
            let name = if node == bootstrap_node {
                self.first.clone()
            } else {
                name
            };
            let connector = self.connector.clone();
            async move {
                let status = status(&name, &connector, &Request::Advance { stage }).await;
                let status = status.and_then(|status| match status.node {
                    Some(other) if other != node => {
                        Err(Error::new(format!("node {other} answers there")))
                    }
                    _ => Ok(status),
                });
                NodeReport { node, name, status }
            }
        };
        let queries: JoinSet<_> = bootstrap_status.members.into_iter().map(query).collect();
        let mut reports = queries.join_all().await;
        reports.sort_by_key(|report| report.node);
        Ok(reports)
    }
}

/// Sends a request whose reply must be the node's status.
async fn status/*>request_status*/(name: &str, connector: &Connector, request: &Request) -> Result<Status, Error> {
    match send(name, connector, request).await {
        Ok(Reply::Status(status)) => Ok(status),
        Ok(Reply::Refused(reason)) => Err(reason.into()),
        Ok(_) => Err("its reply is not a status".into()),
        Err(error) => Err(Error::new(error)),
    }
}

/// Fails with advice to finalize the upgrade if `level` is below `needed`.
fn check_level/*>check_feature_level*/(level: u16, needed: u16) -> Result<(), Error> {
    if level >= needed {
        Ok(())
    } else {
        Err(Error::new(format!(
            "this needs feature level {needed}, and the cluster has feature level {level}: run `corelog cluster upgrade \
             finalize` first"
        )))
    }
}

/// Fails unless the cluster has the feature level, and every member has responded over TLS.
/// Commands call it before they change anything.
pub(super) fn check/*>check_members_ready*/(reports: &[NodeReport], level_min: u16) -> Result<(), Error> {
    let statuses = reports.iter().flat_map(|report| &report.status);
    let level = statuses.map(|status| status.feature_level).max();
    level.map_or(Ok(()), |level| check_level(level, level_min))?;
    match lagging(reports, Stage::Off) {
        Some(reason) => Err(Error::new(format!(
            "nothing was changed, because each node must run and have its certificate: {reason}"
        ))),
        None => Ok(()),
    }
}

/// Lists the nodes that have not completed `stage`, each with the reason. `None` if all have.
fn lagging/*>describe_lagging_nodes*/(reports: &[NodeReport], stage: Stage) -> Option<String> {
    let details = reports
        .iter()
        .filter_map(|NodeReport { node, name, status }| {
            let reason = match status {
                Ok(status) if status.confirms(stage) => return None,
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

    fn report(stage: Stage, plain_links: u32, feature_level: u16) -> NodeReport {
        let status = Status {
            stage,
            plain_links,
            feature_level,
            ..Status::default()
        };
        NodeReport {
            node: 1,
            name: "a:1".into(),
            status: Ok(status),
        }
    }

    #[test]
    fn nothing_starts_before_the_upgrade_is_finalized() {
        let reason = check(&[report(Stage::Off, 2, 4)], 5)
            .unwrap_err()
            .to_string();
        assert!(reason.contains("cluster upgrade finalize"), "{reason}");
        assert_eq!(check(&[report(Stage::Off, 2, 5)], 5), Ok(()));
    }

    #[test]
    fn tls_is_required_only_once_no_node_has_a_connection_without() {
        assert_eq!(lagging(&[report(Stage::Accept, 2, 5)], Stage::Accept), None);
        assert!(lagging(&[report(Stage::Accept, 0, 5)], Stage::Dial).is_some());
        assert!(lagging(&[report(Stage::Dial, 1, 5)], Stage::Dial).is_some());
        assert_eq!(lagging(&[report(Stage::Require, 0, 5)], Stage::Dial), None);
    }
}
