//! Questions to every broker.

use corelog_base::NodeId;

use crate::backoff::Backoff;
use crate::{Broker, Client, Error, TopicFilter};

/// What brokers have answered, and those that did not answer.
pub(crate) type Answers<T> = (Vec<T>, Vec<(Broker, Error)>);

impl Client {
    /// Asks every broker. If one fails and that may pass, all are asked again: what it coordinated may have
    /// moved to another one, and it may have left the cluster.
    ///
    /// # Errors
    /// If the cluster can't be asked who its brokers are.
    pub(crate) async fn ask_each<T, F>(
        &self,
        ask: impl Fn(NodeId) -> F,
    ) -> Result<Answers<T>, Error>
    where
        F: Future<Output = Result<Vec<T>, Error>>,
    {
        let mut backoff = Backoff::new(self);
        loop {
            let mut found = Vec::new();
            let mut failed = Vec::new();
            for (node, broker) in self.metadata(TopicFilter::None).await?.brokers {
                match ask(node).await {
                    Ok(rows) => found.extend(rows),
                    Err(error) => failed.push((broker, error)),
                }
            }
            let lasts = |(_, error): &&(Broker, Error)| !error.is_retriable();
            let Some((_, worst)) = failed.iter().find(lasts).or(failed.first()) else {
                return Ok((found, failed));
            };
            if backoff.again(worst.clone()).await.is_err() {
                return Ok((found, failed));
            }
        }
    }
}

/// All answers, or why there is none of one broker.
///
/// # Errors
/// The first that failed.
pub(crate) fn whole<T>((found, failed): Answers<T>) -> Result<Vec<T>, Error> {
    match failed.into_iter().next() {
        Some((broker, error)) => Err(error.of(format_args!("broker {}", broker.node))),
        None => Ok(found),
    }
}
