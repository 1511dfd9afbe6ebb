//! The state machine for the login of one connection.
//!
//! ```text
//! Waiting ──login──> LoggedIn ──expiry──> (only a new login is served)
//!    │                  │  ^──login again, as the same principal──┘
//!    └──> Ended <───────┘  refused, too late, or revoked
//! ```

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use corelog_auth::{
    AuthenticatedUser, CredentialCheck, Error, ErrorKind, NONCE_BYTES, SaslMechanism, ServerLogin,
    ServerStep,
};
use corelog_base::{Monotonic, Principal};
use corelog_cluster::MetadataImage;
use corelog_rt::{Credit, Notify, Runtime};
use corelog_tls::authority::{CertificateHolder, CertifiedMember};

use super::listener::{AddressLoginLimits, ListenerLogins, LoginEvent, Revalidate};
use super::users::ImageUsers;
use crate::connection::{ClientSession, LOGIN_FRAME_BYTES_MAX};

/// The shortest time between two re-authentications of a connection, as in Kafka.
const REAUTH_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// The mechanism name that is reported if the client has not chosen one.
const NO_MECHANISM: &str = "none";
/// The mechanism name that is reported for a login with a node's certificate.
const CERTIFICATE_MECHANISM: &str = "certificate";
/// The longest session lifetime that is reported to a client, about 35 years. A token may claim any
/// expiry, but Java's client converts the lifetime to nanoseconds in 63 bits.
const LIFETIME_MS_MAX: u128 = 1 << 40;

/// The authentication state of one connection: runs its SASL exchanges, and tracks expiry and
/// revocation.
pub(crate) struct ConnectionLogin {
    /// The state shared with the other logins of the listener.
    logins: Rc<ListenerLogins>,
    session: ClientSession,
    address_limits: Rc<AddressLoginLimits>,
    /// Whether the connection is closed as soon as its session expires, because it may have
    /// streams. Otherwise its next request closes it.
    ends_at_expiry: bool,
    status: RefCell<LoginStatus>,
    /// The SASL exchange in progress, which may be a re-authentication.
    exchange: RefCell<Option<(SaslMechanism, ServerLogin)>>,
    /// Whether any login has succeeded on this connection, even if it is no longer valid.
    has_logged_in: Cell<bool>,
    /// Whether the client's certificate was already checked for being a node's.
    has_checked_certificate: Cell<bool>,
    /// Notified when the connection must be closed.
    expelled: Notify,
}

/// The stage that a connection's login has reached.
enum LoginStatus {
    /// The client has not logged in yet.
    Waiting {
        /// The time by which the login must be complete.
        deadline: Monotonic,
        /// Counts the connection among the unauthenticated ones of its address.
        _permit: Credit,
    },
    /// The client has logged in with SASL. The session may have expired since.
    LoggedIn(AuthenticatedSession),
    /// The client has authenticated with the key of a node of this cluster.
    Node(CertifiedMember),
    /// No more requests are served, and the next sweep closes the connection. The delay lets a user
    /// who has changed their own password still get the response.
    Revoked,
    /// The login has failed, and the connection is closing.
    Ended,
}

/// The result of a successful SASL login, and how long it is valid.
#[derive(Clone)]
pub(super) struct AuthenticatedSession {
    mechanism: SaslMechanism,
    identity: AuthenticatedUser,
    /// The time at which the session expires, or `None` without a limit.
    expires_at: Option<Monotonic>,
    /// The time at which the last re-authentication began, if any.
    last_reauth_at: Option<Monotonic>,
    /// The revision of the users at which the identity was last checked for revocation.
    users_revision: u64,
}

/// A valid login, with which a connection continues on another core.
#[derive(Clone)]
pub(super) enum LoginSnapshot {
    Sasl(AuthenticatedSession),
    Node(CertifiedMember),
}

/// The server's response to one SASL token.
pub(crate) struct SaslStep {
    /// The challenge or final message for the client. May be empty.
    pub(crate) token: Vec<u8>,
    /// The session's lifetime once the client is logged in. It is 0 for no limit, and during the
    /// exchange.
    pub(crate) lifetime_ms: u64,
}

