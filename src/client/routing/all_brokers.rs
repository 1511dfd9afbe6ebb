//! Requests that go to every broker, such as ListGroups.

use corelog_base::NodeId;

use super::backoff::Backoff;
use crate::{Broker, Client, Error, TopicFilter};

/// The rows from all brokers that responded, and each broker that failed with its error.
pub(crate) type PartialListing<T> = (Vec<T>, Vec<(Broker, Error)>);

impl Client {
    /// Calls `list` for every broker in turn, and collects the rows and the failures.
    ///
    /// After a retriable failure, all brokers are listed again. The failed broker may have left the
    /// cluster, and its groups or transactions may have moved to another coordinator.
    ///
    /// # Errors
    /// If the list of brokers cannot be fetched.
    pub(crate) async fn list_from_all_brokers<T, F>(
        &self,
        list: impl Fn(NodeId) -> F,
    ) -> Result<PartialListing<T>, Error>
    where
        F: Future<Output = Result<Vec<T>, Error>>,
    {
        let mut backoff = Backoff::new(self);
        loop {
            let mut all_rows = Vec::new();
            let mut failed = Vec::new();
            for (node, broker) in self.metadata(TopicFilter::None).await?.brokers {
                match list(node).await {
                    Ok(rows) => all_rows.extend(rows),
                    Err(error) => failed.push((broker, error)),
                }
            }

            let is_permanent = |(_, error): &&(Broker, Error)| !error.is_retriable();
            // A permanent error takes precedence, because it ends the retries.
            let Some((_, worst)) = failed.iter().find(is_permanent).or(failed.first()) else {
                return Ok((all_rows, failed));
            };
            if backoff.wait_to_retry(worst.clone()).await.is_err() {
                return Ok((all_rows, failed));
            }
        }
    }
}

/// Returns the rows of a listing in which no broker failed.
///
/// # Errors
/// The error of the first broker that failed.
pub(crate) fn require_complete<T>(listing: PartialListing<T>) -> Result<Vec<T>, Error> {
    let (rows, failed) = listing;
    match failed.into_iter().next() {
        Some((broker, error)) => Err(error.with_context(format_args!("broker {}", broker.node))),
        None => Ok(rows),
    }
}
