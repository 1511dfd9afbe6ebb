//! A server's side of a login.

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

/// What a listener checks credentials against, beside the stored users.
#[derive(Clone, Default, Debug)]
pub struct Verifiers {
    pub passwords: Passwords,
    /// Without one, every token is refused.
    pub tokens: Option<Arc<TokenVerifier>>,
}

/// One login. The caller gives it each of the client's tokens.
pub struct ServerLogin {
    state: State,
    claimed: Option<Principal>,
}

#[must_use]
pub enum ServerStep {
    /// Send this, and wait for the next token.
    Challenge(Vec<u8>),
    /// The check decides. If it passes, send an empty token.
    Check(Check),
    /// Send this: the client is logged in.
    Done(Identity, Vec<u8>),
}

/// The part of a login that takes milliseconds, and so belongs on another thread than a core's.
pub struct Check(Work);

enum Work {
    Password {
        account: Account,
        password: SecretString,
        is_configured: bool,
    },
    Token {
        verifier: Arc<TokenVerifier>,
        token: SecretString,
        acts_for: Option<String>,
    },
}

enum State {
    Plain,
    Bearer,
    Scram(Hash, String),
    Challenged(Box<Challenged>),
    Over,
}

impl ServerLogin {
    /// Nobody may be able to predict the nonce.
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

    /// Who the client says that it is, for the audit log. Nothing vouches for it.
    pub fn claimed(&self) -> Option<&Principal> {
        self.claimed.as_ref()
    }

    /// Takes microseconds.
    ///
    /// # Errors
    /// The login has failed, and is over.
    pub fn step(
        &mut self,
        token: &[u8],
        users: &dyn Users,
        verifiers: &Verifiers,
    ) -> Result<ServerStep, Error> {
        let state = std::mem::replace(&mut self.state, State::Over);
        let message = str::from_utf8(token);
        let message = message.map_err(|_| Error::malformed("a SASL message is not UTF-8"))?;
        match state {
            State::Plain => {
                let (user, password) = plain::parse(message)?;
                self.claimed = Some(Principal::user(user));
                Check::password(user, password, users, verifiers).map(ServerStep::Check)
            }
            State::Bearer => {
                let (acts_for, token) = bearer::parse(message)?;
                Check::token_for(acts_for, token, verifiers).map(ServerStep::Check)
            }
            State::Scram(hash, nonce) => {
                let first = ClientFirst::parse(message)?;
                self.claimed = Some(Principal::user(&first.user));
                check_known(users)?;
                let account = Account::find(users, &first.user, hash);
                let (challenged, challenge) = first.challenge(account, &nonce);
                self.state = State::Challenged(Box::new(challenged));
                Ok(ServerStep::Challenge(challenge.into_bytes()))
            }
            State::Challenged(challenged) => {
                let (identity, last) = challenged.verify(message)?;
                Ok(ServerStep::Done(identity, last.into_bytes()))
            }
            State::Over => Err(Error::malformed("the login is over")),
        }
    }
}

impl Check {
    /// Of a password in the clear, against the configured and the stored users.
    ///
    /// # Errors
    /// Nobody can have this name, or the password is empty. `Unavailable` while the users are not known.
    pub fn password(
        user: &str,
        password: SecretString,
        users: &dyn Users,
        verifiers: &Verifiers,
    ) -> Result<Self, Error> {
        check_name(user)?;
        // A template whose variable is not set leaves `user_NAME=""`.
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

    /// # Errors
    /// There is no key set to check it against.
    pub fn token(token: SecretString, verifiers: &Verifiers) -> Result<Self, Error> {
        Self::token_for(None, token, verifiers)
    }

    fn token_for(
        acts_for: Option<String>,
        token: SecretString,
        verifiers: &Verifiers,
    ) -> Result<Self, Error> {
        let verifier = verifiers.tokens.clone();
        let verifier = verifier.ok_or_else(|| Error::refused("this listener accepts no tokens"))?;
        Ok(Self(Work::Token {
            verifier,
            token,
            acts_for,
        }))
    }

    /// # Errors
    /// `Refused` or `Malformed`; `Unavailable` while the key set has not been loaded.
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
                acts_for,
            } => {
                let identity = verifier.verify(token.expose_secret(), now)?;
                check_acts_for(acts_for.as_deref(), identity.principal.name())?;
                Ok(identity)
            }
        }
    }
}