/// The reason why a login request was refused. Unless noted otherwise, the connection closes after
/// the response.
pub(crate) enum LoginError {
    /// The client is logged in, and no login is expected now. The connection stays open.
    AlreadyLoggedIn,
    /// The mechanism is not enabled on the listener, or differs from that of the first login.
    UnsupportedMechanism,
    /// The request is not the one that the exchange needs next.
    UnexpectedRequest,
    /// Authentication has failed, with this message for the client.
    InvalidCredentials(String),
    /// The credentials can't be checked now. No error is sent, because clients treat every
    /// authentication error as final.
    Unavailable,
}

impl ConnectionLogin {
    /// Creates the login state of a connection, and registers it for the sweep. A connection from
    /// another core continues its login from `snapshot`.
    pub(super) fn new(
        logins: &Rc<ListenerLogins>,
        session: ClientSession,
        ends_at_expiry: bool,
        snapshot: Option<LoginSnapshot>,
    ) -> Rc<Self> {
        let login = Rc::new(Self {
            logins: Rc::clone(logins),
            address_limits: logins.limits_for(session.peer().ip()),
            session,
            ends_at_expiry,
            status: RefCell::new(LoginStatus::Ended),
            exchange: RefCell::new(None),
            has_logged_in: Cell::new(snapshot.is_some()),
            has_checked_certificate: Cell::new(snapshot.is_some()),
            expelled: Notify::new(),
        });

        let status = match snapshot {
            Some(LoginSnapshot::Sasl(sasl_session)) => LoginStatus::LoggedIn(sasl_session),
            Some(LoginSnapshot::Node(member)) => LoginStatus::Node(member),
            None => login.initial_status(),
        };
        login.status.replace(status);
        logins.register(Rc::<Self>::downgrade(&login));
        login
    }

    /// Returns the status of a new connection. Expels the client if its address has too many
    /// unauthenticated connections.
    fn initial_status(&self) -> LoginStatus {
        let Some(permit) = self.address_limits.unauthenticated.try_take(1) else {
            let reason = "too many connections of this address have not logged in";
            self.record(NO_MECHANISM, None, Some(reason));
            self.expelled.notify();
            return LoginStatus::Ended;
        };

        LoginStatus::Waiting {
            deadline: self.rt().now() + self.logins.login_timeout,
            _permit: permit,
        }
    }

    /// Returns the login for another core, with its expiry. Returns `None` if the login has ended,
    /// or if an exchange is in progress.
    pub(super) fn snapshot(&self) -> Option<LoginSnapshot> {
        if self.mechanism_in_progress().is_some() {
            return None;
        }

        match &*self.status.borrow() {
            LoginStatus::LoggedIn(sasl_session) => Some(LoginSnapshot::Sasl(sasl_session.clone())),
            LoginStatus::Node(member) => Some(LoginSnapshot::Node(*member)),
            LoginStatus::Waiting { .. } | LoginStatus::Revoked | LoginStatus::Ended => None,
        }
    }

