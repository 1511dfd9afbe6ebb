//! The login of one connection.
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
    Check, Error, ErrorKind, Identity, Mechanism, NONCE_BYTES, ServerLogin, ServerStep,
};
use corelog_base::{Monotonic, Principal};
use corelog_cluster::Image;
use corelog_rt::{Credit, Notify, Runtime};
use corelog_tls::authority::{Holder, Membership};

use super::listener::{Address, Event, Logins, Reviewed};
use super::users::ImageUsers;
use crate::connection::{LOGIN_FRAME_BYTES_MAX, Session};

/// As in Kafka, a connection may log in again only this often.
const RENEW_EVERY: Duration = Duration::from_secs(1);
/// In the place of a mechanism.
const NONE: &str = "none";
const CERTIFICATE: &str = "certificate";

pub(crate) struct Login {
    logins: Rc<Logins>,
    session: Session,
    address: Rc<Address>,
    /// The connection ends with its session, because it may have streams. Otherwise its next request ends it.
    ends_at_expiry: bool,
    status: RefCell<Status>,
    /// The exchange that runs. It may be a second one.
    attempt: RefCell<Option<(Mechanism, ServerLogin)>>,
    has_logged_in: Cell<bool>,
    /// At the client's certificate.
    has_looked: Cell<bool>,
    expelled: Notify,
}

enum Status {
    Waiting {
        due: Monotonic,
        _place: Credit,
    },
    LoggedIn(Proof),
    /// The client has the key of a node of this cluster.
    Node(Membership),
    /// Nothing is served any more, and the next sweep closes the connection. So a user who has changed their own
    /// password still gets the answer.
    Revoked,
    Ended,
}

struct Proof {
    mechanism: Mechanism,
    identity: Identity,
    expires: Option<Monotonic>,
    renewed: Option<Monotonic>,
    /// Of the users, when the identity was last found among them.
    revision: u64,
}

/// The answer to a token.
pub(crate) struct Step {
    pub(crate) token: Vec<u8>,
    /// Once the client is logged in: how long the session lasts. 0 for no limit, and before that.
    pub(crate) lifetime_ms: u64,
}

/// Unless it says otherwise, the connection closes behind the answer.
pub(crate) enum Refusal {
    /// The client is logged in and needs no login now. The connection goes on.
    Needless,
    /// Not one of the listener's mechanisms.
    Mechanism,
    /// Not the request that the exchange needs next.
    OutOfTurn,
    Credentials(String),
    /// Nothing is known about the credentials. No error is sent, because clients take each for final.
    Unavailable,
}

impl Login {
    pub(super) fn new(logins: &Rc<Logins>, session: Session, ends_at_expiry: bool) -> Rc<Self> {
        let login = Rc::new(Self {
            logins: Rc::clone(logins),
            address: logins.address(session.peer().ip()),
            session,
            ends_at_expiry,
            status: RefCell::new(Status::Ended),
            attempt: RefCell::new(None),
            has_logged_in: Cell::new(false),
            has_looked: Cell::new(false),
            expelled: Notify::new(),
        });
        if let Some(place) = login.address.waiting.try_take(1) {
            let due = login.rt().now() + logins.login_wait;
            login.status.replace(Status::Waiting { due, _place: place });
        } else {
            login.record(
                NONE,
                None,
                Some("too many connections of this address have not logged in"),
            );
            login.expelled.notify();
        }
        logins.watch(Rc::<Self>::downgrade(&login));
        login
    }

