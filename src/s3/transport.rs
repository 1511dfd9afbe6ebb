//! The HTTP client under `object_store`: pooled connections, deadlines, and bounded responses.

use std::error::Error;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};
use hyper::header::{CONTENT_LENGTH, HeaderValue, RANGE, USER_AGENT};
use hyper::{Method, StatusCode};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::{CaptureConnection, capture_connection};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use object_store::aws::AmazonS3Builder;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::{ClientOptions, RetryConfig};
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::dialer::{Dialer, abort_connection};
use crate::failure::{ErrorResponse, HttpFailure, causes, xml_text};
use crate::upload_body::UploadBody;

/// The time without progress after which a request fails. A deadline for the whole request would
/// fail every upload on a slow link.
const STALL_TIME_MAX: Duration = Duration::from_secs(30);
/// How long an unused connection is kept. A request fails if the server closes its connection at
/// the same moment, so this is below the 5 s after which many servers do.
const IDLE_TIME_MAX: Duration = Duration::from_secs(4);
const IDLE_CONNECTIONS_MAX: usize = 32;
/// The largest response other than an object's range. A listing has 1,000 keys of at most 1 KiB.
const DOCUMENT_BYTES_MAX: usize = 4 << 20;

/// A pool of HTTP connections. Each status other than a success becomes an [`HttpFailure`].
#[derive(Clone, Debug)]
pub(crate) struct HttpTransport(Client<Dialer, UploadBody>);

impl HttpTransport {
    pub(crate) fn new(dialer: Dialer) -> Self {
        let pool = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIME_MAX)
            .pool_max_idle_per_host(IDLE_CONNECTIONS_MAX)
            .build(dialer);
        Self(pool)
    }

    /// Returns a builder that uses this transport, and doesn't retry. The caller must give it
    /// credentials, or it falls back to the metadata service.
    pub(crate) fn store_builder(&self) -> AmazonS3Builder {
        AmazonS3Builder::new()
            .with_http_connector(self.clone())
            .with_retry(RetryConfig {
                max_retries: 0,
                ..RetryConfig::default()
            })
            .with_disable_bulk_delete(true)
    }

    /// Sends a request and reads its response. Notifies `progress` of each chunk transferred.
    async fn exchange(
        &self,
        mut request: HttpRequest,
        progress: &Arc<Notify>,
    ) -> Result<HttpResponse, HttpFailure> {
        let range_bytes = request.headers().get(RANGE).and_then(range_bytes);
        let is_listing = request
            .uri()
            .query()
            .is_some_and(|query| query.contains("list-type="));
        let agent = HeaderValue::from_static(concat!("corelog/", env!("CARGO_PKG_VERSION")));
        request.headers_mut().insert(USER_AGENT, agent);
        // hyper omits the length of an empty body, which servers may answer with 411.
        if [Method::PUT, Method::POST].contains(request.method()) {
            let length = request.body().content_length().into();
            request.headers_mut().insert(CONTENT_LENGTH, length);
        }
        let mut request = request.map(|parts| UploadBody::new(parts, Arc::clone(progress)));
        let mut guard = AbortOnDrop(Some(capture_connection(&mut request)));
        let response = self
            .0
            .request(request)
            .await
            .map_err(|error| classify(&error))?;
        // The body holds the other reference until it is sent. A server may answer before that.
        if Arc::strong_count(progress) == 1 {
            guard.0 = None;
        }
        let (head, body) = response.into_parts();
        if range_bytes.is_some()
            && [StatusCode::OK, StatusCode::RANGE_NOT_SATISFIABLE].contains(&head.status)
        {
            return Err(HttpFailure::RangeNotServed);
        }
        if !head.status.is_success() {
            let body = read_body(body, DOCUMENT_BYTES_MAX, progress).await?;
            return Err(HttpFailure::Status(Box::new(ErrorResponse::parse(
                head.status,
                &head.headers,
                &body,
            ))));
        }
        let body = read_body(body, range_bytes.unwrap_or(DOCUMENT_BYTES_MAX), progress).await?;
        if is_listing {
            check_listing(&String::from_utf8_lossy(&body))?;
        }
        Ok(HttpResponse::from_parts(head, body.into()))
    }
}

