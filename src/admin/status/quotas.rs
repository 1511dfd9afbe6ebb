//! Applies client quotas to viewers of the status page. A viewer has no client id, and shares its
//! quotas with its principal's clients on this node.

use std::future::poll_fn;
use std::pin::pin;
use std::time::Duration;

use corelog_base::Monotonic;
use corelog_cluster::QuotaKind;
use corelog_front::ClientIdentity;
use corelog_front::QuotaAccount;
use tokio::time::{Instant, sleep};

use super::error::StatusError;
use super::service::StatusService;

/// The longest that a quota delays a request. A request that would wait longer is rejected.
const THROTTLE_TIME_MAX: Duration = Duration::from_secs(3);
/// The fixed charge per request, which stands for the work of the cores and the other nodes.
const REQUEST_OVERHEAD: Duration = Duration::from_micros(100);

impl StatusService {
    /// Runs `request` once the viewer's request quota allows, and charges the time for which it
    /// occupies this thread. Time spent waiting is free, but a failed request is charged too.
    pub(crate) async fn with_request_quota(
        &self,
        viewer: &ClientIdentity,
        request: impl Future<Output = Result<String, StatusError>>,
    ) -> Result<String, StatusError> {
        self.wait_for_quota(viewer, QuotaKind::Request).await?;
        let (account, now) = self.quota_account(viewer).await?;

        let mut request = pin!(request);
        let request_start = Instant::now();
        account.charge_without_throttling(now, QuotaKind::Request, REQUEST_OVERHEAD.as_secs_f64());

        // Charge after each poll, because the viewer may disconnect before the response.
        poll_fn(move |cx| {
            let poll_start = Instant::now();
            let polled = request.as_mut().poll(cx);
            let seconds = poll_start.elapsed().as_secs_f64();
            account.charge_without_throttling(
                now + request_start.elapsed(),
                QuotaKind::Request,
                seconds,
            );
            polled
        })
        .await
    }

    /// Sleeps for the viewer's current throttle time. Fails at once if that exceeds
    /// [`THROTTLE_TIME_MAX`].
    pub(super) async fn wait_for_quota(
        &self,
        viewer: &ClientIdentity,
        kind: QuotaKind,
    ) -> Result<(), StatusError> {
        let (account, throttle_time) = self.check_quota(viewer, kind).await?;
        if !throttle_time.is_zero() {
            account.record_throttle_time(kind, throttle_time);
            sleep(throttle_time).await;
        }
        Ok(())
    }

    /// Returns the viewer's quota account and current throttle time. Fails if that time exceeds
    /// [`THROTTLE_TIME_MAX`].
    pub(super) async fn check_quota(
        &self,
        viewer: &ClientIdentity,
        kind: QuotaKind,
    ) -> Result<(QuotaAccount, Duration), StatusError> {
        let (account, now) = self.quota_account(viewer).await?;
        let throttle_time = account.debt(now, kind);
        if throttle_time > THROTTLE_TIME_MAX {
            return Err(StatusError::Throttled(format!(
                "{} has used up its quota {}: try again in {} s",
                viewer.principal.as_str(),
                kind.key(),
                throttle_time.as_secs()
            )));
        }

        Ok((account, throttle_time))
    }

    /// Charges `amount` to one of the viewer's quotas, and returns the resulting throttle time.
    pub(super) async fn charge_quota(
        &self,
        viewer: &ClientIdentity,
        kind: QuotaKind,
        amount: f64,
    ) -> Result<Duration, StatusError> {
        let (account, now) = self.quota_account(viewer).await?;
        Ok(account.charge_without_throttling(now, kind, amount))
    }

    /// Returns a quota account for the viewer's principal, and the current time on the clock that
    /// quotas use.
    async fn quota_account(
        &self,
        viewer: &ClientIdentity,
    ) -> Result<(QuotaAccount, Monotonic), StatusError> {
        let image = self.fetch_image().await?;
        let now = self.call_core(async |broker| broker.runtime().now()).await?;
        let account = QuotaAccount::default();
        let ledger = &self.broker_context()?.ledger;
        account.update(now, image.quotas(), ledger, viewer.principal.clone());
        Ok((account, now))
    }
}
