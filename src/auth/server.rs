//! The server's side of a SASL login.

use std::sync::Arc;

use corelog_base::{Principal, TimestampMs};
use secrecy::{ExposeSecret, SecretString};

use crate::credential::ScramHash;
use crate::error::Error;
use crate::jwt::TokenVerifier;
use crate::mechanism::SaslMechanism;
use crate::scram::{self, ClientFirstMessage, NONCE_BYTES, ServerAwaitingProof};
use crate::users::{
    AuthenticatedUser, ConfiguredPasswords, UserAccount, UserStore, check_authorization_id,
    check_username, check_users_known,
};
use crate::{bearer, plain};

/// The configured passwords and the token verifier that a listener uses in addition to the stored
/// users.
#[derive(Clone, Default, Debug)]
pub struct CredentialVerifiers {
    pub passwords: ConfiguredPasswords,
    /// The verifier of bearer tokens. If `None`, every token is refused.
    pub tokens: Option<Arc<TokenVerifier>>,
}

/// The server's state machine for one SASL login. The caller passes each message of the client to
/// [`ServerLogin::step`].
pub struct ServerLogin {
    state: ServerLoginState,
    /// The unverified user from the client's first PLAIN or SCRAM message.
    claimed_principal: Option<Principal>,
}

/// The server's next action in a SASL login.
#[must_use]
pub enum ServerStep {
    /// Send this challenge, and wait for the client's next message.
    Challenge(Vec<u8>),
    /// Run this check, which decides the login. If it passes, send an empty message.
    Check(CredentialCheck),
    /// The client is authenticated. Send this final message.
    Done(AuthenticatedUser, Vec<u8>),
}

/// A pending verification of a password or a token. It takes milliseconds, so it must not run on a
/// core's thread.
pub struct CredentialCheck(CheckInput);

/// The secret that a [`CredentialCheck`] verifies, and the data to verify it against.
enum CheckInput {
    Password {
        account: UserAccount,
        password: SecretString,
        /// Whether the password has already matched a user of the node's configuration.
        is_configured: bool,
    },
    Token {
        verifier: Arc<TokenVerifier>,
        token: SecretString,
        /// The user that the client named beside the token. It must be the token's user.
        authorization_id: Option<String>,
    },
}

/// The message that the server expects next in a SASL login.
enum ServerLoginState {
    AwaitingPlain,
    AwaitingBearer,
    /// Expects SCRAM's client-first message. The string is the server's nonce.
    AwaitingClientFirst(ScramHash, String),
    /// Expects SCRAM's client-final message.
    AwaitingProof(Box<ServerAwaitingProof>),
    /// Expects no further message.
    Finished,
}

impl CredentialVerifiers {
    /// Returns whether `identity` has logged in with a token whose key has left the key set.
    pub fn has_removed_key_of(&self, identity: &AuthenticatedUser) -> bool {
        let checked = self.tokens.as_ref().zip(identity.token_signer.as_ref());
        checked.is_some_and(|(tokens, signer)| !tokens.has_key(signer))
    }
}

impl ServerLogin {
    /// Starts a login with `mechanism`. The nonce must be unpredictable.
    pub fn new(mechanism: SaslMechanism, nonce: [u8; NONCE_BYTES]) -> Self {
        let state = match mechanism {
            SaslMechanism::Plain => ServerLoginState::AwaitingPlain,
            SaslMechanism::OAuthBearer => ServerLoginState::AwaitingBearer,
            SaslMechanism::Scram(hash) => {
                ServerLoginState::AwaitingClientFirst(hash, scram::encode_nonce(nonce))
            }
        };
        Self { state, claimed_principal: None }
    }

    /// Returns the user that the client claims to be, for the audit log. The claim is not verified.
    pub fn claimed_principal(&self) -> Option<&Principal> {
        self.claimed_principal.as_ref()
    }

