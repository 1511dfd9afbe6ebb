//! Authenticates HTTP requests by their `Authorization` header, on the housekeeping thread.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use corelog_auth::{
    AuthenticatedUser, AuthorizationHeader, CredentialCheck, CredentialVerifiers, Error, ErrorKind,
    SaslMechanism,
};
use corelog_base::Principal;
use corelog_cluster::MetadataImage;
use corelog_metrics::process_wide::LOGINS_FAILED;
use corelog_rt::on_crypto_thread;
use tokio::time::Instant;

use super::users::UsersSnapshot;
use crate::NamedLocks;
use crate::audit::{self, AuditLog};

/// How long a failed login counts against the limits on attempts. So an address gets 8 wrong
/// guesses per second.
const FAILED_ATTEMPT_WINDOW: Duration = Duration::from_secs(1);
/// The most recently failed login attempts of one address.
const ATTEMPTS_PER_ADDRESS_MAX: usize = 8;
/// The most recently failed login attempts of all addresses together.
const ATTEMPTS_MAX: usize = 128;
/// How long a verified header is cached, since a polling page sends the same one each time.
const CACHE_TTL: Duration = Duration::from_secs(60);
/// The most verified headers in the cache.
const CACHED_HEADERS_MAX: usize = 256;
/// How long a refused header is refused again without a check, unless the users change. Such a
/// repetition guesses nothing, so a client with a stale password doesn't lock out its address.
const REFUSAL_TTL: Duration = Duration::from_secs(5);

/// Resolves an `Authorization` header to a principal. Passwords and signatures are verified
/// on a crypto thread.
pub struct HttpAuthenticator {
    verifiers: CredentialVerifiers,
    /// Whether Basic authentication is accepted.
    accepts_passwords: bool,
    audit: OnceLock<AuditLog>,
    /// Gives each address one place in the queue of `verify_lock`, so that none delays the others.
    address_locks: NamedLocks,
    /// Allows one verification at a time, so that concurrent requests with the same header share
    /// its result.
    verify_lock: tokio::sync::Mutex<()>,
    state: Mutex<HttpAuthState>,
}

/// The reason why an HTTP request was not authenticated.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HttpAuthError {
    /// The credentials are missing or wrong: status 401, with [`HttpAuthenticator::CHALLENGE`].
    Unauthorized,
    /// Too many login attempts have just failed: status 429.
    TooManyAttempts,
    /// The users or the key set are not known yet: status 503.
    Unavailable,
}

/// The users, the cache of verified headers, and the recent login attempts.
#[derive(Default)]
struct HttpAuthState {
    /// The latest users from the metadata, or `None` until a core has supplied them.
    users: Option<Arc<UsersSnapshot>>,
    /// The identity and verification time of each cached header, by the header's digest.
    verified: BTreeMap<Vec<u8>, (AuthenticatedUser, Instant)>,
    /// The reason and the time of each recent refusal, by the header's digest. The limits on
    /// attempts bound their number.
    refused: BTreeMap<Vec<u8>, (Error, Instant)>,
    /// The address and start time of the running attempt, and of each that has recently failed.
    attempts: Vec<(IpAddr, Instant)>,
}

impl HttpAuthenticator {
    /// The value of the `WWW-Authenticate` header in a 401 response.
    pub const CHALLENGE: &str = "Basic realm=\"corelog\", charset=\"UTF-8\"";

    /// Creates an authenticator. It accepts passwords if any of the mechanisms uses them.
    pub fn new(mechanisms: &[SaslMechanism], verifiers: CredentialVerifiers) -> Self {
        Self {
            verifiers,
            accepts_passwords: mechanisms
                .iter()
                .any(|mechanism| *mechanism != SaslMechanism::OAuthBearer),
            audit: OnceLock::new(),
            address_locks: NamedLocks::default(),
            verify_lock: tokio::sync::Mutex::new(()),
            state: Mutex::default(),
        }
    }

    /// Sets the audit log for logins. Call this before [`HttpAuthenticator::set_users`], which
    /// enables the verification of logins.
    pub fn set_audit(&self, audit: AuditLog) {
        self.audit.get_or_init(|| audit);
    }

    /// Replaces the users with those in `image`. A core calls this whenever they have changed.
    pub fn set_users(&self, image: &MetadataImage) {
        let users = Arc::new(UsersSnapshot::from_image(image));
        self.with_state(|state| {
            state.users = Some(users);
            state.refused.clear();
        });
    }

    /// Returns the principal for a request's `Authorization` header, from the cache if
    /// possible.
    ///
    /// # Errors
    /// If the request can't be authenticated. The error determines the HTTP status.
    pub async fn authenticate(
        &self,
        peer: SocketAddr,
        header: Option<&[u8]>,
    ) -> Result<Principal, HttpAuthError> {
        let header = header.ok_or(HttpAuthError::Unauthorized)?;
        let digest = AuthorizationHeader::digest(header);
        let recall = || self.recall(peer, header, &digest);
        if let Some(outcome) = recall() {
            return outcome;
        }

        let address = peer.ip().to_canonical();
        let address_lock = self.address_locks.get(&address.to_string());
        let _turn = (address_lock.lock().await, self.verify_lock.lock().await);
        // Another request may have verified the same header while this one waited.
        if let Some(outcome) = recall() {
            return outcome;
        }

        let users =
            self.with_state(|state| state.users.clone()).ok_or(HttpAuthError::Unavailable)?;
        // The attempt counts until it has succeeded, also if its client disconnects.
        let attempt = (address, Instant::now());
        self.with_state(|state| state.admit_attempt(attempt))?;

        let result = self.verify(header, &users).await;
        self.record_login(peer, header, result.as_ref());
        self.with_state(|state| match result {
            Ok(identity) => {
                state.attempts.retain(|other| *other != attempt);
                Ok(state.cache_identity(digest, identity))
            }
            Err(error) if error.kind == ErrorKind::Unavailable => Err(HttpAuthError::Unavailable),
            Err(error) => {
                state.cache_refusal(digest, error, &users);
                Err(HttpAuthError::Unauthorized)
            }
        })
    }

