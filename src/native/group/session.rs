//! A member's background task, from joining to leaving.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use corelog_base::entropy;
use corelog_wire::native::Outbound;
use corelog_wire::native::groups::Member;
use tokio::sync::{Mutex, oneshot};
use tokio::time::{Instant, sleep};

use super::builder::{Commit, Settings};
use crate::consumer::Options;
use crate::coordinator::Coordinator;
use crate::group_offsets::Part;
use crate::membership::{Claim, Membership, Polling, Shared, Stage};
use crate::reply::Reply;
use crate::{Client, Error};

/// How often the consumer is asked whether it is polled. It may leave up to twice this late.
const POLL_CHECK_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// The pause after an error that the application is told.
const REPORT_PAUSE: Duration = Duration::from_secs(1);

pub(super) struct Session {
    pub client: Client,
    coordinator: Coordinator,
    pub settings: Settings,
    pub options: Options,
    pub shared: Arc<Shared>,
    /// Held while a commit is under way, so that neither a later commit nor a release overtakes it.
    pub committing: Mutex<()>,
}

impl Session {
    pub(super) fn new(client: Client, settings: Settings, options: Options) -> Self {
        let member = Member {
            group: settings.group.clone(),
            id: new_member_id(),
            epoch: 0,
            instance: settings.instance.clone(),
        };
        Self {
            coordinator: Coordinator::of_group(&client, &settings.group),
            client,
            settings,
            options,
            shared: Arc::new(Shared::new(member)),
            committing: Mutex::new(()),
        }
    }

    /// Runs until `stop` brings the last offsets, or its sender is dropped. Then it commits, and leaves.
    pub(super) async fn run(
        self: Arc<Self>,
        stop: oneshot::Receiver<Vec<Part>>,
    ) -> Result<(), Error> {
        let work = async {
            let last = tokio::select! {
                last = stop => last.unwrap_or_default(),
                never = self.start_partitions() => match never {},
                never = self.commit_and_release() => match never {},
                never = self.ask_for_polls() => match never {},
                never = self.ask_for_commits() => match never {},
            };
            self.commit(last).await?;
            self.commit_due().await
        };
        // The heartbeats go on during the last commit.
        let committed = tokio::select! {
            committed = work => committed,
            never = self.stay() => match never {},
        };
        self.shared.change(Membership::lose_all);
        committed.and(self.leave().await)
    }

    /// Also waits for the first partitions to start, so that `Latest` is not later than the return of `build`. It doesn't
    /// wait for an open transaction, which this very application may be about to abort.
    pub(super) async fn until_joined(&self) -> Result<(), Error> {
        fn is_over(membership: &Membership) -> bool {
            let is_awaited = |c: &Claim| c.needs_start() && !matches!(c.stage, Stage::Unstable);
            let is_starting = membership.claims.values().any(is_awaited);
            membership.error.is_some() || (membership.member.epoch > 0 && !is_starting)
        }
        self.shared.until(is_over).await;
        self.shared.change(|membership| {
            membership.polling = Polling::Active;
            // An offline partition doesn't keep a member from reading the others.
            let is_fatal = |error: &Error| membership.member.epoch == 0 || !error.is_retriable();
            membership.error.take().filter(is_fatal).map_or(Ok(()), Err)
        })
    }

    /// See [`Coordinator::call`]. It is boxed, because it may connect: that future is large, and the task has several.
    pub(super) fn call<'a, T: Send + 'a>(
        &'a self,
        request: &'a (impl Outbound + Sync),
        held: Duration,
        read: impl FnOnce(&Reply) -> Result<T, Error> + Send + 'a,
    ) -> Pin<Box<dyn Future<Output = Result<T, Error>> + Send + 'a>> {
        Box::pin(self.coordinator.call(request, held, read))
    }

    /// Leaves an error for the next poll, and pauses.
    pub(super) async fn report(&self, error: Error) {
        self.shared
            .announce(|membership| membership.error = Some(error));
        sleep(REPORT_PAUSE).await;
    }

    /// The question wakes a consumer that waits for records, so it answers at once.
    async fn ask_for_polls(&self) -> Infallible {
        let limit = self.settings.poll_interval_max;
        loop {
            sleep(POLL_CHECK_INTERVAL_MAX.min(limit / 8)).await;
            self.shared.announce(|membership| {
                membership.polling = match membership.polling {
                    Polling::Active => Polling::Asked(Instant::now()),
                    Polling::Asked(since) if since.elapsed() >= limit => Polling::Overdue,
                    same => same,
                };
            });
        }
    }

    /// Only a poll knows that the records before it were processed.
    async fn ask_for_commits(&self) -> Infallible {
        let Commit::Every(interval) = self.settings.commit else {
            return std::future::pending().await;
        };
        loop {
            sleep(interval).await;
            self.shared
                .announce(|membership| membership.is_commit_due = true);
        }
    }
}

pub(super) fn new_member_id() -> String {
    format!("{:016x}{:016x}", entropy(), entropy())
}
