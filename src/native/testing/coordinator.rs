//! The coordinator of one transactional id, in memory.

use std::collections::VecDeque;

use bytes::Bytes;
use corelog_wire::kafka::ErrorCode;
use corelog_wire::native::groups::FindCoordinatorResponse;
use corelog_wire::native::transactions::*;
use corelog_wire::native::{Api, Meta, encode};

use super::fake::Fate;

/// The epochs of an id are used up after so many.
const EPOCHS: i16 = 4;

#[derive(Default)]
pub(crate) struct Transactions {
    /// What becomes of the next EndTransaction requests, one each.
    pub fates: VecDeque<Fate>,
    /// All later ones are refused.
    pub is_loading: bool,
    /// Whether each transaction that has ended was committed.
    pub ended: Vec<bool>,
    /// How many epochs were given out.
    epochs: i16,
    /// The end that may be asked for again.
    last: Option<(Producer, bool)>,
}

impl Transactions {
    fn producer(&self) -> Producer {
        Producer {
            id: i64::from(self.epochs / EPOCHS),
            epoch: self.epochs % EPOCHS,
        }
    }

    /// A new producer takes the id.
    pub(crate) fn fence(&mut self) {
        self.epochs += 1;
        self.last = None;
    }

    pub(crate) fn time_out(&mut self) {
        self.end(self.producer(), false);
    }

    fn end(&mut self, producer: Producer, commit: bool) -> ErrorCode {
        if producer == self.producer() {
            self.epochs += 1;
            self.last = Some((producer, commit));
            self.ended.push(commit);
        }
        match self.last.filter(|(last, _)| *last == producer) {
            Some((_, committed)) if committed == commit => ErrorCode::NONE,
            Some((_, true)) => ErrorCode::INVALID_TXN_STATE,
            _ => ErrorCode::PRODUCER_FENCED,
        }
    }

    /// None if the connection is to break.
    pub(super) fn answer(&mut self, api: Api, meta: &Meta) -> Option<Vec<Bytes>> {
        let correlation = meta.header().correlation;
        let frame = match api {
            Api::FindCoordinator => {
                let response = FindCoordinatorResponse {
                    error: 0,
                    message: String::new(),
                    node: 3,
                    core: 0,
                };
                encode(correlation, 0, &response, vec![])
            }
            Api::InitTransactions => {
                self.fence();
                let response = InitTransactionsResponse {
                    error: 0,
                    producer: self.producer(),
                };
                encode(correlation, 0, &response, vec![])
            }
            _ => {
                let error = self.asked_to_end(meta)?.0;
                let response = EndTransactionResponse {
                    error,
                    producer: self.producer(),
                };
                encode(correlation, 0, &response, vec![])
            }
        };
        Some(frame.unwrap())
    }

    fn asked_to_end(&mut self, meta: &Meta) -> Option<ErrorCode> {
        let asked = meta.read::<EndTransactionRequest>().unwrap();
        let producer = Producer {
            id: asked.producer.id.to_native(),
            epoch: asked.producer.epoch.to_native(),
        };
        match self.fates.pop_front() {
            None if self.is_loading => Some(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS),
            None | Some(Fate::Sound) => Some(self.end(producer, asked.commit)),
            Some(Fate::Refused(code)) => Some(code),
            Some(Fate::Lost) => None,
            Some(Fate::Unanswered) => {
                self.end(producer, asked.commit);
                None
            }
        }
    }
}
