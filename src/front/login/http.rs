//! Authenticates HTTP requests by their `Authorization` header, on the housekeeping thread.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use corelog_auth::{Authorization, Check, Error, ErrorKind, Identity, Mechanism, Verifiers};
use corelog_base::Principal;
use corelog_cluster::Image;
use corelog_metrics::tallies::LOGINS_FAILED;
use corelog_rt::on_crypto_thread;
use tokio::time::Instant;

use super::users::UsersSnapshot;
use crate::audit::{self, Audit};

/// How long a failed login counts against the limits on attempts. So an address gets 8 wrong
/// guesses per second.
const FAILURE_HOLDS/*>FAILED_ATTEMPT_WINDOW*/: Duration = Duration::from_secs(1);
/// The most pending or recently failed login attempts of one address.
pub(super) const PLACES_PER_ADDRESS_MAX/*>ATTEMPTS_PER_ADDRESS_MAX*/: usize = 8;
/// The most pending or recently failed login attempts of all addresses together.
const PLACES_MAX/*>ATTEMPTS_MAX*/: usize = 128;
/// How long a verified header is cached, since a polling page sends the same one each time. It is
/// then verified again, because a key may have left the key set.
const REMEMBER/*>CACHE_TTL*/: Duration = Duration::from_secs(60);
/// The most verified headers in the cache.
const REMEMBERED_MAX/*>CACHED_HEADERS_MAX*/: usize = 256;

/// Resolves an `Authorization` header to a principal. Passwords and signatures are verified on the
/// crypto thread.
pub struct HttpLogins/*>HttpAuthenticator*/ {
    verifiers: Verifiers,
    /// Whether Basic authentication is accepted.
    takes_passwords/*>accepts_passwords*/: bool,
    audit: OnceLock<Audit>,
    /// Allows one verification at a time, so that concurrent requests with the same header share
    /// its result.
    turn/*>verify_lock*/: tokio::sync::Mutex<()>,
    state: Mutex<State>,
}

/// The reason why an HTTP request was not authenticated.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HttpRefusal/*>HttpAuthError*/ {
    /// The credentials are missing or wrong: status 401, with [`HttpLogins::CHALLENGE`].
    Unauthorized,
    /// Too many login attempts are pending or have just failed: status 429.
    Busy/*>TooManyAttempts*/,
    /// The users or the key set are not known yet: status 503.
    Unavailable,
}

/// The users, the cache of verified headers, and the recent login attempts.
#[derive(Default)]
struct State/*>HttpAuthState*/ {
    /// The latest users from the metadata, or `None` until a core has supplied them.
    users: Option<Arc<UsersSnapshot>>,
    /// The identity and verification time of each cached header, by the header's digest.
    passed/*>verified*/: BTreeMap<Vec<u8>, (Identity, Instant)>,
    /// The address and start time of each pending or recently failed attempt. A successful one is
    /// removed.
    places/*>attempts*/: Vec<(IpAddr, Instant)>,
}

impl HttpLogins {
    /// The value of the `WWW-Authenticate` header in a 401 response.
    pub const CHALLENGE: &str = "Basic realm=\"corelog\", charset=\"UTF-8\"";

    /// Creates an authenticator. It accepts passwords if any of the mechanisms uses them.
    pub fn new(mechanisms: &[Mechanism], verifiers: Verifiers) -> Self {
        Self {
            verifiers,
            takes_passwords: mechanisms.iter().any(|mechanism| *mechanism != Mechanism::OAuthBearer),
            audit: OnceLock::new(),
            turn: tokio::sync::Mutex::new(()),
            state: Mutex::default(),
        }
    }

    /// Sets the audit log for logins. Call this before [`HttpLogins::set_users`], which enables the
    /// verification of logins.
    pub fn set_audit(&self, audit: Audit) {
        self.audit.get_or_init(|| audit);
    }

    /// Replaces the users with those in `image`. A core calls this whenever they have changed.
    pub fn set_users(&self, image: &Image) {
        let users = Arc::new(UsersSnapshot::of(image));
        self.with(|state| state.users = Some(users));
    }

