//! A connection's login, and the next one before its session ends.

use std::sync::{Arc, Weak};
use std::time::Duration;

use corelog_connect::{Exchange, Login, Security};
use corelog_wire::kafka::ErrorCode;
use corelog_wire::native::v2::{LoginRequest, LoginResponse};
use corelog_wire::native::{Api, encode};
use tokio::runtime::Handle;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep_until};

use crate::error::check;
use crate::link::Link;
use crate::options::Options;
use crate::{Error, Kind};

/// The login is this version of Hello.
const LOGIN: (Api, u16) = (Api::Hello, 2);
/// After a login that failed for a passing reason, such as a token endpoint that is down.
const AGAIN_AFTER: Duration = Duration::from_secs(1);

/// The task that keeps a connection logged in. It ends when this is dropped.
pub(crate) struct Renewal(AbortHandle);

impl Drop for Renewal {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Logs in, if the options have credentials. None also if the session never ends.
pub(crate) async fn start(
    link: &Arc<Link>,
    options: &Options,
    runtime: &Handle,
) -> Result<Option<Renewal>, Error> {
    let Some(login) = options.security.login() else {
        return Ok(None);
    };
    let due = log_in(link, login, options.connect_timeout).await?;
    Ok(due.map(|due| {
        let link = Arc::downgrade(link);
        let security = options.security.clone();
        let task = runtime.spawn(renew(link, security, due, options.request_timeout));
        Renewal(task.abort_handle())
    }))
}

async fn renew(link: Weak<Link>, security: Security, first: Instant, time: Duration) {
    let mut next = Some(first);
    while let Some(due) = next {
        sleep_until(due).await;
        let link = link.upgrade().filter(|link| link.ended().is_none());
        let (Some(link), Some(login)) = (link, security.login()) else {
            return;
        };
        next = match log_in(&link, login, time).await {
            Ok(due) => due,
            Err(error) if error.is_retriable() => {
                tracing::warn!(address = link.address(), %error, "could not log in again");
                Some(Instant::now() + AGAIN_AFTER)
            }
            Err(error) => return link.end(error),
        };
    }
}

/// Gives the time at which the next login is due.
async fn log_in(link: &Link, login: &Login, time: Duration) -> Result<Option<Instant>, Error> {
    let address = link.address();
    let mechanism = login.mechanism();
    let mut exchange = Exchange::start(login, address).await?;
    while let Some(token) = exchange.message() {
        let request = LoginRequest {
            mechanism: mechanism.to_owned(),
            token: token.to_vec(),
        };
        let asked = |correlation| encode(correlation, 0, &request, Vec::new());
        let reply = match link.call(time, LOGIN, asked).await {
            // A broker from before logins.
            Err(error) if error.kind == Kind::Broker(ErrorCode::UNSUPPORTED_VERSION) => {
                return Err(exchange.no_sasl().into());
            }
            reply => reply?,
        };
        let response = reply.meta.read::<LoginResponse>()?;
        match ErrorCode(response.error.to_native()) {
            ErrorCode::ILLEGAL_SASL_STATE => return Err(exchange.no_sasl().into()),
            ErrorCode::UNSUPPORTED_SASL_MECHANISM => {
                let all: Vec<&str> = response
                    .mechanisms
                    .iter()
                    .map(|name| name.as_str())
                    .collect();
                return Err(exchange.only(&all.join(", ")).into());
            }
            code => check(code.0, &response.message, || exchange.context())?,
        }
        exchange.hear(&response.token, response.lifetime_ms.to_native())?;
    }
    tracing::debug!(address, mechanism, user = login.user(), "logged in");
    Ok(exchange.renewal())
}
