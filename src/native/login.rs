//! The SASL login of a connection, and its renewal before the session expires.

use std::sync::{Arc, Weak};
use std::time::Duration;

use corelog_connect::{Login, SaslExchange, Security};
use corelog_wire::kafka::ErrorCode;
use corelog_wire::native::v2::{LoginRequest, LoginResponse};
use corelog_wire::native::{Api, encode};
use tokio::runtime::Handle;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep_until};

use crate::Error;
use crate::error::check_code;
use crate::link::Link;
use crate::options::ClientOptions;

/// The version of Hello that carries a login step.
const LOGIN_VERSION: u16 = 2;
/// The pause after a renewal has failed for a transient reason, such as a token endpoint that is
/// down.
const RENEWAL_RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The handle of the task that keeps a connection logged in. Dropping it aborts the task.
pub(crate) struct LoginRenewal(AbortHandle);

impl Drop for LoginRenewal {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Logs in, and spawns the renewal task. Returns `None` if there are no credentials, or if the
/// session never expires.
pub(crate) async fn start(
    link: &Arc<Link>,
    options: &ClientOptions,
    runtime: &Handle,
) -> Result<Option<LoginRenewal>, Error> {
    let Some(login) = options.security.login() else {
        return Ok(None);
    };

    let due = log_in(link, login, options.connect_timeout).await?;
    Ok(due.map(|due| {
        let link = Arc::downgrade(link);
        let security = options.security.clone();
        let task = runtime.spawn(run_renewals(link, security, due, options.request_timeout));
        LoginRenewal(task.abort_handle())
    }))
}

/// Logs in again each time a renewal is due, until the link is gone. A permanent failure closes the
/// link.
async fn run_renewals(
    link: Weak<Link>,
    security: Security,
    first_due: Instant,
    time_limit: Duration,
) {
    let mut next = Some(first_due);
    while let Some(due) = next {
        sleep_until(due).await;
        let link = link.upgrade().filter(|link| link.close_reason().is_none());
        let (Some(link), Some(login)) = (link, security.login()) else {
            return;
        };

        next = match log_in(&link, login, time_limit).await {
            Ok(due) => due,
            Err(error) if error.is_retriable() => {
                tracing::warn!(address = link.address(), %error, "could not log in again");
                Some(Instant::now() + RENEWAL_RETRY_PAUSE)
            }
            Err(error) => return link.close(error),
        };
    }
}

/// Runs one SASL exchange, and returns when the next login is due, if ever.
async fn log_in(
    link: &Link,
    login: &Login,
    time_limit: Duration,
) -> Result<Option<Instant>, Error> {
    let address = link.address();
    let mechanism = login.mechanism();
    let mut exchange = SaslExchange::start(login, address).await?;

    while let Some(token) = exchange.next_message() {
        let request = LoginRequest { mechanism: mechanism.to_owned(), token: token.to_vec() };
        let encode_request = |correlation| encode(correlation, 0, &request, Vec::new());
        let reply = link.call(time_limit, Api::Hello, LOGIN_VERSION, encode_request).await?;

        let response = reply.meta.read::<LoginResponse>()?;
        match ErrorCode(response.error.to_native()) {
            ErrorCode::ILLEGAL_SASL_STATE => return Err(exchange.no_sasl_error().into()),
            ErrorCode::UNSUPPORTED_SASL_MECHANISM => {
                let supported: Vec<&str> =
                    response.mechanisms.iter().map(|name| name.as_str()).collect();
                return Err(exchange.unsupported_mechanism_error(&supported.join(", ")).into());
            }
            code => check_code(code.0, &response.message, || exchange.error_context())?,
        }

        exchange.handle_response(&response.token, response.lifetime_ms.to_native())?;
    }

    tracing::debug!(address, mechanism, user = login.user(), "logged in");
    Ok(exchange.reauth_at())
}
