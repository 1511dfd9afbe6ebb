//! The metrics of the clients that cause the most load.

use std::collections::HashMap;
use std::sync::Arc;

use corelog_front::{ClientCost, ClientName};
use corelog_metrics::{ClientMetrics, NAMED_ROWS_MAX, OTHER_ROW_NAME, Ranking, RankingCandidate};

use super::sampling::IntervalSample;

/// How long a disconnected client keeps its row, so that a scrape sees its last requests.
const DISCONNECTED_SECONDS_MAX: f64 = 300.0;
/// The approximate CPU time to send one byte. A request's measured time doesn't include it.
const SECONDS_PER_SENT_BYTE: f64 = 0.3e-9;

/// Sums each client's usage over all cores, and selects the clients that get their own row.
pub(super) struct ClientAggregator {
    ranking: Ranking<Arc<ClientName>>,
    /// The clients that have their own row: the seconds since each was last sampled, and a zero
    /// cost that holds its last address.
    named: HashMap<Arc<ClientName>, (f64, ClientCost)>,
    /// Whether the row that sums all other clients exists. Once it appears, it stays.
    has_rest_row: bool,
}

impl ClientAggregator {
    pub(super) fn new() -> Self {
        Self { ranking: Ranking::new(NAMED_ROWS_MAX), named: HashMap::new(), has_rest_row: false }
    }

    /// Returns the rows for an interval of `seconds`: the costliest clients, then the sum of the
    /// rest.
    pub(super) fn aggregate(
        &mut self,
        seconds: f64,
        cores: &[IntervalSample],
    ) -> Vec<ClientMetrics> {
        let mut clients = std::mem::take(&mut self.named);
        let mut rest = ClientCost::default();
        clients.values_mut().for_each(|(absent_seconds, _)| *absent_seconds += seconds);

        for (name, cost) in cores.iter().flat_map(|core| &core.requests.clients) {
            let Some(name) = name else {
                add_cost(&mut rest, cost);
                continue;
            };
            let (absent_seconds, sum) = clients.entry(Arc::clone(name)).or_default();
            *absent_seconds = 0.0;
            add_cost(sum, cost);
        }
        clients.retain(|_, (absent_seconds, _)| *absent_seconds <= DISCONNECTED_SECONDS_MAX);

        let rows = clients.into_iter().map(|(name, (absent_seconds, cost))| RankingCandidate {
            key: Arc::clone(&name),
            size: 0.0,
            activity: cost.busy.as_secs_f64() + cost.sent_bytes as f64 * SECONDS_PER_SENT_BYTE,
            row: (name, absent_seconds, cost),
        });
        let (named, others) = self.ranking.split(seconds, rows);
        others.iter().for_each(|(.., cost)| add_cost(&mut rest, cost));
        self.has_rest_row |= rest.requests > 0;

        let mut metrics = Vec::new();
        for (name, absent_seconds, cost) in named {
            metrics.push(client_row(name.principal.as_str(), &name.id, &cost));
            let idle = ClientCost { address: cost.address, ..ClientCost::default() };
            self.named.insert(name, (absent_seconds, idle));
        }

        rest.address = None;
        metrics
            .extend(self.has_rest_row.then(|| client_row(OTHER_ROW_NAME, OTHER_ROW_NAME, &rest)));
        metrics
    }
}

/// Adds `cost` to `sum`, and keeps the most recent address.
fn add_cost(sum: &mut ClientCost, cost: &ClientCost) {
    sum.address = cost.address.or(sum.address);
    sum.connections += cost.connections;
    sum.requests += cost.requests;
    sum.received_bytes += cost.received_bytes;
    sum.sent_bytes += cost.sent_bytes;
    sum.produce_requests += cost.produce_requests;
    sum.produce_bytes += cost.produce_bytes;
    sum.busy += cost.busy;
}

/// Converts a client's usage to its row of metrics.
fn client_row(principal: &str, client_id: &str, cost: &ClientCost) -> ClientMetrics {
    ClientMetrics {
        principal: principal.to_owned(),
        client_id: client_id.to_owned(),
        address: cost.address.map(|ip| ip.to_string()).unwrap_or_default(),
        connections: cost.connections,
        requests: cost.requests,
        received_bytes: cost.received_bytes,
        sent_bytes: cost.sent_bytes,
        produce_requests: cost.produce_requests,
        produce_bytes: cost.produce_bytes,
        busy_seconds: cost.busy.as_secs_f64(),
    }
}