    /// Returns the names of the SASL mechanisms that the listener accepts.
    pub(crate) fn mechanisms(&self) -> impl Iterator<Item = &'static str> {
        self.logins.sasl.mechanisms.iter().map(|mechanism| mechanism.name())
    }

    /// Returns whether any login has succeeded on this connection. This stays true after an expiry
    /// or a revocation.
    pub(crate) fn has_logged_in(&self) -> bool {
        self.has_logged_in.get()
    }

    /// Returns the mechanism of the SASL exchange in progress, if there is one.
    pub(crate) fn mechanism_in_progress(&self) -> Option<SaslMechanism> {
        self.exchange.borrow().as_ref().map(|(mechanism, _)| *mechanism)
    }

    /// Returns whether the client is logged in and its session has not ended, so that its requests
    /// may be handled.
    pub(crate) fn is_valid(&self) -> bool {
        match &*self.status.borrow() {
            LoginStatus::LoggedIn(sasl_session) => {
                sasl_session.expires_at.is_none_or(|expiry| self.rt().now() < expiry)
            }
            LoginStatus::Node(_) => true,
            LoginStatus::Waiting { .. } | LoginStatus::Revoked | LoginStatus::Ended => false,
        }
    }

    /// Waits until the connection must be closed because of its login.
    pub(super) fn expelled(&self) -> impl Future<Output = ()> + 'static {
        self.expelled.notified()
    }

    /// Logs the client in if it has presented the certificate of one of the cluster's nodes. Only
    /// the first call checks.
    pub(super) async fn try_node_certificate(&self) {
        let chain = self.session.certificates();
        let Some(authority) = &self.logins.sasl.cluster_authority else {
            return;
        };
        if chain.is_empty() || self.has_checked_certificate.get() {
            return;
        }
        self.has_checked_certificate.set(true);

        let authority = authority.clone();
        let chain = chain.to_vec();
        let _permit = self.address_limits.verifications.take(1).await;
        let holder = self.rt().crypto(move || authority.verified_holder(&chain)).await;
        let Ok(CertificateHolder::Member(member)) = holder else {
            return;
        };

        // The login may have timed out while the certificate was verified.
        let is_waiting = matches!(*self.status.borrow(), LoginStatus::Waiting { .. });
        if is_waiting && self.logins.broker.image(|image| is_member(image, member)) {
            let principal = Principal::user(&format!("node-{}", member.node));
            self.record(CERTIFICATE_MECHANISM, Some(&principal), None);
            self.session.set_node_principal(principal);
            self.status.replace(LoginStatus::Node(member));
            self.has_logged_in.set(true);
        }
    }

    /// Begins a SASL exchange with the named mechanism, for a first login or a re-authentication.
    pub(crate) async fn begin_exchange(&self, name: &str) -> Result<(), LoginError> {
        if self.mechanism_in_progress().is_some() {
            return Err(self.fail_unexpected_request().await);
        }

        let now = self.rt().now();
        let first_mechanism = match &mut *self.status.borrow_mut() {
            LoginStatus::Waiting { .. } => None,
            LoginStatus::LoggedIn(sasl_session) if sasl_session.may_reauthenticate(now) => {
                sasl_session.last_reauth_at = Some(now);
                Some(sasl_session.mechanism)
            }
            LoginStatus::LoggedIn(_) | LoginStatus::Node(_) => {
                return Err(LoginError::AlreadyLoggedIn);
            }
            LoginStatus::Revoked | LoginStatus::Ended => return Err(LoginError::Unavailable),
        };

        let enabled = &self.logins.sasl.mechanisms;
        let Some(mechanism) = enabled.iter().copied().find(|candidate| candidate.name() == name)
        else {
            self.fail("the mechanism is not enabled").await;
            return Err(LoginError::UnsupportedMechanism);
        };
        if first_mechanism.is_some_and(|first_mechanism| first_mechanism != mechanism) {
            self.fail("the mechanism differs from that of the first login").await;
            return Err(LoginError::UnsupportedMechanism);
        }

        let mut nonce = [0; NONCE_BYTES];
        self.rt().secret_random(&mut nonce);
        self.exchange.replace(Some((mechanism, ServerLogin::new(mechanism, nonce))));
        Ok(())
    }

    /// Processes the client's next SASL token, and returns the server's response. Logs the client
    /// in if the token completes the exchange.
    pub(crate) async fn handle_token(&self, token: &[u8]) -> Result<SaslStep, LoginError> {
        let Some(mechanism) = self.mechanism_in_progress() else {
            return Err(LoginError::AlreadyLoggedIn);
        };

        let outcome = match self.advance_exchange(token) {
            Ok(ServerStep::Challenge(challenge)) => {
                return Ok(SaslStep { token: challenge, lifetime_ms: 0 });
            }
            Ok(ServerStep::Check(check)) => {
                self.verify(check).await.map(|identity| (identity, Vec::new()))
            }
            Ok(ServerStep::Done(identity, reply)) => Ok((identity, reply)),
            Err(error) => Err(error),
        };

        let accepted = outcome.and_then(|(identity, reply)| {
            let lifetime_ms = self.complete_login(mechanism, identity)?;
            Ok(SaslStep { token: reply, lifetime_ms })
        });
        let error = match accepted {
            Ok(step) => return Ok(step),
            Err(error) => error,
        };

        self.fail(&error.to_string()).await;
        Err(match error.kind {
            ErrorKind::Unavailable => LoginError::Unavailable,
            _ => LoginError::InvalidCredentials(format!("Authentication failed: {error}")),
        })
    }

    /// Fails the login, because the client has sent a request that the exchange doesn't expect.
    pub(crate) async fn fail_unexpected_request(&self) -> LoginError {
        self.fail("an unexpected request during the login").await;
        LoginError::UnexpectedRequest
    }

    /// Closes the connection, because it has sent a request before its login or after its session
    /// expired.
    pub(crate) fn reject_unauthenticated(&self) {
        self.expel(if self.has_logged_in() {
            "the session has expired"
        } else {
            "a request before the login: the client is not set up for SASL"
        });
    }

    fn rt(&self) -> &Runtime {
        self.logins.broker.runtime()
    }

    /// Passes a token to the mechanism's state machine, unless the token is too large.
    fn advance_exchange(&self, token: &[u8]) -> Result<ServerStep, Error> {
        let mut attempt = self.exchange.borrow_mut();
        let exchange = match &mut *attempt {
            Some((_, exchange)) if token.len() <= LOGIN_FRAME_BYTES_MAX => exchange,
            _ => {
                let message = "the SASL message is too large";
                return Err(Error::new(ErrorKind::Malformed, message));
            }
        };

        let ListenerLogins { broker, sasl, .. } = &*self.logins;
        broker.image(|image| exchange.step(token, &ImageUsers(image), &sasl.verifiers))
    }

    /// Verifies a password or a token on a crypto thread, one at a time per address.
    async fn verify(&self, check: CredentialCheck) -> Result<AuthenticatedUser, Error> {
        let _permit = self.address_limits.verifications.take(1).await;
        let now = self.rt().wall();
        let checked = self.rt().crypto(move || check.run(now)).await;
        checked.map_err(|_| Error::new(ErrorKind::Unavailable, "too many logins at a time"))?
    }

    /// Starts or renews the session of a verified identity. Returns its lifetime in milliseconds,
    /// or 0 for no limit.
    fn complete_login(
        &self,
        mechanism: SaslMechanism,
        identity: AuthenticatedUser,
    ) -> Result<u64, Error> {
        let refuse = |reason| Err(Error::new(ErrorKind::Refused, reason));
        let last_reauth_at = match &*self.status.borrow() {
            LoginStatus::Waiting { .. } => None,
            LoginStatus::LoggedIn(sasl_session)
                if sasl_session.identity.principal == identity.principal =>
            {
                sasl_session.last_reauth_at
            }
            LoginStatus::LoggedIn(_) => {
                return refuse("the user differs from that of the first login");
            }
            // The login has ended while the password was verified.
            LoginStatus::Node(_) | LoginStatus::Revoked | LoginStatus::Ended => {
                return Err(Error::new(ErrorKind::Unavailable, "the connection is closing"));
            }
        };

        let broker = &self.logins.broker;
        // SCRAM reads the credential at its first step, and it may have changed since.
        if broker.image(|image| identity.is_revoked(&ImageUsers(image))) {
            return refuse("invalid username or password");
        }

        let token_lifetime = identity.expires.map(|expiry| {
            let remaining_ms = expiry.0.saturating_sub(self.rt().wall().0);
            // At least 1 ms, because 0 would mean no limit.
            Duration::from_millis(remaining_ms.max(1).unsigned_abs())
        });
        let lifetime = token_lifetime.into_iter().chain(self.logins.sasl.session_max).min();

        self.record(mechanism.name(), Some(&identity.principal), None);
        self.session.set_principal(identity.principal.clone());
        let stored = broker.image(|image| ImageUsers(image).stored_login(&identity));
        self.session.credential().set_login(stored);

        self.exchange.replace(None);
        self.has_logged_in.set(true);
        self.status.replace(LoginStatus::LoggedIn(AuthenticatedSession {
            mechanism,
            identity,
            expires_at: lifetime.map(|lifetime| self.rt().now() + lifetime),
            last_reauth_at,
            users_revision: broker.image(|image| image.users().revision()),
        }));

        Ok(lifetime.map_or(0, |lifetime| lifetime.as_millis().min(LIFETIME_MS_MAX) as u64))
    }

    /// Ends the login, waits for the failure delay, and then signals the connection to close. The
    /// caller must reply without another await, because the connection sends only finished
    /// responses before it closes.
    async fn fail(&self, reason: &str) {
        // Keep the old status during the delay, so that the connection still counts for its
        // address.
        let previous = self.end(reason);
        self.rt().sleep(self.logins.sasl.failure_delay).await;
        drop(previous);
        self.expelled.notify();
    }

    /// Ends the login, and signals the connection to close without a delay.
    fn expel(&self, reason: &str) {
        self.end(reason);
        self.expelled.notify();
    }

    /// Ends the login so that no more requests are served, and audits the reason. Returns the
    /// previous status.
    fn end(&self, reason: &str) -> LoginStatus {
        let previous = self.status.replace(LoginStatus::Ended);
        let attempt = self.exchange.take();

        let (mechanism, principal) = match (&previous, &attempt) {
            (LoginStatus::Revoked | LoginStatus::Ended, _) => return previous,
            (LoginStatus::LoggedIn(sasl_session), _) => {
                (sasl_session.mechanism.name(), Some(sasl_session.identity.principal.clone()))
            }
            (LoginStatus::Node(_), _) => (CERTIFICATE_MECHANISM, Some(self.session.principal())),
            (_, Some((mechanism, exchange))) => {
                (mechanism.name(), exchange.claimed_principal().cloned())
            }
            (_, None) => (NO_MECHANISM, None),
        };

        self.record(mechanism, principal.as_ref(), Some(reason));
        previous
    }

    /// Audits a login of this connection, which has failed if there is a `refusal`.
    fn record(
        &self,
        mechanism: &'static str,
        principal: Option<&Principal>,
        refusal: Option<&str>,
    ) {
        let peer = self.session.peer();
        self.logins.record(LoginEvent { peer, mechanism, principal, refusal });
    }
}

