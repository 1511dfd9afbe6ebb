//! The side of `corelog security`: manages tokens, asks all nodes, and takes them through the stages together.
//!
//! Only the nodes keep state, and each step may be repeated. So after an interruption the same command goes on.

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

/// How long all nodes may take for one step.
const STEP_MAX: Duration = Duration::from_secs(60);
/// For one request. It outlasts an election.
const MANAGE_MAX: Duration = Duration::from_secs(15);
/// A token works without its record, and may be needed because the cluster is down.
const RECORD_MAX: Duration = Duration::from_secs(5);

/// Whoever has the authority's key, and talks to its nodes.
pub struct Operator {
    connector: Connector,
    /// The node that tells who the members are.
    first: String,
}

/// What a member has replied.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeReport {
    pub node: i32,
    pub name: String,
    /// Or why there is none.
    pub status: Result<Status, Error>,
}

/// A step of [`Operator::enable`] that is done.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Enabled {
    AnonymousAllowed,
    /// The cluster enforces ACLs already, so anonymous clients are allowed no more than before.
    AclsKept,
    Stage(Stage),
}

impl Operator {
    /// `first` is a member's name for peers.
    ///
    /// # Errors
    /// The library for cryptography has failed.
    pub fn new(keys: &KeyRing, first: String) -> Result<Self, Error> {
        let identity = identity_of_a_tool(keys.signer())?;
        let trusted = keys.anchors().iter().map(Anchor::fingerprint).collect();
        let config = client_config(trusted, Some(&identity));
        let connector = Connector::from_config(config);
        Ok(Self { connector, first })
    }

    /// All members, by node id.
    ///
    /// # Errors
    /// Why the first node doesn't tell who they are.
    pub async fn survey(&self) -> Result<Vec<NodeReport>, Error> {
        self.ask_all(Stage::Off).await
    }

    /// Puts a new token on the list.
    ///
    /// # Errors
    /// Here and for the other tokens' methods: the node is down, or lacks the feature level or the controller quorum.
    pub async fn record_token(&self, token: &Token) -> Result<(), Error> {
        let token = token.text().expose_secret().to_owned();
        let recording = self.manage(&self.first, Manage::RecordToken { token });
        let recorded = timeout(RECORD_MAX, recording).await;
        recorded
            .map_err(|_| "the controller quorum doesn't answer")?
            .map(drop)
    }

    /// The tokens that have not expired, by their ids.
    pub async fn tokens(&self) -> Result<BTreeMap<String, ListedToken>, Error> {
        match self.manage(&self.first, Manage::ListTokens).await? {
            Reply::Tokens(all) => Ok(all),
            _ => Err(Error::new(format!(
                "the reply of {} is no list",
                self.first
            ))),
        }
    }

    /// `token` is an id, or the token itself.
    pub async fn revoke_token(&self, token: String) -> Result<(), Error> {
        self.manage(&self.first, Manage::RevokeToken { token })
            .await
            .map(drop)
    }

    /// Repeats the request until the node of this name has done it.
    pub(super) async fn manage(&self, name: &str, request: Manage) -> Result<Reply, Error> {
        let context = || format!("ask the node at {name}");
        let status = status(name, &self.connector, &Request::Status)
            .await
            .with_context(context)?;
        // A new cluster leaves the lowest level by itself.
        if status.feature_level > *LEVELS.start() {
            check_level(status.feature_level, LEVEL_OF_JOIN_TOKENS)?;
        }
        let request = Request::Manage(request);
        let since = Instant::now();
        loop {
            match send(name, &self.connector, &request).await {
                Ok(Reply::Refused(reason)) => return Err(reason).with_context(context),
                Ok(reply) => return Ok(reply),
                Err(error) if since.elapsed() > MANAGE_MAX => {
                    return Err(error).with_context(context);
                }
                Err(_) => sleep(ASK_EVERY).await,
            }
        }
    }

    /// Turns on TLS between all nodes. `done` hears of each step.
    ///
    /// # Errors
    /// What is in the way. The cluster works in whichever stage it is left.
    pub async fn enable(&self, mut done: impl FnMut(Enabled)) -> Result<(), Error> {
        let reports = self.survey().await?;
        check(&reports, LEVEL_OF_SAFETY_RULES)?;
        let statuses = reports.iter().flat_map(|report| &report.status);
        let members: Vec<&Status> = statuses.filter(|status| status.node.is_some()).collect();
        // Once a member dials with TLS, this step was done. The operator may have deleted the ACLs since.
        if members.iter().all(|status| status.stage < Stage::Dial) {
            if members.iter().any(|status| status.enforces_acls) {
                done(Enabled::AclsKept);
            } else {
                self.allow_anonymous().await?;
                done(Enabled::AnonymousAllowed);
            }
        }
        for stage in [Stage::Accept, Stage::Dial, Stage::Require] {
            self.advance(stage).await?;
            done(Enabled::Stage(stage));
        }
        Ok(())
    }

