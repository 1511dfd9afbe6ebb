//! The only way from a connection to its handlers, on a listener with SASL.

use std::rc::Rc;
use std::time::Duration;

use super::listener::Logins;
use super::state::Login;
use crate::connection::{
    Aside, Frame, Framing, Order, Pushes, Reply, Service, Session, Started, Task,
};

/// How a protocol carries a login. One per connection.
pub(crate) trait Dialect: Default + 'static {
    /// Whether the broker sends without being asked. Then it can't wait for a request to end an expired session.
    const HAS_STREAMS: bool;

    fn route(&self, login: &Rc<Login>, frame: Frame) -> Route;
}

pub(crate) enum Route {
    /// To its handler, if the login is valid. Otherwise the connection is closed.
    Handler(Frame),
    /// To its handler, whatever the login: it tells nothing about the cluster.
    Public(Frame),
    Answer(Task<Reply>),
}

pub(crate) struct Guarded<D> {
    login: Rc<Login>,
    dialect: D,
    /// Of the frames before the first login.
    framing: Framing,
    handlers: Box<dyn Service>,
}

impl<D: Dialect> Guarded<D> {
    /// The handlers themselves if the connection needs no login.
    pub(crate) fn around(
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
            Route::Answer(answer) => Box::pin(async { Started::Done(answer.await) }),
        }
    }

    fn aside(&self, frame: Frame, pushes: Pushes) -> Aside {
        if self.login.is_valid() {
            return self.handlers.aside(frame, pushes);
        }
        self.login.turn_away();
        Aside::Reply(Reply::Close)
    }

    fn login_framing(&self) -> Task<Option<Framing>> {
        let login = Rc::clone(&self.login);
        let framing = self.framing;
        Box::pin(async move {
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