    /// Processes a message of the client, and returns the next action. This takes only
    /// microseconds.
    ///
    /// # Errors
    /// If the login has failed. It can't continue after an error.
    pub fn step(
        &mut self,
        message_bytes: &[u8],
        users: &dyn UserStore,
        verifiers: &CredentialVerifiers,
    ) -> Result<ServerStep, Error> {
        // The state stays `Finished` unless an arm sets the next one, so an error ends the login.
        let state = std::mem::replace(&mut self.state, ServerLoginState::Finished);
        let message = str::from_utf8(message_bytes);
        let message = message.map_err(|_| Error::malformed("a SASL message is not UTF-8"))?;

        match state {
            ServerLoginState::AwaitingPlain => {
                let (user, password) = plain::parse_message(message)?;
                self.claimed_principal = Some(Principal::user(user));
                CredentialCheck::for_password(user, password, users, verifiers)
                    .map(ServerStep::Check)
            }
            ServerLoginState::AwaitingBearer => {
                let (authorization_id, token) = bearer::parse_message(message)?;
                CredentialCheck::for_token_with_authorization_id(authorization_id, token, verifiers)
                    .map(ServerStep::Check)
            }
            ServerLoginState::AwaitingClientFirst(hash, nonce) => {
                let client_first = ClientFirstMessage::parse(message)?;
                self.claimed_principal = Some(Principal::user(&client_first.user));
                check_users_known(users)?;

                let account = UserAccount::find(users, &client_first.user, hash);
                let (scram_state, challenge) = client_first.challenge(account, &nonce);
                self.state = ServerLoginState::AwaitingProof(Box::new(scram_state));
                Ok(ServerStep::Challenge(challenge.into_bytes()))
            }
            ServerLoginState::AwaitingProof(scram_state) => {
                let (identity, server_final) = scram_state.verify(message)?;
                Ok(ServerStep::Done(identity, server_final.into_bytes()))
            }
            ServerLoginState::Finished => Err(Error::malformed("the login has already ended")),
        }
    }
}

impl CredentialCheck {
    /// Prepares the check of a cleartext password against the configured and the stored users.
    ///
    /// # Errors
    /// `Malformed` if the username is invalid or the password is empty. `Unavailable` while the
    /// stored users are not known.
    pub fn for_password(
        user: &str,
        password: SecretString,
        users: &dyn UserStore,
        verifiers: &CredentialVerifiers,
    ) -> Result<Self, Error> {
        check_username(user)?;
        // A configuration template with an unset variable leaves `user_NAME=""`, which must not
        // allow a login.
        if password.expose_secret().is_empty() {
            return Err(Error::malformed("the password is empty"));
        }

        let is_configured = verifiers.passwords.matches(user, &password);
        if !is_configured {
            check_users_known(users)?;
        }

        Ok(Self(CheckInput::Password {
            account: UserAccount::find_newest(users, user),
            is_configured,
            password,
        }))
    }

    /// Prepares the check of a bearer token.
    ///
    /// # Errors
    /// If the listener has no token verifier.
    pub fn for_token(token: SecretString, verifiers: &CredentialVerifiers) -> Result<Self, Error> {
        Self::for_token_with_authorization_id(None, token, verifiers)
    }

    /// Prepares the check of a bearer token whose user must match `authorization_id`, if there is
    /// one.
    fn for_token_with_authorization_id(
        authorization_id: Option<String>,
        token: SecretString,
        verifiers: &CredentialVerifiers,
    ) -> Result<Self, Error> {
        let verifier = verifiers.tokens.clone();
        let verifier = verifier.ok_or_else(|| Error::refused("this listener accepts no tokens"))?;
        Ok(Self(CheckInput::Token { verifier, token, authorization_id }))
    }

    /// Verifies the password or the token, and returns the authenticated user.
    ///
    /// # Errors
    /// `Refused` or `Malformed` if the credentials are invalid. `Unavailable` until the key set is
    /// loaded.
    pub fn run(self, now: TimestampMs) -> Result<AuthenticatedUser, Error> {
        match self.0 {
            CheckInput::Password { account, is_configured: true, .. } => {
                Ok(AuthenticatedUser::without_stored_credential(&account.name, None))
            }
            CheckInput::Password { account, password, .. } => {
                let is_proven = account.credential.matches_password(account.hash, &password);
                Ok(AuthenticatedUser { is_cleartext: true, ..account.authenticate(is_proven)? })
            }
            CheckInput::Token { verifier, token, authorization_id } => {
                let identity = verifier.verify(token.expose_secret(), now)?;
                check_authorization_id(authorization_id.as_deref(), identity.principal.name())?;
                Ok(identity)
            }
        }
    }
}
