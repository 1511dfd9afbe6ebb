//! Requires a valid login before a connection's requests reach their handlers, on a listener with
//! SASL.

use std::rc::Rc;
use std::time::Duration;

use super::listener::Logins;
use super::state::Login;
use crate::connection::{
    Aside, Frame, Framing, Order, Pushes, Reply, Service, Session, Started, Task,
};

/// Recognizes and answers the login requests of one wire protocol. Each connection has its own
/// instance.
pub(crate) trait Dialect/*>LoginProtocol*/: Default + 'static {
    /// Whether the protocol pushes responses without requests. If so, an expired session is closed
    /// without waiting for its next request.
    const HAS_STREAMS: bool;

    /// Decides whether a frame belongs to the login exchange, or goes to a handler.
    fn route(&self, login: &Rc<Login>, frame: Frame) -> Route;
}

/// The destination of a frame on a connection that requires a login.
pub(crate) enum Route/*>LoginRoute*/ {
    /// The frame goes to its handler if the login is valid. Otherwise the connection is closed.
    Handler(Frame),
    /// The frame goes to its handler even without a login, because the response reveals nothing
    /// about the cluster.
    Public(Frame),
    /// The login layer responds itself, with this future's reply.
    Answer/*>Respond*/(Task<Reply>),
}

/// Wraps a connection's service: runs the login exchange, and passes other requests on only while
/// the login is valid.
pub(crate) struct Guarded/*>AuthenticatingService*/<D> {
    login: Rc<Login>,
    dialect/*>protocol*/: D,
    /// The framing of the requests before the first login.
    framing: Framing,
    /// The wrapped service, which handles the authenticated requests.
    handlers: Box<dyn Service>,
}

impl<D: Dialect> Guarded<D> {
    /// Wraps `handlers` so that they require a login. Returns them unchanged if the connection
    /// needs none.
    pub(crate) fn around/*>wrap*/(
        handlers: Box<dyn Service>,
        logins: Option<&Rc<Logins>>,
        session: Session,
        framing: Framing,
    ) -> Box<dyn Service> {
        let Some(logins) = logins.filter(|logins| logins.guards(&session)) else {
            return handlers;
        };
        Box::new(Self {
            login: Login::new(logins, session, D::HAS_STREAMS),
            dialect: D::default(),
            framing,
            handlers,
        })
    }
}

impl<D: Dialect> Service for Guarded<D> {
    fn order(&self, frame: &[u8]) -> Order {
        if self.login.has_logged_in() {
            self.handlers.order(frame)
        } else {
            Order::Alone
        }
    }

    fn note_read(&self, frame: &[u8]) {
        self.handlers.note_read(frame);
    }

    fn has_quotas(&self) -> bool {
        self.handlers.has_quotas()
    }

    fn pause(&self, head: &[u8]) -> Duration {
        if self.login.has_logged_in() {
            self.handlers.pause(head)
        } else {
            Duration::ZERO
        }
    }

    fn is_answered(&self, frame: &[u8]) -> bool {
        self.handlers.is_answered(frame)
    }

    fn charge(&self, frame: &[u8]) {
        if self.login.has_logged_in() {
            self.handlers.charge(frame);
        }
    }

    fn start(&self, frame: Frame) -> Task<Started> {
        match self.dialect.route(&self.login, frame) {
            Route::Public(frame) => self.handlers.start(frame),
            Route::Handler(frame) if self.login.is_valid() => self.handlers.start(frame),
            Route::Handler(_) => {
                self.login.turn_away();
                Box::pin(async { Started::Done(Reply::Close) })
            }
            Route::Answer(reply) => Box::pin(async { Started::Done(reply.await) }),
        }
    }

    fn aside(&self, frame: Frame, sender: Pushes) -> Aside {
        if self.login.is_valid() {
            return self.handlers.aside(frame, sender);
        }
        self.login.turn_away();
        Aside::Reply(Reply::Close)
    }

    fn login_framing(&self) -> Task<Option<Framing>> {
        let login = Rc::clone(&self.login);
        let framing = self.framing;
        Box::pin(async move {
            // A node's certificate replaces the SASL exchange.
            login.look_at_certificate().await;
            (!login.has_logged_in()).then_some(framing)
        })
    }

    fn expelled(&self) -> Task<()> {
        Box::pin(self.login.expelled())
    }

    fn end(&self) -> Task<()> {
        if self.login.has_logged_in() {
            self.handlers.end()
        } else {
            Box::pin(async {})
        }
    }
}
