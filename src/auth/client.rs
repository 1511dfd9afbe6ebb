//! A client's side of a login.

use corelog_base::fill_with_entropy;
use secrecy::{SecretSlice, SecretString};

use crate::credential::Hash;
use crate::error::Error;
use crate::mechanism::Mechanism;
use crate::scram::{self, Introduced, NONCE_BYTES, Proven};
use crate::{bearer, plain};

/// What a client logs in with.
#[derive(Clone, Debug)]
pub enum Credentials {
    Plain {
        user: String,
        password: SecretString,
    },
    Scram {
        hash: Hash,
        user: String,
        password: SecretString,
    },
    Bearer {
        token: SecretString,
        /// Pairs beside the token (KIP-342).
        extensions: Vec<(String, String)>,
    },
}

/// One login. The caller sends each token, and gives the server's answer to [`ClientLogin::step`].
pub struct ClientLogin(State);

#[must_use]
#[derive(Debug)]
pub enum ClientStep {
    Send(SecretSlice<u8>),
    Done,
}

enum State {
    /// The only message has been sent. An empty answer accepts it.
    Sent,
    Introduced(Introduced),
    Proven(Proven),
    Over,
}

impl Credentials {
    pub fn mechanism(&self) -> Mechanism {
        match self {
            Credentials::Plain { .. } => Mechanism::Plain,
            Credentials::Scram { hash, .. } => Mechanism::Scram(*hash),
            Credentials::Bearer { .. } => Mechanism::OAuthBearer,
        }
    }
}

impl ClientLogin {
    /// The login, and its first token.
    pub fn start(credentials: &Credentials) -> (Self, SecretSlice<u8>) {
        let mut nonce = [0; NONCE_BYTES];
        fill_with_entropy(&mut nonce);
        Self::start_with_nonce(credentials, nonce)
    }

    /// For a simulation, which repeats its random bytes.
    pub fn start_with_nonce(
        credentials: &Credentials,
        nonce: [u8; NONCE_BYTES],
    ) -> (Self, SecretSlice<u8>) {
        match credentials {
            Credentials::Plain { user, password } => {
                (Self(State::Sent), plain::message(user, password))
            }
            Credentials::Bearer { token, extensions } => {
                (Self(State::Sent), bearer::message(token, extensions))
            }
            Credentials::Scram {
                hash,
                user,
                password,
            } => {
                let (state, first) =
                    Introduced::new(*hash, user, password.clone(), scram::nonce(nonce));
                (Self(State::Introduced(state)), first.into_bytes().into())
            }
        }
    }

    /// Takes the server's answer to the last token. SCRAM's first step computes for some milliseconds.
    ///
    /// # Errors
    /// The server has refused, or has not proved that it knows the user. The login is over then.
    pub fn step(&mut self, from_server: &[u8]) -> Result<ClientStep, Error> {
        let answer = String::from_utf8_lossy(from_server);
        match std::mem::replace(&mut self.0, State::Over) {
            State::Sent if answer.is_empty() => Ok(ClientStep::Done),
            State::Sent => {
                let shown = answer.chars().filter(|c| !c.is_control()).take(200);
                let shown: String = shown.collect();
                Err(Error::refused(format!(
                    "the server refused the credentials: {shown}"
                )))
            }
            State::Introduced(introduced) => {
                let (proven, last) = introduced.prove(&answer)?;
                self.0 = State::Proven(proven);
                Ok(ClientStep::Send(last.into_bytes().into()))
            }
            State::Proven(proven) => proven.verify(&answer).map(|()| ClientStep::Done),
            State::Over => Err(Error::malformed("the login is over")),
        }
    }
}
