//! Requires a valid login before a connection's requests reach their handlers, on a listener with
//! SASL.

use std::rc::Rc;
use std::time::Duration;

use corelog_base::CoreId;

use super::listener::ListenerLogins;
use super::state::ConnectionLogin;
use crate::connection::{
    ClientSession, Framing, OutOfBandReply, PushSender, Reply, RequestEffect, RequestFrame,
    RequestOrdering, RequestService, ServiceSnapshot, Started, Task,
};

/// Recognizes and answers the login requests of one wire protocol. Each connection has its own
/// instance.
pub(crate) trait LoginProtocol: Default + 'static {
    /// Whether the protocol pushes responses without requests. If so, an expired session is closed
    /// without waiting for its next request.
    const HAS_STREAMS: bool;

    /// Decides whether a frame belongs to the login exchange, or goes to a handler.
    fn route(&self, login: &Rc<ConnectionLogin>, frame: RequestFrame) -> LoginRoute;
}

/// The destination of a frame on a connection that requires a login.
pub(crate) enum LoginRoute {
    /// The frame goes to its handler if the login is valid. Otherwise the connection is closed.
    Handler(RequestFrame),
    /// The frame goes to its handler even without a login, because the response reveals nothing
    /// about the cluster.
    Public(RequestFrame),
    /// The login layer responds itself, with this future's reply.
    Respond(Task<Reply>),
}

/// Wraps a connection's service: runs the login exchange, and passes other requests on only while
/// the login is valid.
pub(crate) struct AuthenticatingService<D, S> {
    /// `None` if the connection needs no login, so that all requests pass.
    login: Option<Rc<ConnectionLogin>>,
    protocol: D,
    /// The framing of the requests before the first login.
    framing: Framing,
    /// The wrapped service, which handles the authenticated requests.
    handlers: S,
}

impl<D: LoginProtocol, S> AuthenticatingService<D, S> {
    /// Wraps `handlers` so that they require a login, if the connection needs one.
    pub(crate) fn wrap(
        handlers: S,
        logins: Option<&Rc<ListenerLogins>>,
        session: ClientSession,
        framing: Framing,
        snapshot: &ServiceSnapshot,
    ) -> Self {
        let login = logins.filter(|logins| logins.requires_login(&session)).map(|logins| {
            ConnectionLogin::new(logins, session, D::HAS_STREAMS, snapshot.get().cloned())
        });
        Self { login, protocol: D::default(), framing, handlers }
    }

    /// Whether the client has logged in at some time, or need not.
    fn has_logged_in(&self) -> bool {
        self.login.as_ref().is_none_or(|login| login.has_logged_in())
    }

    /// Returns whether a request may reach its handler now. If not, reports the refusal.
    fn admit_request(&self) -> bool {
        match &self.login {
            Some(login) if !login.is_valid() => {
                login.reject_unauthenticated();
                false
            }
            _ => true,
        }
    }
}

impl<D: LoginProtocol, S: RequestService> RequestService for AuthenticatingService<D, S> {
    type Submitted = S::Submitted;

    fn ordering(&self, frame: &[u8]) -> RequestOrdering {
        if self.has_logged_in() {
            self.handlers.ordering(frame)
        } else {
            RequestOrdering::Exclusive
        }
    }

    fn on_request_read(&self, frame: &[u8]) {
        self.handlers.on_request_read(frame);
    }

    fn has_quotas(&self) -> bool {
        self.handlers.has_quotas()
    }

    fn throttle_delay(&self, head: &[u8]) -> Duration {
        if self.has_logged_in() { self.handlers.throttle_delay(head) } else { Duration::ZERO }
    }

    fn expects_response(&self, frame: &[u8]) -> bool {
        self.handlers.expects_response(frame)
    }

    fn effect(&self, frame: &[u8]) -> RequestEffect {
        if self.has_logged_in() { self.handlers.effect(frame) } else { RequestEffect::None }
    }

    fn charge_quotas(&self, frame: &[u8]) {
        if self.has_logged_in() {
            self.handlers.charge_quotas(frame);
        }
    }

    async fn start(&self, frame: RequestFrame) -> Started<S::Submitted> {
        let route = match &self.login {
            Some(login) => self.protocol.route(login, frame),
            None => LoginRoute::Public(frame),
        };
        let frame = match route {
            LoginRoute::Public(frame) => frame,
            LoginRoute::Handler(frame) if self.admit_request() => frame,
            LoginRoute::Handler(_) => return Started::Done(Reply::Close),
            LoginRoute::Respond(reply) => return Started::Done(reply.await),
        };
        self.handlers.start(frame).await
    }

    fn finish(&self, submitted: S::Submitted) -> impl Future<Output = Reply> {
        self.handlers.finish(submitted)
    }

    fn owner_core(&self, head: &[u8]) -> Option<CoreId> {
        self.handlers.owner_core(head)
    }

    fn handle_out_of_band(&self, frame: RequestFrame, sender: PushSender) -> OutOfBandReply {
        if !self.admit_request() {
            return OutOfBandReply::Done(Reply::Close);
        }
        self.handlers.handle_out_of_band(frame, sender)
    }

    fn out_of_band_submitted(&self) -> Task<()> {
        self.handlers.out_of_band_submitted()
    }

    fn login_framing(&self) -> Task<Option<Framing>> {
        let login = self.login.clone();
        let framing = self.framing;
        Box::pin(async move {
            let login = login?;
            // A node's certificate replaces the SASL exchange.
            login.try_node_certificate().await;
            if login.has_logged_in() { None } else { Some(framing) }
        })
    }

    fn expelled(&self) -> Task<()> {
        match &self.login {
            Some(login) => Box::pin(login.expelled()),
            None => self.handlers.expelled(),
        }
    }

    fn snapshot(&self) -> Option<ServiceSnapshot> {
        let snapshot = self.handlers.snapshot()?;
        match &self.login {
            Some(login) => Some(snapshot.with(login.snapshot()?)),
            None => Some(snapshot),
        }
    }

    fn on_close(&self) -> Task<()> {
        if self.has_logged_in() { self.handlers.on_close() } else { Box::pin(async {}) }
    }
}