impl HttpConnector for HttpTransport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for HttpTransport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let progress = Arc::default();
        let result = until_stalled(self.exchange(request, &progress), &progress).await;
        result
            .flatten()
            .map_err(|failure| HttpError::new(HttpErrorKind::Unknown, failure))
    }
}

/// A guard that closes the connection of an unfinished request. Otherwise hyper would keep the
/// connection and the whole upload for as long as a hanging server doesn't read.
struct AbortOnDrop(Option<CaptureConnection>);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        if let Some(captured) = &self.0
            && let Some(connection) = &*captured.connection_metadata()
        {
            abort_connection(connection);
        }
    }
}

/// Runs `work`, unless `progress` goes without a notification for [`STALL_TIME_MAX`].
async fn until_stalled<T>(
    work: impl Future<Output = T>,
    progress: &Notify,
) -> Result<T, HttpFailure> {
    let mut work = pin!(work);
    loop {
        tokio::select! {
            biased;
            result = &mut work => return Ok(result),
            waited = timeout(STALL_TIME_MAX, progress.notified()) => {
                waited.map_err(|_| HttpFailure::Stalled(STALL_TIME_MAX))?;
            }
        }
    }
}

async fn read_body(
    mut body: Incoming,
    bytes_max: usize,
    progress: &Notify,
) -> Result<Vec<u8>, HttpFailure> {
    const TOO_LARGE: HttpFailure = HttpFailure::Malformed("sends a response that is too large");
    let announced = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
    let mut bytes = Vec::new();
    bytes
        .try_reserve_exact(announced.min(bytes_max))
        .map_err(|_| TOO_LARGE)?;
    while let Some(frame) = body.frame().await {
        let chunk = frame
            .map_err(|error| classify(&error))?
            .into_data()
            .unwrap_or_default();
        if chunk.len() > bytes_max - bytes.len() {
            return Err(TOO_LARGE);
        }
        bytes.extend_from_slice(&chunk);
        progress.notify_one();
    }
    Ok(bytes)
}

/// Returns the number of bytes that a `Range` header requests.
fn range_bytes(header: &HeaderValue) -> Option<usize> {
    match header
        .to_str()
        .ok()?
        .strip_prefix("bytes=")?
        .split_once('-')?
    {
        ("", suffix) => suffix.parse().ok(),
        (first, last) => last
            .parse::<usize>()
            .ok()?
            .saturating_add(1)
            .checked_sub(first.parse().ok()?),
    }
}

/// Refuses documents that `object_store` would take for an empty or a complete listing, such as
/// any web page.
fn check_listing(document: &str) -> Result<(), HttpFailure> {
    if !document.contains("<ListBucketResult") {
        return Err(HttpFailure::Malformed(
            "does not answer as an S3 server: check --endpoint and --addressing",
        ));
    }
    let is_truncated = xml_text(document, "IsTruncated").is_some_and(|text| text == "true");
    if is_truncated && xml_text(document, "NextContinuationToken").is_none() {
        return Err(HttpFailure::Malformed("does not support ListObjectsV2"));
    }
    Ok(())
}

/// Converts an error of hyper or of its pool.
fn classify(error: &(dyn Error + 'static)) -> HttpFailure {
    if let Some(failure) = HttpFailure::find(error) {
        failure.clone()
    } else if causes(error).any(|cause| cause.downcast_ref().is_some_and(hyper::Error::is_parse)) {
        HttpFailure::Malformed(
            "does not speak HTTP: check the port, and whether the URL should start with https://",
        )
    } else {
        HttpFailure::Interrupted(causes(error).last().unwrap_or(error).to_string())
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_request_fails_only_once_it_makes_no_progress() {
        let progress = Notify::new();
        let start = Instant::now();
        let slow_then_stuck = async {
            for _ in 0..10 {
                sleep(STALL_TIME_MAX / 2).await;
                progress.notify_one();
            }
            std::future::pending::<()>().await;
        };
        let result = until_stalled(slow_then_stuck, &progress).await;
        assert_eq!(result.unwrap_err().to_string(), "has not responded for 30s");
        assert_eq!(start.elapsed().as_secs(), STALL_TIME_MAX.as_secs() * 6);
    }
}