    /// Returns the outcome for a header that was recently verified or refused.
    fn recall(
        &self,
        peer: SocketAddr,
        header: &[u8],
        digest: &[u8],
    ) -> Option<Result<Principal, HttpAuthError>> {
        if let Some(principal) =
            self.with_state(|state| state.cached_principal(digest, &self.verifiers))
        {
            return Some(Ok(principal));
        }

        let (error, refused_at) = self.with_state(|state| state.refused.get(digest).cloned())?;
        if refused_at.elapsed() >= REFUSAL_TTL {
            return None;
        }
        self.record_login(peer, header, Err(&error));
        Some(Err(HttpAuthError::Unauthorized))
    }

    /// Verifies a header's password or token.
    async fn verify(
        &self,
        header: &[u8],
        users: &UsersSnapshot,
    ) -> Result<AuthenticatedUser, Error> {
        let check = match AuthorizationHeader::parse(header)? {
            AuthorizationHeader::Basic { .. } if !self.accepts_passwords => {
                return Err(Error::new(ErrorKind::Refused, "this listener accepts no passwords"));
            }
            AuthorizationHeader::Basic { user, password } => {
                CredentialCheck::for_password(&user, password, users, &self.verifiers)?
            }
            AuthorizationHeader::Bearer(token) => {
                CredentialCheck::for_token(token, &self.verifiers)?
            }
        };

        let now = corelog_tls::now();
        let result = on_crypto_thread(move || check.run(now)).await;
        result.unwrap_or_else(|_| {
            Err(Error::new(ErrorKind::Unavailable, "too many logins at a time"))
        })
    }

    /// Writes the result of a login to the audit log, and counts a failure.
    fn record_login(
        &self,
        peer: SocketAddr,
        header: &[u8],
        result: Result<&AuthenticatedUser, &Error>,
    ) {
        let (mechanism, claimed) = match AuthorizationHeader::parse(header) {
            Ok(AuthorizationHeader::Basic { user, .. }) => {
                (SaslMechanism::Plain.name(), Some(Principal::user(&user)))
            }
            Ok(AuthorizationHeader::Bearer(_)) => (SaslMechanism::OAuthBearer.name(), None),
            Err(_) => ("none", None),
        };

        let refusal = result.err().map(Error::to_string);
        if refusal.is_some() {
            LOGINS_FAILED.add(mechanism, 1.0);
        }
        self.audit.get_or_init(AuditLog::default).record_login(audit::AuditedLogin {
            time: corelog_tls::now(),
            address: peer,
            listener: "http",
            mechanism,
            principal: result.map_or(claimed.as_ref(), |identity| Some(&identity.principal)),
            refusal: refusal.as_deref(),
        });
    }

    /// Calls `access` with the locked state.
    fn with_state<O>(&self, access: impl FnOnce(&mut HttpAuthState) -> O) -> O {
        access(&mut self.state.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl HttpAuthState {
    /// Returns the principal of a cached header, unless the entry or its token has expired, or the
    /// credential or the token's key was revoked.
    fn cached_principal(
        &self,
        digest: &[u8],
        verifiers: &CredentialVerifiers,
    ) -> Option<Principal> {
        let (identity, verified_at) = self.verified.get(digest)?;
        if verified_at.elapsed() >= CACHE_TTL {
            return None;
        }

        let is_expired = identity.expires.is_some_and(|expiry| expiry <= corelog_tls::now());
        if is_expired
            || verifiers.has_removed_key_of(identity)
            || identity.is_revoked(self.users.as_deref()?)
        {
            return None;
        }

        Some(identity.principal.clone())
    }

    /// Caches the identity of a verified header, and returns its principal. Evicts an entry if the
    /// cache is full.
    fn cache_identity(&mut self, digest: Vec<u8>, identity: AuthenticatedUser) -> Principal {
        self.verified.retain(|_, (_, verified_at)| verified_at.elapsed() < CACHE_TTL);
        if self.verified.len() >= CACHED_HEADERS_MAX {
            self.verified.pop_first();
        }

        let principal = identity.principal.clone();
        self.verified.insert(digest, (identity, Instant::now()));
        principal
    }

    /// Caches the refusal of a header, unless the users have changed since its check.
    fn cache_refusal(
        &mut self,
        digest: Vec<u8>,
        error: Error,
        checked_against: &Arc<UsersSnapshot>,
    ) {
        self.refused.retain(|_, (_, refused_at)| refused_at.elapsed() < REFUSAL_TTL);
        if self.users.as_ref().is_some_and(|users| Arc::ptr_eq(users, checked_against)) {
            self.refused.insert(digest, (error, Instant::now()));
        }
    }

    /// Counts a login attempt, or refuses it if its address or all addresses together have reached
    /// their limit.
    fn admit_attempt(&mut self, attempt: (IpAddr, Instant)) -> Result<(), HttpAuthError> {
        self.attempts.retain(|(_, started_at)| started_at.elapsed() < FAILED_ATTEMPT_WINDOW);

        let same_address = self.attempts.iter().filter(|(address, _)| *address == attempt.0);
        if same_address.count() >= ATTEMPTS_PER_ADDRESS_MAX || self.attempts.len() >= ATTEMPTS_MAX {
            return Err(HttpAuthError::TooManyAttempts);
        }

        self.attempts.push(attempt);
        Ok(())
    }
}