    pub(crate) fn mechanisms(&self) -> impl Iterator<Item = &'static str> {
        self.logins
            .sasl
            .mechanisms
            .iter()
            .map(|mechanism| mechanism.name())
    }

    /// Once true, it stays so.
    pub(crate) fn has_logged_in(&self) -> bool {
        self.has_logged_in.get()
    }

    /// The mechanism of the exchange that has begun and not ended.
    pub(crate) fn running(&self) -> Option<Mechanism> {
        self.attempt
            .borrow()
            .as_ref()
            .map(|(mechanism, _)| *mechanism)
    }

    /// Whether a handler may see a request now.
    pub(crate) fn is_valid(&self) -> bool {
        match &*self.status.borrow() {
            Status::LoggedIn(proof) => proof.expires.is_none_or(|at| self.rt().now() < at),
            Status::Node(_) => true,
            Status::Waiting { .. } | Status::Revoked | Status::Ended => false,
        }
    }

    pub(super) fn expelled(&self) -> impl Future<Output = ()> + 'static {
        self.expelled.notified()
    }

    /// Logs the client in if it has shown the certificate of one of the cluster's nodes. Only the first call looks.
    pub(super) async fn look_at_certificate(&self) {
        let chain = self.session.certificates();
        let anchor = self
            .logins
            .sasl
            .anchor
            .as_ref()
            .filter(|_| !chain.is_empty());
        let Some(anchor) = anchor.filter(|_| !self.has_looked.replace(true)) else {
            return;
        };
        let anchor = anchor.clone();
        let chain = chain.to_vec();
        let _turn = self.address.checks.take(1).await;
        let Ok(Holder::Member(member)) = self.rt().crypto(move || anchor.holder(&chain)).await
        else {
            return;
        };
        let is_waiting = matches!(*self.status.borrow(), Status::Waiting { .. });
        if is_waiting && self.logins.broker.image(|image| is_member(image, member)) {
            let principal = Principal::user(&format!("node-{}", member.node));
            self.record(CERTIFICATE, Some(&principal), None);
            self.session.authenticated_as_node(principal);
            self.status.replace(Status::Node(member));
            self.has_logged_in.set(true);
        }
    }

    /// Begins an exchange.
    pub(crate) async fn begin(&self, name: &str) -> Result<(), Refusal> {
        if self.running().is_some() {
            return Err(self.out_of_turn().await);
        }
        let now = self.rt().now();
        let earlier = match &mut *self.status.borrow_mut() {
            Status::Waiting { .. } => None,
            Status::LoggedIn(proof) if proof.may_renew(now) => {
                proof.renewed = Some(now);
                Some(proof.mechanism)
            }
            Status::LoggedIn(_) | Status::Node(_) => return Err(Refusal::Needless),
            Status::Revoked | Status::Ended => return Err(Refusal::Unavailable),
        };
        let enabled = &self.logins.sasl.mechanisms;
        let Some(mechanism) = enabled.iter().copied().find(|known| known.name() == name) else {
            self.fail("the mechanism is not enabled").await;
            return Err(Refusal::Mechanism);
        };
        if earlier.is_some_and(|earlier| earlier != mechanism) {
            self.fail("the mechanism differs from that of the first login")
                .await;
            return Err(Refusal::Mechanism);
        }
        let mut nonce = [0; NONCE_BYTES];
        self.rt().secret_random(&mut nonce);
        self.attempt
            .replace(Some((mechanism, ServerLogin::new(mechanism, nonce))));
        Ok(())
    }

    /// Takes the client's next token.
    pub(crate) async fn step(&self, token: &[u8]) -> Result<Step, Refusal> {
        let Some(mechanism) = self.running() else {
            return Err(Refusal::Needless);
        };
        let outcome = match self.advance(token) {
            Ok(ServerStep::Challenge(token)) => {
                return Ok(Step {
                    token,
                    lifetime_ms: 0,
                });
            }
            Ok(ServerStep::Check(check)) => self
                .check(check)
                .await
                .map(|identity| (identity, Vec::new())),
            Ok(ServerStep::Done(identity, token)) => Ok((identity, token)),
            Err(error) => Err(error),
        };
        let accepted = outcome.and_then(|(identity, token)| {
            let lifetime_ms = self.accept(mechanism, identity)?;
            Ok(Step { token, lifetime_ms })
        });
        let error = match accepted {
            Ok(step) => return Ok(step),
            Err(error) => error,
        };
        self.fail(&error.to_string()).await;
        Err(match error.kind {
            ErrorKind::Unavailable => Refusal::Unavailable,
            _ => Refusal::Credentials(format!("Authentication failed: {error}")),
        })
    }

    /// Another request has come than the exchange needs.
    pub(crate) async fn out_of_turn(&self) -> Refusal {
        self.fail("an unexpected request during the login").await;
        Refusal::OutOfTurn
    }

    /// A request has come that needs a valid login.
    pub(crate) fn turn_away(&self) {
        self.expel(if self.has_logged_in() {
            "the session has expired"
        } else {
            "a request before the login: the client is not set up for SASL"
        });
    }

    fn rt(&self) -> &Runtime {
        self.logins.broker.runtime()
    }

    fn advance(&self, token: &[u8]) -> Result<ServerStep, Error> {
        let mut attempt = self.attempt.borrow_mut();
        let (Some((_, exchange)), ..=LOGIN_FRAME_BYTES_MAX) = (&mut *attempt, token.len()) else {
            return Err(Error::new(
                ErrorKind::Malformed,
                "the SASL message is too large",
            ));
        };
        let Logins { broker, sasl, .. } = &*self.logins;
        broker.image(|image| exchange.step(token, &ImageUsers(image), &sasl.verifiers))
    }

    async fn check(&self, check: Check) -> Result<Identity, Error> {
        let _turn = self.address.checks.take(1).await;
        let now = self.rt().wall();
        let checked = self.rt().crypto(move || check.run(now)).await;
        checked.map_err(|_| Error::new(ErrorKind::Unavailable, "too many logins at a time"))?
    }

    /// The session's lifetime in milliseconds.
    fn accept(&self, mechanism: Mechanism, identity: Identity) -> Result<u64, Error> {
        let refuse = |why| Err(Error::new(ErrorKind::Refused, why));
        let renewed = match &*self.status.borrow() {
            Status::Waiting { .. } => None,
            Status::LoggedIn(proof) if proof.identity.principal == identity.principal => {
                proof.renewed
            }
            Status::LoggedIn(_) => return refuse("the user differs from that of the first login"),
            // It has ended while the password was checked.
            _ => {
                return Err(Error::new(
                    ErrorKind::Unavailable,
                    "the connection is closing",
                ));
            }
        };
        let broker = &self.logins.broker;
        // SCRAM reads the credential at its first step, which may be long ago.
        if broker.image(|image| identity.is_revoked(&ImageUsers(image))) {
            return refuse("invalid username or password");
        }
        let left = identity
            .expires
            .map(|at| at.0.saturating_sub(self.rt().wall().0));
        let left = left.map(|ms| Duration::from_millis(ms.max(1).unsigned_abs()));
        let lifetime = left.into_iter().chain(self.logins.sasl.session_max).min();
        self.record(mechanism.name(), Some(&identity.principal), None);
        self.session.authenticated_as(identity.principal.clone());
        let stored = broker.image(|image| ImageUsers(image).login(&identity));
        self.session.password().set_login(stored);
        self.attempt.replace(None);
        self.has_logged_in.set(true);
        self.status.replace(Status::LoggedIn(Proof {
            mechanism,
            identity,
            expires: lifetime.map(|lifetime| self.rt().now() + lifetime),
            renewed,
            revision: broker.image(|image| image.users().revision()),
        }));
        // Java's client counts nanoseconds in 63 bits, and a token may claim any expiry.
        Ok(lifetime.map_or(0, |lifetime| lifetime.as_millis().min(1 << 40) as u64))
    }

    /// The caller answers without another await: the connection then sends what is finished, and closes.
    async fn fail(&self, why: &str) {
        // Until the answer, the connection still counts for its address.
        let earlier = self.end(why);
        self.rt().sleep(self.logins.sasl.failure_delay).await;
        drop(earlier);
        self.expelled.notify();
    }

    fn expel(&self, why: &str) {
        self.end(why);
        self.expelled.notify();
    }

    /// No request is served from now on.
    fn end(&self, why: &str) -> Status {
        let earlier = self.status.replace(Status::Ended);
        let attempt = self.attempt.take();
        let (mechanism, principal) = match (&earlier, &attempt) {
            (Status::Revoked | Status::Ended, _) => return earlier,
            (Status::LoggedIn(proof), _) => (
                proof.mechanism.name(),
                Some(proof.identity.principal.clone()),
            ),
            (Status::Node(_), _) => (CERTIFICATE, Some(self.session.principal())),
            (_, Some((mechanism, exchange))) => (mechanism.name(), exchange.claimed().cloned()),
            (_, None) => (NONE, None),
        };
        self.record(mechanism, principal.as_ref(), Some(why));
        earlier
    }

    fn record(
        &self,
        mechanism: &'static str,
        principal: Option<&Principal>,
        refusal: Option<&str>,
    ) {
        let peer = self.session.peer();
        self.logins.record(Event {
            peer,
            mechanism,
            principal,
            refusal,
        });
    }
}