    /// Returns the principal for a request's `Authorization` header, from the cache if possible.
    ///
    /// # Errors
    /// If the request can't be authenticated. The error determines the HTTP status.
    pub async fn authenticate(
        &self,
        peer: SocketAddr,
        header: Option<&[u8]>,
    ) -> Result<Principal, HttpRefusal> {
        let header = header.ok_or(HttpRefusal::Unauthorized)?;
        let digest = Authorization::digest(header);
        if let Some(principal) = self.with(|state| state.remembered(&digest)) {
            return Ok(principal);
        }
        let users = self
            .with(|state| state.users.clone())
            .ok_or(HttpRefusal::Unavailable)?;
        let attempt = (peer.ip().to_canonical(), Instant::now());
        self.with(|state| state.take(attempt))?;
        let _guard = self.turn.lock().await;
        // Another request may have verified the same header while this one waited for the lock.
        let principal = match self.with(|state| state.remembered(&digest)) {
            Some(principal) => principal,
            None => {
                let identity =
                    self.check(peer, header, &users)
                        .await
                        .map_err(|error| match error.kind {
                            ErrorKind::Unavailable => HttpRefusal::Unavailable,
                            _ => HttpRefusal::Unauthorized,
                        })?;
                self.with(|state| state.remember(digest, identity))
            }
        };
        // A failure has returned above, so that its attempt still counts.
        self.with(|state| state.places.retain(|other| *other != attempt));
        Ok(principal)
    }

    /// Verifies a header's password or token, and writes the result to the audit log.
    async fn check/*>verify*/(
        &self,
        peer: SocketAddr,
        header: &[u8],
        users: &UsersSnapshot,
    ) -> Result<Identity, Error> {
        let (mechanism, claimed, check) = match Authorization::parse(header) {
            Ok(Authorization::Basic { user, password }) => {
                let check = if self.takes_passwords {
                    Check::password(&user, password, users, &self.verifiers)
                } else {
                    Err(Error::new(
                        ErrorKind::Refused,
                        "this listener accepts no passwords",
                    ))
                };
                (Mechanism::Plain.name(), Some(Principal::user(&user)), check)
            }
            Ok(Authorization::Bearer(token)) => (
                Mechanism::OAuthBearer.name(),
                None,
                Check::token(token, &self.verifiers),
            ),
            Err(error) => ("none", None, Err(error)),
        };
        let now = corelog_tls::now();
        let result = on_crypto_thread(move || check?.run(now)).await;
        let result = result.unwrap_or_else(|_| {
            Err(Error::new(
                ErrorKind::Unavailable,
                "too many logins at a time",
            ))
        });
        let refusal = result.as_ref().err().map(Error::to_string);
        if refusal.is_some() {
            LOGINS_FAILED.add(mechanism, 1.0);
        }
        self.audit.get_or_init(Audit::default).login(audit::Login {
            time: now,
            address: peer,
            listener: "http",
            mechanism,
            principal: result
                .as_ref()
                .map(|identity| &identity.principal)
                .ok()
                .or(claimed.as_ref()),
            refusal: refusal.as_deref(),
        });
        result
    }

    /// Calls `visit` with the locked state.
    fn with/*>with_state*/<O>(&self, visit: impl FnOnce(&mut State) -> O) -> O {
        visit(&mut self.state.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl State {
    /// Returns the principal of a cached header, unless the entry or its token has expired, or the
    /// credential was revoked.
    fn remembered/*>cached_principal*/(&self, digest: &[u8]) -> Option<Principal> {
        let (identity, verified_at) = self.passed.get(digest)?;
        let is_valid = verified_at.elapsed() < REMEMBER
            && identity.expires.is_none_or(|expiry| corelog_tls::now() < expiry)
            && !identity.is_revoked(&**self.users.as_ref()?);
        is_valid.then(|| identity.principal.clone())
    }

    /// Caches the identity of a verified header, and returns its principal. Evicts an entry if the
    /// cache is full.
    fn remember/*>cache_identity*/(&mut self, digest: Vec<u8>, identity: Identity) -> Principal {
        self.passed
            .retain(|_, (_, verified_at)| verified_at.elapsed() < REMEMBER);
        if self.passed.len() >= REMEMBERED_MAX {
            self.passed.pop_first();
        }
        let principal = identity.principal.clone();
        self.passed.insert(digest, (identity, Instant::now()));
        principal
    }

    /// Counts a login attempt, or refuses it if its address or all addresses together have reached
    /// their limit.
    fn take/*>admit_attempt*/(&mut self, attempt: (IpAddr, Instant)) -> Result<(), HttpRefusal> {
        self.places
            .retain(|(_, started_at)| started_at.elapsed() < FAILURE_HOLDS);
        let same_address = self
            .places
            .iter()
            .filter(|(address, _)| *address == attempt.0);
        if same_address.count() >= PLACES_PER_ADDRESS_MAX || self.places.len() >= PLACES_MAX {
            return Err(HttpRefusal::Busy);
        }
        self.places.push(attempt);
        Ok(())
    }
}
