//! Core 0 reports whether this node's settings enforce ACLs, and makes the node enforce them where the cluster does.

use std::sync::Arc;
use std::time::Duration;

use corelog_broker::Broker;
use corelog_cluster::{AclScope, AclStance, Image, LEVEL_OF_ENFORCEMENT};
use corelog_front::Access;

use super::setup::Logins;
use crate::config::Settings;
use crate::error::Error;

const LOOK_EVERY: Duration = Duration::from_secs(1);
/// For one report. The next look repeats it.
const REPORT_WAIT_MAX: Duration = Duration::from_secs(5);
/// How long a node of a new cluster waits for the others before it serves. Tokens and certificates need no stored user.
const FORMING_WAIT_MAX: Duration = Duration::from_secs(10);
const FORMING_LOOK_EVERY: Duration = Duration::from_millis(10);

#[derive(Clone)]
pub(crate) struct Enforcement {
    stance: AclStance,
    settings: Arc<Settings>,
    access: Access,
}

impl Enforcement {
    pub(crate) fn new(settings: &Settings, access: &Access) -> Self {
        Self {
            stance: if settings.enforces_acls() {
                AclStance::Enforcing
            } else {
                AclStance::Open
            },
            settings: Arc::new(settings.clone()),
            access: access.clone(),
        }
    }

    /// Does what the metadata says. The first call must come before any client is served.
    ///
    /// # Errors
    /// The audit log can't be opened. ACLs are enforced all the same.
    pub(crate) fn follow(&self, broker: &Broker) -> Result<(), Error> {
        if self.stance == AclStance::Enforcing {
            return Ok(());
        }
        let is_enforced = broker.image(|image| match image.acl_scope() {
            Some(scope) => scope == AclScope::Cluster,
            // Until this node has reported, the controller may count it as enforcing.
            None => {
                image.level() >= LEVEL_OF_ENFORCEMENT
                    && image.acl_stance(broker.node()) == Some(AclStance::Enforcing)
            }
        });
        let is_raised = is_enforced && !self.access.is_enforced();
        self.access.set_enforced(is_enforced);
        if is_raised {
            self.settings.open_default_audit(&self.access)
        } else {
            Ok(())
        }
    }

    /// Creates the first administrator, and reports. Call it once the node is registered, and before the listeners open.
    ///
    /// # Errors
    /// As [`Enforcement::follow`].
    pub(crate) async fn start(&self, broker: &Broker, logins: &Logins) -> Result<(), Error> {
        let rt = broker.runtime();
        let until = rt.now() + FORMING_WAIT_MAX;
        let wait_for = async |has_come: fn(&Image) -> bool| {
            while logins.are_required() && !broker.image(has_come) && rt.now() < until {
                rt.sleep(FORMING_LOOK_EVERY).await;
            }
        };
        wait_for(|image| !image.is_forming()).await;
        logins.create_first_admin(broker).await;
        self.report(broker, logins).await;
        self.follow(broker)?;
        wait_for(Image::are_users_known).await;
        if self.stance == AclStance::Open && self.access.is_enforced() {
            tracing::warn!(
                "the cluster enforces ACLs, so they hold on this node too, although its settings don't ask for that. \
                 Its clients are User:ANONYMOUS. See docs/authorization.md to turn ACLs off"
            );
        }
        rt.spawn(self.clone().keep_current(broker.clone(), logins.clone()));
        Ok(())
    }

    async fn keep_current(self, broker: Broker, logins: Logins) {
        loop {
            broker.runtime().sleep(LOOK_EVERY).await;
            if let Err(why) = self.follow(&broker) {
                tracing::error!("ACLs are enforced without an audit log: {why}");
            }
            self.report(&broker, &logins).await;
        }
    }

    async fn report(&self, broker: &Broker, logins: &Logins) {
        let report = broker.image(|image| {
            let report = image.stance_report(broker.node(), self.stance);
            report.filter(|_| !logins.owes_first_admin(image))
        });
        if let Some(report) = report {
            // The image tells whether it has happened.
            drop(broker.change_policy(report, REPORT_WAIT_MAX).await);
        }
    }
}