impl Revalidate for ConnectionLogin {
    fn revalidate(&self, now: Monotonic) {
        let broker = &self.logins.broker;
        let reason = match &mut *self.status.borrow_mut() {
            LoginStatus::Waiting { deadline, .. } if *deadline <= now => "the login timed out",
            LoginStatus::LoggedIn(sasl_session)
                if self.ends_at_expiry
                    && sasl_session.expires_at.is_some_and(|expiry| expiry <= now) =>
            {
                "the session has expired"
            }
            LoginStatus::LoggedIn(sasl_session)
                if self.logins.sasl.verifiers.has_removed_key_of(&sasl_session.identity) =>
            {
                "the token's key has left the key set"
            }
            // A client that has just changed its own password is spared for one sweep, because
            // tools send one request per mechanism.
            LoginStatus::LoggedIn(_) if self.session.credential().take_own_change() => return,
            LoginStatus::LoggedIn(sasl_session) => {
                if !broker.image(|image| sasl_session.is_revoked(image)) {
                    return;
                }
                "the user was deleted, or has a new password"
            }
            LoginStatus::Node(member) if !broker.image(|image| is_member(image, *member)) => {
                "the certificate's node has left the cluster"
            }
            LoginStatus::Revoked => return self.expelled.notify(),
            LoginStatus::Waiting { .. } | LoginStatus::Node(_) | LoginStatus::Ended => return,
        };

        self.end(reason);
        self.status.replace(LoginStatus::Revoked);
    }
}

impl AuthenticatedSession {
    /// Returns whether the client may log in again now: the session must have an expiry, and the
    /// last re-authentication must not be too recent.
    fn may_reauthenticate(&self, now: Monotonic) -> bool {
        self.expires_at.is_some()
            && self.last_reauth_at.is_none_or(|last| now.since(last) >= REAUTH_INTERVAL_MIN)
    }

    /// Returns whether the user was deleted or has a new password. Checks only if the users have
    /// changed since the last call.
    fn is_revoked(&mut self, image: &MetadataImage) -> bool {
        let revision = image.users().revision();
        if revision == self.users_revision {
            return false;
        }

        self.users_revision = revision;
        self.identity.is_revoked(&ImageUsers(image))
    }
}

/// Returns whether a certificate's node is still in the cluster, with the same incarnation. The
/// certificate of a removed or replaced node stays valid until it expires.
fn is_member(image: &MetadataImage, member: CertifiedMember) -> bool {
    image.node(member.node).is_some_and(|node| node.incarnation == member.incarnation)
}
