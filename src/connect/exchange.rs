//! One login on one connection.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use corelog_auth::{ClientLogin, ClientStep, ErrorKind, ExposeSecret, SecretSlice};
use tokio::time::Instant;

use crate::{ConnectError, Login, Mismatch};

/// Brokers refuse a login that comes sooner after the last one (KIP-368).
const RENEWAL_MIN: Duration = Duration::from_millis(1100);

/// What is left of a session at its renewal, unless that is under 15 % or over half: the login may wait behind requests.
const MARGIN_MS: u64 = 10_000;

/// The steps of a login. The caller sends each [`Exchange::message`] in its protocol, and gives the broker's answer to
/// [`Exchange::hear`].
pub struct Exchange {
    context: String,
    steps: ClientLogin,
    message: Option<SecretSlice<u8>>,
    began: Instant,
    lifetime_ms: u64,
}

impl Exchange {
    /// Fetches a token if the login needs one.
    ///
    /// # Errors
    /// If there is no token to be had.
    pub async fn start(login: &Login, address: &str) -> Result<Self, ConnectError> {
        let mut context = format!("log in to {address} by {}", login.mechanism());
        context.extend(login.doubt().map(|doubt| format!(" ({doubt})")));
        // Boxed, or the future of every call that may connect would hold an HTTP client.
        let started: Pin<Box<dyn Future<Output = _> + Send + '_>> = Box::pin(login.start());
        let started: Result<_, corelog_auth::Error> = started.await;
        let (steps, message) = started.map_err(|error| failed(&context, error))?;
        Ok(Self {
            context,
            steps,
            message: Some(message),
            began: Instant::now(),
            lifetime_ms: 0,
        })
    }

    /// The message to send next, which is a secret. None once the client is logged in.
    pub fn message(&self) -> Option<&[u8]> {
        self.message.as_ref().map(ExposeSecret::expose_secret)
    }

    /// Takes an answer without an error, and the session's lifetime that came with it.
    ///
    /// # Errors
    /// The answer is a refusal, or the broker has not proven that it knows the password.
    pub fn hear(&mut self, answer: &[u8], lifetime_ms: u64) -> Result<(), ConnectError> {
        self.message = match self.steps.step(answer) {
            Ok(ClientStep::Send(next)) => Some(next),
            Ok(ClientStep::Done) => None,
            Err(error) => return Err(failed(&self.context, error)),
        };
        self.lifetime_ms = lifetime_ms;
        Ok(())
    }

    /// When the next login is due. None if the session never ends.
    pub fn renewal(&self) -> Option<Instant> {
        self.began.checked_add(renewal_after(self.lifetime_ms)?)
    }

    /// The start of an error's text.
    pub fn context(&self) -> String {
        self.context.clone()
    }

    /// The error for a listener without logins.
    pub fn no_sasl(&self) -> ConnectError {
        let why = format!("{}: the listener has no SASL", self.context);
        ConnectError::mismatched(Mismatch::HasNoLogin, why)
    }

    /// The error for a listener that has only other mechanisms.
    pub fn only(&self, mechanisms: &str) -> ConnectError {
        let why = format!("{}: the listener has only {mechanisms}", self.context);
        ConnectError::mismatched(Mismatch::Mechanism, why)
    }
}

/// The login has failed on this side.
fn failed(context: &str, error: corelog_auth::Error) -> ConnectError {
    ConnectError {
        context: context.to_owned(),
        mismatch: (error.kind != ErrorKind::Unavailable).then_some(Mismatch::Credentials),
        source: Some(Arc::new(error)),
    }
}

/// How long after a login the next one is due, in a session of so many milliseconds. None for 0, which never ends.
pub(crate) fn renewal_after(lifetime_ms: u64) -> Option<Duration> {
    let margin_ms = (lifetime_ms / 100 * 15).max(MARGIN_MS.min(lifetime_ms / 2));
    let most = Duration::from_millis(lifetime_ms - margin_ms);
    (lifetime_ms > 0).then_some(most.max(RENEWAL_MIN))
}
