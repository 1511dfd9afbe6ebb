//! A machine gets the authority from a node of the cluster, by its token.
//!
//! The handshake only succeeds with a node of the authority that the token names. So the token is never sent to anybody
//! else. The machine then makes its own key and certificate: that key never leaves it.

use std::time::{Duration, Instant};

use corelog_peers::HandshakeFailure;
use corelog_tls::authority::{Authority, Token, TokenRefusal, client_config};
use corelog_tls::{Connector, ExposeSecret};
use tokio::time::sleep;

use crate::membership::query::ASK_EVERY;
use crate::security::caller::{NoReply, send};
use crate::security::messages::{Reply, Request};

/// How often the log repeats for whom this node waits.
const SAY_EVERY: Duration = Duration::from_secs(5);

/// Asks the nodes of these names until one of them answers.
///
/// # Errors
/// The token is refused, or waiting would not help.
pub(super) async fn enrol(token: &Token, names: &[String]) -> Result<Authority, String> {
    if names.is_empty() {
        return Err("the token needs a node to show it to: name one with --join HOST:9292".into());
    }
    let connector = Connector::from_config(client_config(token.authority(), None));
    let request = Request::Join {
        token: token.text().expose_secret().to_owned(),
    };
    let mut due = Instant::now();
    loop {
        let mut silent = Vec::new();
        for name in names {
            match send(name, &connector, &request).await {
                Ok(reply) => return accept(token, name, reply),
                Err(why) => silent.push((name, why)),
            }
        }
        if let Some(why) = hopeless(&silent) {
            return Err(why);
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

fn accept(token: &Token, name: &str, reply: Reply) -> Result<Authority, String> {
    let authority = match reply {
        Reply::Refused(why) => return Err(format!("{name} refuses this node: {why}")),
        Reply::Authority { pem } => Authority::from_pem(pem.as_bytes()).ok(),
        _ => None,
    };
    let authority = authority.filter(|one| one.anchor().fingerprint() == token.authority());
    authority.ok_or_else(|| format!("{name} has not sent the authority that the token names"))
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
