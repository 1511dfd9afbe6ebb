//! Sends requests to a schema registry, retries them, and explains their errors.

use std::net::IpAddr;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use corelog_auth::{ClientCredentials, ExposeSecret, HttpEndpoint, HttpRequest, SecretString};
use corelog_client::Security;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout};

use crate::output::error::{CommandError, EXIT_REFUSED, EXIT_UNREACHABLE, EXIT_USAGE};
use crate::output::print::print_stderr;
use crate::output::terminal::escape_line;

/// Confluent's error code for a subject that doesn't exist.
pub(crate) const NO_SUCH_SUBJECT: u64 = 40401;
/// Confluent's error code for a schema that doesn't exist.
pub(crate) const NO_SUCH_SCHEMA: u64 = 40403;
/// Confluent's error code for a permanent deletion of a version that was not soft-deleted.
pub(crate) const NOT_SOFT_DELETED: u64 = 40407;
/// Confluent's error code for a schema that can't be parsed.
pub(crate) const INVALID_SCHEMA: u64 = 42201;

const MEDIA_TYPE: &str = "application/vnd.schemaregistry.v1+json";
/// The size limit of a response. The largest is a list of 100,000 long subjects.
const RESPONSE_BYTES_MAX: usize = 64 << 20;
/// The time for one attempt. corelog's registry may take 10 s to write, after a check of 5 s.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(20);
/// The time after which no further round of attempts begins. It is that of requests to brokers.
const RETRY_TIME_MAX: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// The time after which the user is informed that a request is being retried.
const SILENT_RETRY_TIME_MAX: Duration = Duration::from_secs(3);

/// A client of the servers of one schema registry.
pub(crate) struct RegistryClient {
    /// At least one server. The one that has responded last is the first.
    servers: Vec<RegistryServer>,
    /// The TLS settings and the login of the connection to the brokers.
    security: Security,
    /// Whether a server has ever responded. Until then, a failed connection is not retried, because
    /// the URL is probably wrong.
    has_responded: bool,
}

/// A URL of the registry, with the login that it gets.
pub(super) struct RegistryServer {
    pub(super) url: HttpEndpoint,
    pub(super) login: RegistryLogin,
}

/// The credentials in the requests to one server.
pub(super) enum RegistryLogin {
    /// The client settings have no login.
    None,
    /// The client settings have a login, but this server isn't trusted with it.
    Withheld,
    /// The password or the token for the brokers.
    OfBrokers,
    /// The registry's own `USER:PASSWORD`.
    Own(SecretString),
}

/// The failure of a request to the registry.
pub(crate) struct RegistryError {
    /// The `error_code` of the response, if there was a response in Confluent's form.
    pub(crate) code: Option<u64>,
    pub(crate) failure: CommandError,
}

/// The result of a DELETE that was not refused.
pub(crate) enum DeleteOutcome {
    /// The registry's response.
    Confirmed(Value),
    /// It may have taken effect. The error applies unless a read shows that it has.
    Unknown(CommandError),
}

impl RegistryClient {
    pub(super) fn new(servers: Vec<RegistryServer>, security: Security) -> Self {
        Self { servers, security, has_responded: false }
    }

    pub(crate) async fn get(&mut self, path: &str) -> Result<Value, RegistryError> {
        self.request("GET", path, None).await
    }

    /// Sends a DELETE, only once: a second one could delete what was created in between. It goes to
    /// the server that has responded last, so read something first.
    pub(crate) async fn delete(&self, path: &str) -> Result<DeleteOutcome, RegistryError> {
        let server = &self.servers[0];
        let reason = match self.send(server, "DELETE", path, Bytes::new()).await? {
            Ok((status, response)) => match server.parse_response(status, &response) {
                Err(error) if error.is_transient(status) || status >= 500 => error.failure.message,
                outcome => return outcome.map(DeleteOutcome::Confirmed),
            },
            Err(reason) => format!("{}: {reason}", server.url),
        };

        Ok(DeleteOutcome::Unknown(CommandError {
            code: EXIT_UNREACHABLE,
            message: escape_line(&format!("the deletion is not confirmed: {reason}")),
            hint: Some("It may still take effect. Check that before you repeat it.".to_owned()),
        }))
    }

