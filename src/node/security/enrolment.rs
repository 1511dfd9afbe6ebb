//! A machine gets the authority from a node of the cluster, by its token.
//!
//! The handshake only succeeds with a node of the authority that the token names. So the token is never sent to anybody
//! else. `grants.rs` says what the machine gets. With the authority's key it makes its own, which never leaves it.

use std::time::{Duration, Instant};

use corelog_peers::{HandshakeFailure, MutualTls};
use corelog_tls::authority::{Anchor, KeyRing, Token, TokenRefusal, client_config};
use corelog_tls::{Connector, ExposeSecret, Identity, SecretString};
use tokio::time::sleep;

use crate::error::{Context, Error};
use crate::membership::query::ASK_EVERY;
use crate::security::caller::{NoReply, send};
use crate::security::messages::{Machine, Reply, Request};

/// How often the log repeats for whom this node waits.
const SAY_EVERY: Duration = Duration::from_secs(5);

pub(super) const APPLICANT_LIFETIME: Duration = Duration::from_secs(600);
const RENEW_EVERY: Duration = Duration::from_secs(60);

/// A machine with a token, and without the authority's key.
pub(super) struct Enrolment {
    pub(super) token: Token,
    /// See [`Machine`].
    pub(super) secret: SecretString,
    pub(super) incarnation: u64,
    /// The nodes that may take the token.
    pub(super) names: Vec<String>,
}

pub(super) enum Granted {
    Key(KeyRing),
    /// With the trusted authorities: at least one.
    Certificate(Identity, Vec<Anchor>),
}

impl Enrolment {
    /// Asks until a node grants something.
    ///
    /// # Errors
    /// The token is refused, or waiting would not help.
    pub(super) async fn apply(&self) -> Result<Granted, Error> {
        self.ask(self.machine()).await
    }

    /// As [`Enrolment::apply`], for a member.
    pub(super) async fn fetch_key(&self) -> Result<KeyRing, Error> {
        match self
            .ask(Machine {
                needs_key: true,
                ..self.machine()
            })
            .await?
        {
            Granted::Key(keys) => Ok(keys),
            Granted::Certificate(..) => {
                Err("a member has sent a certificate, and not the authority's key".into())
            }
        }
    }

    /// Keeps the short certificate fresh. It only ends with the reason why the token is refused.
    pub(super) async fn renew(&self, tls: &MutualTls) -> Error {
        loop {
            sleep(RENEW_EVERY).await;
            match self.apply().await {
                Ok(Granted::Certificate(identity, trusted)) => {
                    tls.trusted().replace(trusted);
                    tls.renew(&identity);
                }
                // It has just been admitted, and is about to hear of that.
                Ok(Granted::Key(_)) => {}
                Err(error) => return error,
            }
        }
    }

    fn machine(&self) -> Machine {
        Machine {
            secret: self.secret.expose_secret().to_owned(),
            incarnation: self.incarnation,
            needs_key: false,
        }
    }

    async fn ask(&self, machine: Machine) -> Result<Granted, Error> {
        if self.names.is_empty() {
            return Err(
                "the token needs a node to show it to: name one with --join HOST:9292".into(),
            );
        }
        let connector = Connector::from_config(client_config(vec![self.token.authority()], None));
        let request = Request::Join {
            token: self.token.text().expose_secret().to_owned(),
            machine: Some(machine),
        };
        let mut due = Instant::now();
        loop {
            let mut silent = Vec::new();
            for name in &self.names {
                match send(name, &connector, &request).await {
                    Ok(reply) => return accept(&self.token, name, reply),
                    Err(why) => silent.push((name, why)),
                }
            }
            if let Some(why) = hopeless(&silent) {
                return Err(why.into());
            }
            if Instant::now() >= due {
                let each: Vec<_> = silent
                    .iter()
                    .map(|(name, why)| format!("{name} ({why})"))
                    .collect();
                tracing::info!("waits for a node that takes its token: {}", each.join(", "));
                due = Instant::now() + SAY_EVERY;
            }
            sleep(ASK_EVERY).await;
        }
    }
}

fn accept(token: &Token, name: &str, reply: Reply) -> Result<Granted, Error> {
    let granted = match reply {
        Reply::Refused(reason) => {
            return Err(reason).with_context(|| format!("{name} refuses this node"));
        }
        Reply::Authority { pem } => {
            let keys = KeyRing::from_pem(pem.as_bytes()).ok();
            keys.filter(|keys| keys.knows(token.authority()))
                .map(Granted::Key)
        }
        Reply::Certificate { pem, trusted } => {
            let trusted: Vec<_> = trusted
                .iter()
                .flat_map(|pem| Anchor::from_pem(pem.as_bytes()))
                .collect();
            let is_named = trusted
                .iter()
                .any(|one| one.fingerprint() == token.authority());
            let identity = Identity::from_pem(pem.as_bytes(), None).ok();
            identity
                .filter(|_| is_named)
                .map(|identity| Granted::Certificate(identity, trusted))
        }
        _ => None,
    };
    granted.ok_or_else(|| format!("{name} has not sent the authority that the token names").into())
}

/// Why none of these nodes will ever take the token. One that isn't started may still do so.
fn hopeless(silent: &[(&String, NoReply)]) -> Option<String> {
    let with = |failure| {
        silent
            .iter()
            .filter(move |(_, why)| why.handshake == Some(failure))
    };
    if let Some((name, _)) = with(HandshakeFailure::Foreign).next() {
        return Some(format!(
            "this node can't join {name}: {}",
            TokenRefusal::Foreign
        ));
    }
    let (name, _) = silent.first()?;
    (with(HandshakeFailure::Plain).count() == silent.len()).then(|| {
        format!(
            "this node can't join {name} by a token, because that node has no certificate. Restart the node of the \
             machine where `corelog security init` has run, and name that one in --join"
        )
    })
}
