//! Logins at the HTTP listener, on the housekeeping thread: each request brings its `Authorization` header.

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

/// Each check takes a place, and one that fails keeps it this long. So an address has 8 wrong guesses per second.
const FAILURE_HOLDS: Duration = Duration::from_secs(1);
pub(super) const PLACES_PER_ADDRESS_MAX: usize = 8;
const PLACES_MAX: usize = 128;
/// A page that polls sends the same header each time. It is checked again after this, for a key may have left the key set.
const REMEMBER: Duration = Duration::from_secs(60);
const REMEMBERED_MAX: usize = 256;

/// Turns a header into a principal. Passwords and signatures are checked on the thread for handshakes.
pub struct HttpLogins {
    verifiers: Verifiers,
    takes_passwords: bool,
    audit: OnceLock<Audit>,
    /// One check at a time. Requests that come together with the same header share one.
    turn: tokio::sync::Mutex<()>,
    state: Mutex<State>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HttpRefusal {
    /// Status 401, with [`HttpLogins::CHALLENGE`].
    Unauthorized,
    /// Status 429: too many checks have failed just now.
    Busy,
    /// Status 503: the users or the key set are not known yet.
    Unavailable,
}

#[derive(Default)]
struct State {
    users: Option<Arc<UsersSnapshot>>,
    /// By the header's digest.
    passed: BTreeMap<Vec<u8>, (Identity, Instant)>,
    /// When each was taken. A check that passes gives its place back.
    places: Vec<(IpAddr, Instant)>,
}

impl HttpLogins {
    /// The value of `WWW-Authenticate`.
    pub const CHALLENGE: &str = "Basic realm=\"corelog\", charset=\"UTF-8\"";

    /// Passwords are taken if one of the mechanisms has them.
    pub fn new(mechanisms: &[Mechanism], verifiers: Verifiers) -> Self {
        Self {
            verifiers,
            takes_passwords: mechanisms.iter().any(|one| *one != Mechanism::OAuthBearer),
            audit: OnceLock::new(),
            turn: tokio::sync::Mutex::new(()),
            state: Mutex::default(),
        }
    }

    /// Call it before [`HttpLogins::set_users`]. Until then no login is checked.
    pub fn set_audit(&self, audit: Audit) {
        self.audit.get_or_init(|| audit);
    }

    /// A core calls it whenever the users have changed.
    pub fn set_users(&self, image: &Image) {
        let users = Arc::new(UsersSnapshot::of(image));
        self.with(|state| state.users = Some(users));
    }

    /// # Errors
    /// The status to answer with.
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
        let place = (peer.ip().to_canonical(), Instant::now());
        self.with(|state| state.take(place))?;
        let _turn = self.turn.lock().await;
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
        self.with(|state| state.places.retain(|taken| *taken != place));
        Ok(principal)
    }

    async fn check(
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
        let checked = on_crypto_thread(move || check?.run(now)).await;
        let checked = checked.unwrap_or_else(|_| {
            Err(Error::new(
                ErrorKind::Unavailable,
                "too many logins at a time",
            ))
        });
        let refusal = checked.as_ref().err().map(Error::to_string);
        if refusal.is_some() {
            LOGINS_FAILED.add(mechanism, 1.0);
        }
        self.audit.get_or_init(Audit::default).login(audit::Login {
            time: now,
            address: peer,
            listener: "http",
            mechanism,
            principal: checked
                .as_ref()
                .map(|identity| &identity.principal)
                .ok()
                .or(claimed.as_ref()),
            refusal: refusal.as_deref(),
        });
        checked
    }

    fn with<O>(&self, look: impl FnOnce(&mut State) -> O) -> O {
        look(&mut self.state.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl State {
    fn remembered(&self, digest: &[u8]) -> Option<Principal> {
        let (identity, checked) = self.passed.get(digest)?;
        let is_valid = checked.elapsed() < REMEMBER
            && identity.expires.is_none_or(|at| corelog_tls::now() < at)
            && !identity.is_revoked(&**self.users.as_ref()?);
        is_valid.then(|| identity.principal.clone())
    }

    fn remember(&mut self, digest: Vec<u8>, identity: Identity) -> Principal {
        self.passed
            .retain(|_, (_, checked)| checked.elapsed() < REMEMBER);
        if self.passed.len() >= REMEMBERED_MAX {
            self.passed.pop_first();
        }
        let principal = identity.principal.clone();
        self.passed.insert(digest, (identity, Instant::now()));
        principal
    }

    fn take(&mut self, place: (IpAddr, Instant)) -> Result<(), HttpRefusal> {
        self.places
            .retain(|(_, taken)| taken.elapsed() < FAILURE_HOLDS);
        let own = self
            .places
            .iter()
            .filter(|(address, _)| *address == place.0);
        if own.count() >= PLACES_PER_ADDRESS_MAX || self.places.len() >= PLACES_MAX {
            return Err(HttpRefusal::Busy);
        }
        self.places.push(place);
        Ok(())
    }
}
