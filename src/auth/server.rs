//! The server's side of a SASL login.

use std::sync::Arc;

use corelog_base::{Principal, TimestampMs};
use secrecy::{ExposeSecret, SecretString};

use crate::credential::Hash;
use crate::error::Error;
use crate::jwt::TokenVerifier;
use crate::mechanism::Mechanism;
use crate::scram::{self, Challenged, ClientFirst, NONCE_BYTES};
use crate::users::{Account, Identity, Passwords, Users, check_acts_for, check_known, check_name};
use crate::{bearer, plain};

/// The configured passwords and the token verifier that a listener uses in addition to the stored
/// users.
#[derive(Clone, Default, Debug)]
pub struct Verifiers/*>CredentialVerifiers*/ {
    pub passwords: Passwords,
    /// The verifier of bearer tokens. If `None`, every token is refused.
    pub tokens: Option<Arc<TokenVerifier>>,
}

/// The server's state machine for one SASL login. The caller passes each message of the client to
/// [`ServerLogin::step`].
pub struct ServerLogin {
    state: State,
    /// The unverified user from the client's first PLAIN or SCRAM message.
    claimed/*>claimed_principal*/: Option<Principal>,
}

/// The server's next action in a SASL login.
#[must_use]
pub enum ServerStep {
    /// Send this challenge, and wait for the client's next message.
    Challenge(Vec<u8>),
    /// Run this check, which decides the login. If it passes, send an empty message.
    Check(Check),
    /// The client is authenticated. Send this final message.
    Done(Identity, Vec<u8>),
}

/// A pending verification of a password or a token. It takes milliseconds, so it must not run on a
/// core's thread.
pub struct Check/*>CredentialCheck*/(Work);

/// The secret that a [`Check`] verifies, and the data to verify it against.
enum Work/*>CheckInput*/ {
    Password {
        account: Account,
        password: SecretString,
        /// Whether the password has already matched a user of the node's configuration.
        is_configured: bool,
    },
    Token {
        verifier: Arc<TokenVerifier>,
        token: SecretString,
        /// The user that the client named beside the token. It must be the token's user.
        acts_for/*>authorization_id*/: Option<String>,
    },
}

/// The message that the server expects next in a SASL login.
enum State/*>ServerLoginState*/ {
    Plain/*>AwaitingPlain*/,
    Bearer/*>AwaitingBearer*/,
    /// Expects SCRAM's client-first message. The string is the server's nonce.
    Scram/*>AwaitingClientFirst*/(Hash, String),
    /// Expects SCRAM's client-final message.
    Challenged/*>AwaitingProof*/(Box<Challenged>),
    /// Expects no further message.
    Over/*>Finished*/,
}

impl ServerLogin {
    /// Starts a login with `mechanism`. The nonce must be unpredictable.
    pub fn new(mechanism: Mechanism, nonce: [u8; NONCE_BYTES]) -> Self {
        let state = match mechanism {
            Mechanism::Plain => State::Plain,
            Mechanism::OAuthBearer => State::Bearer,
            Mechanism::Scram(hash) => State::Scram(hash, scram::nonce(nonce)),
        };
        Self {
            state,
            claimed: None,
        }
    }

    /// Returns the user that the client claims to be, for the audit log. The claim is not verified.
    pub fn claimed/*>claimed_principal*/(&self) -> Option<&Principal> {
        self.claimed.as_ref()
    }

    /// Processes a message of the client, and returns the next action. This takes only
    /// microseconds.
    ///
    /// # Errors
    /// If the login has failed. It can't continue after an error.
    pub fn step(
        &mut self,
        message_bytes: &[u8],
        users: &dyn Users,
        verifiers: &Verifiers,
    ) -> Result<ServerStep, Error> {
        let state = std::mem::replace(&mut self.state, State::Over);
        let message = str::from_utf8(message_bytes);
        let message = message.map_err(|_| Error::malformed("a SASL message is not UTF-8"))?;
        match state {
            State::Plain => {
                let (user, password) = plain::parse(message)?;
                self.claimed = Some(Principal::user(user));
                Check::password(user, password, users, verifiers).map(ServerStep::Check)
            }
            State::Bearer => {
                let (authorization_id, token) = bearer::parse(message)?;
                Check::token_for(authorization_id, token, verifiers).map(ServerStep::Check)
            }
            State::Scram(hash, nonce) => {
                let client_first = ClientFirst::parse(message)?;
                self.claimed = Some(Principal::user(&client_first.user));
                check_known(users)?;
                let account = Account::find(users, &client_first.user, hash);
                let (scram_state, challenge) = client_first.challenge(account, &nonce);
                self.state = State::Challenged(Box::new(scram_state));
                Ok(ServerStep::Challenge(challenge.into_bytes()))
            }
            State::Challenged(scram_state) => {
                let (identity, server_final) = scram_state.verify(message)?;
                Ok(ServerStep::Done(identity, server_final.into_bytes()))
            }
            State::Over => Err(Error::malformed("the login has already ended")),
        }
    }
}

impl Check {
    /// Prepares the check of a cleartext password against the configured and the stored users.
    ///
    /// # Errors
    /// `Malformed` if the username is invalid or the password is empty. `Unavailable` while the
    /// stored users are not known.
    pub fn password/*>for_password*/(
        user: &str,
        password: SecretString,
        users: &dyn Users,
        verifiers: &Verifiers,
    ) -> Result<Self, Error> {
        check_name(user)?;
        // A configuration template with an unset variable leaves `user_NAME=""`, which must not
        // allow a login.
        if password.expose_secret().is_empty() {
            return Err(Error::malformed("the password is empty"));
        }
        let is_configured = verifiers.passwords.has(user, &password);
        if !is_configured {
            check_known(users)?;
        }
        Ok(Self(Work::Password {
            account: Account::find_newest(users, user),
            is_configured,
            password,
        }))
    }

    /// Prepares the check of a bearer token.
    ///
    /// # Errors
    /// If the listener has no token verifier.
    pub fn token/*>for_token*/(token: SecretString, verifiers: &Verifiers) -> Result<Self, Error> {
        Self::token_for(None, token, verifiers)
    }

    /// Prepares the check of a bearer token whose user must match `authorization_id`, if there is
    /// one.
    fn token_for/*>for_token_with_authorization_id*/(
        authorization_id: Option<String>,
        token: SecretString,
        verifiers: &Verifiers,
    ) -> Result<Self, Error> {
        let verifier = verifiers.tokens.clone();
        let verifier = verifier.ok_or_else(|| Error::refused("this listener accepts no tokens"))?;
        Ok(Self(Work::Token {
            verifier,
            token,
            acts_for: authorization_id,
        }))
    }

    /// Verifies the password or the token, and returns the authenticated user.
    ///
    /// # Errors
    /// `Refused` or `Malformed` if the credentials are invalid. `Unavailable` until the key set is
    /// loaded.
    pub fn run(self, now: TimestampMs) -> Result<Identity, Error> {
        match self.0 {
            Work::Password {
                account,
                is_configured: true,
                ..
            } => Ok(Identity::unstored(&account.name, None)),
            Work::Password {
                account, password, ..
            } => {
                let is_proven = account.credential.is_of(account.hash, &password);
                Ok(Identity {
                    is_cleartext: true,
                    ..account.admit(is_proven)?
                })
            }
            Work::Token {
                verifier,
                token,
                acts_for: authorization_id,
            } => {
                let identity = verifier.verify(token.expose_secret(), now)?;
                check_acts_for(authorization_id.as_deref(), identity.principal.name())?;
                Ok(identity)
            }
        }
    }
}