    /// Sends a request to each server in turn, and returns the first final response. Repeats that
    /// for [`RETRY_TIME_MAX`] while the registry is unavailable, so the request must be safe to
    /// repeat. Cancel-safe.
    pub(crate) async fn request(
        &mut self,
        method: &str,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Value, RegistryError> {
        let body = Bytes::from(body.map(Value::to_string).unwrap_or_default());
        let start = Instant::now();
        let mut has_warned = false;

        loop {
            let mut reasons = Vec::new();
            for _ in 0..self.servers.len() {
                let server = &self.servers[0];
                match self.send(server, method, path, body.clone()).await? {
                    Ok((status, response)) => {
                        self.has_responded = true;
                        match server.parse_response(status, &response) {
                            Err(error) if error.is_transient(status) => {
                                reasons.push(format!("{}: {}", server.url, error.failure.message));
                            }
                            outcome => return outcome,
                        }
                    }
                    Err(reason) => reasons.push(format!("{}: {reason}", server.url)),
                }
                self.servers.rotate_left(1);
            }

            let reasons = escape_line(&reasons.join("; "));
            if !self.has_responded || start.elapsed() >= RETRY_TIME_MAX {
                return Err(self.unavailable_error(&reasons).into());
            }
            if !has_warned && start.elapsed() >= SILENT_RETRY_TIME_MAX {
                has_warned = true;
                print_stderr(&format!("corelog: waiting for the schema registry: {reasons}"));
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Makes one attempt. Returns the status and the body, or the reason why there is no response.
    /// Fails if no token can be obtained.
    async fn send(
        &self,
        server: &RegistryServer,
        method: &str,
        path: &str,
        body: Bytes,
    ) -> Result<Result<(u16, Bytes), String>, CommandError> {
        let authorization = self.authorization(server).await?;
        let mut headers = vec![("accept", MEDIA_TYPE), ("content-type", MEDIA_TYPE)];
        headers.extend(authorization.as_deref().map(|value| ("authorization", value)));

        let response_bytes_max = RESPONSE_BYTES_MAX;
        let request = HttpRequest { method, path, headers: &headers, body, response_bytes_max };
        let response = server.url.send(request, self.security.tls().map(|tls| tls.config()));
        let timed_out = |_| Err(format!("no response within {} s", ATTEMPT_TIMEOUT.as_secs()));
        Ok(timeout(ATTEMPT_TIMEOUT, response).await.unwrap_or_else(timed_out))
    }

    /// Returns the `Authorization` header for a server, if it gets a login.
    async fn authorization(&self, server: &RegistryServer) -> Result<Option<String>, CommandError> {
        let basic =
            |user_and_password: &str| format!("Basic {}", STANDARD.encode(user_and_password));
        let login = match (&server.login, self.security.login()) {
            (RegistryLogin::Own(login), _) => return Ok(Some(basic(login.expose_secret()))),
            (RegistryLogin::OfBrokers, Some(login)) => login,
            _ => return Ok(None),
        };

        Ok(Some(match login.credentials().await.map_err(CommandError::refused)? {
            ClientCredentials::Plain { user, password }
            | ClientCredentials::Scram { user, password, .. } => {
                basic(&format!("{user}:{}", password.expose_secret()))
            }
            ClientCredentials::Bearer { token, .. } => format!("Bearer {}", token.expose_secret()),
        }))
    }

    fn unavailable_error(&self, reasons: &str) -> CommandError {
        let hint = if self.has_responded {
            "'corelog cluster health' shows whether nodes or the topic _schemas are offline."
        } else {
            "Name the registry with --registry URL. A node serves one if it has the setting \
             registry.listen. For https, the client settings must trust its certificate."
        };
        CommandError {
            code: EXIT_UNREACHABLE,
            message: format!("the schema registry is unavailable: {reasons}"),
            hint: Some(hint.to_owned()),
        }
    }
}

impl RegistryServer {
    /// Returns the JSON of a successful response, or else the error that the response reports.
    fn parse_response(&self, status: u16, body: &[u8]) -> Result<Value, RegistryError> {
        let url = &self.url;
        let response: Value = match serde_json::from_slice(body) {
            Ok(response) if (200..300).contains(&status) => return Ok(response),
            response => response.unwrap_or_default(),
        };

        let code = response["error_code"].as_u64();
        let reported = code.zip(response["message"].as_str());
        let failure = match (status, reported) {
            (401, _) => CommandError {
                hint: Some(self.login_hint().to_owned()),
                ..CommandError::refused(format!("{url} requires a valid login"))
            },
            (_, Some((code, message))) => error_for_code(code, message),
            (_, None) => CommandError {
                hint: Some("Name the registry with --registry URL.".to_owned()),
                ..CommandError::refused(format!(
                    "the response of {url} has the HTTP status {status}, and is not a schema \
                     registry's"
                ))
            },
        };
        Err(RegistryError { code, failure })
    }

    /// Returns the advice for a refused login.
    fn login_hint(&self) -> &'static str {
        match self.login {
            RegistryLogin::None => {
                "Give a login with -F client.properties. The registry gets that of the brokers, or \
                 basic.auth.user.info=USER:PASSWORD."
            }
            RegistryLogin::Withheld if is_loopback(self.url.host()) => {
                "The login was not sent, because any program may listen there. If this is your \
                 registry, name it with --registry or schema.registry.url. basic.auth.user.info \
                 needs the latter."
            }
            RegistryLogin::Withheld => {
                "The login was not sent, because the client settings don't vouch for this URL. Set \
                 schema.registry.url there. If the brokers have TLS, their login needs https or \
                 loopback."
            }
            RegistryLogin::OfBrokers => {
                "It has refused the login of the brokers. If it has logins of its own, set \
                 schema.registry.url and basic.auth.user.info=USER:PASSWORD in the client settings."
            }
            RegistryLogin::Own(_) => "Check basic.auth.user.info, which is USER:PASSWORD.",
        }
    }
}

impl RegistryError {
    /// Returns whether the registry has reported that a subject, version or schema doesn't exist.
    pub(crate) fn is_not_found(&self) -> bool {
        self.code.is_some_and(|code| (NO_SUCH_SUBJECT..=NO_SUCH_SCHEMA).contains(&code))
    }

    /// Returns whether the registry has accepted the login, but denied the request.
    pub(crate) fn is_forbidden(&self) -> bool {
        matches!(self.code, Some(403 | 40300..=40399))
    }

    /// Returns whether a later attempt may succeed: the store has failed (50001), a request has
    /// timed out (50002) or was not forwarded (50003), or a server or its proxy is overloaded.
    fn is_transient(&self, status: u16) -> bool {
        matches!(self.code, Some(50001..=50003)) || matches!(status, 429 | 502..=504)
    }
}

impl From<CommandError> for RegistryError {
    fn from(failure: CommandError) -> Self {
        Self { code: None, failure }
    }
}

impl From<RegistryError> for CommandError {
    fn from(error: RegistryError) -> Self {
        error.failure
    }
}

/// Chooses the exit code and the hint for one of Confluent's error codes.
pub(crate) fn error_for_code(code: u64, message: &str) -> CommandError {
    let hint = match code {
        40301 => {
            "An administrator allows it with 'corelog acl allow USER --operation OPERATION' and \
             --subject or --cluster. The subjects T-key and T-value belong to the topic T."
        }
        NO_SUCH_SUBJECT => "'corelog schema list' shows the subjects.",
        40402 => "'corelog schema list SUBJECT' shows its versions.",
        40404 | 40406 => "--permanent removes it for good.",
        40405 | NOT_SOFT_DELETED => "Delete it without --permanent first.",
        409 | 40901 => {
            "Change the schema, or the level that 'corelog schema compatibility --subject SUBJECT' \
             shows."
        }
        42206 => "Delete the versions that reference it first.",
        _ => "",
    };

    // These report an invalid schema, version, level, mode or subject.
    let is_invalid = matches!(code, INVALID_SCHEMA..=42204 | 42208);
    CommandError {
        code: if is_invalid { EXIT_USAGE } else { EXIT_REFUSED },
        message: escape_line(&format!("{message} (error {code})")),
        hint: (!hint.is_empty()).then(|| hint.to_owned()),
    }
}

pub(super) fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// Percent-encodes a subject for a path or a query.
pub(crate) fn encode_subject(subject: &str) -> String {
    const ESCAPED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(subject, ESCAPED).to_string()
}

/// Returns the error for a successful response that lacks what the interface promises.
pub(crate) fn malformed_response(missing: &str) -> CommandError {
    CommandError::refused(format!("the schema registry's response has no valid {missing}"))
}
