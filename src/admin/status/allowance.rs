//! A viewer's quotas. It shares them with its principal's clients on this node, and has no client id.

use std::future::poll_fn;
use std::pin::pin;
use std::time::Duration;

use corelog_base::Monotonic;
use corelog_cluster::QuotaKind;
use corelog_front::Account;
use corelog_front::Viewer;
use tokio::time::{Instant, sleep};

use super::desk::Desk;
use super::errand::Errand;
use super::refusal::Refusal;

/// A request with a longer wait is refused.
const WAIT_MAX: Duration = Duration::from_secs(3);
/// Stands for the work that cores and other nodes do for one request.
const REQUEST_OVERHEAD: Duration = Duration::from_micros(100);

impl Desk {
    /// Charges the request quota with the time for which a request holds this thread. Waiting is free, and a refusal is not.
    pub(crate) async fn metered(
        &self,
        viewer: &Viewer,
        request: impl Future<Output = Result<String, Refusal>>,
    ) -> Result<String, Refusal> {
        self.admit(viewer, QuotaKind::Request).await?;
        let (account, now) = self.account(viewer).await?;
        let mut request = pin!(request);
        let began = Instant::now();
        account.charge_quietly(now, QuotaKind::Request, REQUEST_OVERHEAD.as_secs_f64());
        // Each step is charged at once, because the viewer may leave before the answer.
        poll_fn(move |cx| {
            let start = Instant::now();
            let polled = request.as_mut().poll(cx);
            let seconds = start.elapsed().as_secs_f64();
            account.charge_quietly(now + began.elapsed(), QuotaKind::Request, seconds);
            polled
        })
        .await
    }

    /// Waits until the viewer's present debt is paid.
    pub(super) async fn admit(&self, viewer: &Viewer, kind: QuotaKind) -> Result<(), Refusal> {
        let (account, debt) = self.check_debt(viewer, kind).await?;
        if !debt.is_zero() {
            account.note_wait(kind, debt);
            sleep(debt).await;
        }
        Ok(())
    }

    /// Refuses a viewer whose debt is too large to wait for.
    pub(super) async fn check_debt(
        &self,
        viewer: &Viewer,
        kind: QuotaKind,
    ) -> Result<(Account, Duration), Refusal> {
        let (account, now) = self.account(viewer).await?;
        let debt = account.debt(now, kind);
        if debt > WAIT_MAX {
            return Err(Refusal::Throttled(format!(
                "{} has used up its quota {}: try again in {} s",
                viewer.principal.as_str(),
                kind.key(),
                debt.as_secs()
            )));
        }
        Ok((account, debt))
    }

    /// Says how long it takes until the amount is paid for.
    pub(super) async fn charge(
        &self,
        viewer: &Viewer,
        kind: QuotaKind,
        amount: f64,
    ) -> Result<Duration, Refusal> {
        let (account, now) = self.account(viewer).await?;
        Ok(account.charge_quietly(now, kind, amount))
    }

    async fn account(&self, viewer: &Viewer) -> Result<(Account, Monotonic), Refusal> {
        let image = self.image().await?;
        let now = self.ask(Errand::Now).await?;
        let account = Account::default();
        let ledger = &self.attached()?.ledger;
        account.update(now, image.quotas(), ledger, viewer.principal.clone());
        Ok((account, now))
    }
}
