//! The figures of the clients that cost most.

use std::collections::HashMap;
use std::sync::Arc;

use corelog_front::{ClientCost, ClientName};
use corelog_metrics::{ClientFigures, NAMED_MAX, REST, Ranked, Ranking};

use super::sampling::Interval;

/// A client without a connection is named for so many seconds more, so that a scrape sees its last requests.
const GONE_SECONDS_MAX: f64 = 300.0;
/// A core needs about so many seconds to send a byte. That work lies outside of a request's own time.
const SECONDS_PER_SENT_BYTE: f64 = 0.3e-9;

pub(super) struct Clients {
    ranking: Ranking<Arc<ClientName>>,
    /// The named ones: for how many seconds each has been gone, and where it was.
    named: HashMap<Arc<ClientName>, (f64, ClientCost)>,
    /// Once there was a rest, its row stays.
    has_rest: bool,
}

impl Clients {
    pub(super) fn new() -> Self {
        Self {
            ranking: Ranking::new(NAMED_MAX),
            named: HashMap::new(),
            has_rest: false,
        }
    }

    pub(super) fn figures(&mut self, seconds: f64, cores: &[Interval]) -> Vec<ClientFigures> {
        let mut all = std::mem::take(&mut self.named);
        let mut rest = ClientCost::default();
        all.values_mut().for_each(|(gone, _)| *gone += seconds);
        for (name, cost) in cores.iter().flat_map(|core| &core.requests.clients) {
            let Some(name) = name else {
                add(&mut rest, cost);
                continue;
            };
            let (gone, sum) = all.entry(Arc::clone(name)).or_default();
            *gone = 0.0;
            add(sum, cost);
        }
        all.retain(|_, (gone, _)| *gone <= GONE_SECONDS_MAX);
        let rows = all.into_iter().map(|(name, (gone, cost))| Ranked {
            key: Arc::clone(&name),
            size: 0.0,
            activity: cost.busy.as_secs_f64() + cost.sent_bytes as f64 * SECONDS_PER_SENT_BYTE,
            row: (name, gone, cost),
        });
        let (named, others) = self.ranking.split(seconds, rows);
        others.iter().for_each(|(.., cost)| add(&mut rest, cost));
        self.has_rest |= rest.requests > 0;
        let mut figures = Vec::new();
        for (name, gone, cost) in named {
            figures.push(row(name.principal.as_str(), &name.id, &cost));
            let idle = ClientCost {
                address: cost.address,
                ..ClientCost::default()
            };
            self.named.insert(name, (gone, idle));
        }
        rest.address = None;
        figures.extend(self.has_rest.then(|| row(REST, REST, &rest)));
        figures
    }
}

fn add(sum: &mut ClientCost, cost: &ClientCost) {
    sum.address = cost.address.or(sum.address);
    sum.connections += cost.connections;
    sum.requests += cost.requests;
    sum.received_bytes += cost.received_bytes;
    sum.sent_bytes += cost.sent_bytes;
    sum.produce_requests += cost.produce_requests;
    sum.produce_bytes += cost.produce_bytes;
    sum.busy += cost.busy;
}

fn row(principal: &str, client_id: &str, cost: &ClientCost) -> ClientFigures {
    ClientFigures {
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