    async fn allow_anonymous(&self) -> Result<(), Error> {
        let request = Request::AllowAnonymous { attempt: entropy() };
        let since = Instant::now();
        let error = loop {
            match send(&self.first, &self.connector, &request).await {
                Ok(Reply::Done) => return Ok(()),
                Ok(Reply::Refused(reason)) => break Error::new(reason),
                Err(error) if since.elapsed() > STEP_MAX => break Error::new(error),
                _ if since.elapsed() > STEP_MAX => break Error::new("it takes too long"),
                _ => sleep(ASK_EVERY).await,
            }
        };
        Err(error.context(format!(
            "create the ACLs for User:ANONYMOUS on {}",
            self.first
        )))
    }

    /// Until all members confirm the stage.
    async fn advance(&self, stage: Stage) -> Result<(), Error> {
        let since = Instant::now();
        loop {
            let error = match self.ask_all(stage).await {
                Ok(reports) => match lagging(&reports, stage) {
                    Some(nodes) => Error::new(nodes),
                    None => return Ok(()),
                },
                Err(error) => error,
            };
            if since.elapsed() > STEP_MAX {
                let stage = stage.name();
                return Err(error
                    .context(format!("not all nodes have confirmed the stage {stage}"))
                    .hint(". The cluster works as it is: run this command again to go on"));
            }
            sleep(ASK_EVERY).await;
        }
    }

    /// Asks each member to go to this stage at least.
    async fn ask_all(&self, stage: Stage) -> Result<Vec<NodeReport>, Error> {
        let first = status(&self.first, &self.connector, &Request::Status).await;
        let first = first.with_context(|| format!("ask the node at {}", self.first))?;
        let Some(own) = first.node else {
            return Err(Error::new(format!(
                "the node at {} is no member of a cluster yet",
                self.first
            )));
        };
        let ask = |(node, name): (i32, String)| {
            let name = if node == own {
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
        let asked: JoinSet<_> = first.members.into_iter().map(ask).collect();
        let mut reports = asked.join_all().await;
        reports.sort_by_key(|report| report.node);
        Ok(reports)
    }
}

async fn status(name: &str, connector: &Connector, request: &Request) -> Result<Status, Error> {
    match send(name, connector, request).await {
        Ok(Reply::Status(status)) => Ok(status),
        Ok(Reply::Refused(reason)) => Err(reason.into()),
        Ok(_) => Err("its reply is no status".into()),
        Err(error) => Err(Error::new(error)),
    }
}

fn check_level(level: u16, needed: u16) -> Result<(), Error> {
    if level >= needed {
        Ok(())
    } else {
        Err(Error::new(format!(
            "this needs feature level {needed}, and the cluster has feature level {level}: run `corelog cluster upgrade \
             finalize` first"
        )))
    }
}

/// Nothing is changed unless all nodes are there with their certificates.
pub(super) fn check(reports: &[NodeReport], level_min: u16) -> Result<(), Error> {
    let statuses = reports.iter().flat_map(|report| &report.status);
    let level = statuses.map(|status| status.feature_level).max();
    level.map_or(Ok(()), |level| check_level(level, level_min))?;
    match lagging(reports, Stage::Off) {
        Some(why) => Err(Error::new(format!(
            "nothing was changed, because each node must run and have its certificate: {why}"
        ))),
        None => Ok(()),
    }
}

/// The nodes that don't confirm the stage, each with the reason.
fn lagging(reports: &[NodeReport], stage: Stage) -> Option<String> {
    let each = reports
        .iter()
        .filter_map(|NodeReport { node, name, status }| {
            let why = match status {
                Ok(status) if status.confirms(stage) => return None,
                Ok(status) if status.stage < stage => "it has not stored the stage; see its log",
                Ok(_) => "it still has connections without TLS; see its log",
                Err(error) => &error.to_string(),
            };
            Some(format!("node {node} at {name} ({why})"))
        });
    let each: Vec<String> = each.collect();
    (!each.is_empty()).then(|| each.join(", "))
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
        let why = check(&[report(Stage::Off, 2, 4)], 5)
            .unwrap_err()
            .to_string();
        assert!(why.contains("cluster upgrade finalize"), "{why}");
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