impl Reviewed for Login {
    fn review(&self, now: Monotonic) {
        let broker = &self.logins.broker;
        let why = match &mut *self.status.borrow_mut() {
            Status::Waiting { due, .. } if *due <= now => "no login in time",
            Status::LoggedIn(proof)
                if self.ends_at_expiry && proof.expires.is_some_and(|at| at <= now) =>
            {
                "the session has expired"
            }
            Status::LoggedIn(_) if self.session.password().take_own_change() => return,
            Status::LoggedIn(proof) => {
                if broker.image(|image| proof.is_revoked(image)) {
                    "the user was deleted, or has a new password"
                } else {
                    return;
                }
            }
            Status::Node(member) if !broker.image(|image| is_member(image, *member)) => {
                "the certificate's node has left the cluster"
            }
            Status::Revoked => return self.expelled.notify(),
            _ => return,
        };
        self.end(why);
        self.status.replace(Status::Revoked);
    }
}

impl Proof {
    fn may_renew(&self, now: Monotonic) -> bool {
        self.expires.is_some() && self.renewed.is_none_or(|at| now.since(at) >= RENEW_EVERY)
    }

    fn is_revoked(&mut self, image: &Image) -> bool {
        let revision = image.users().revision();
        std::mem::replace(&mut self.revision, revision) != revision
            && self.identity.is_revoked(&ImageUsers(image))
    }
}

/// A node that was removed or replaced has a valid certificate until it expires.
fn is_member(image: &Image, member: Membership) -> bool {
    image
        .node(member.node)
        .is_some_and(|node| node.incarnation == member.incarnation)
}
