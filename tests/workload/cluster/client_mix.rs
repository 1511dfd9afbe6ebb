//! Chooses the clients of a run, starts them, and waits for them to finish.

use corelog_base::Random;
use corelog_history::{Process, View};
use corelog_rt::local::Receiver;
use corelog_rt::timeout;

use super::client::{self, Context};
use super::run::{Cluster, HEALED_WITHIN, Setting};

/// The kinds of clients that a run can have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Work/*>ClientKind*/ {
    /// A producer without idempotence.
    Produce/*>PlainProducer*/,
    Number/*>IdempotentProducer*/,
    Consume/*>Consumer*/(View),
    /// A client that sends DeleteRecords.
    Trim/*>Trimmer*/,
    Commit/*>OffsetCommitter*/,
    Transact/*>TransactionalProducer*/,
    Share/*>ShareConsumer*/,
}

/// A handle to the task of a client.
pub(super) struct Client/*>RunningClient*/ {
    /// The client's identity in the history.
    process: Process,
    pub work/*>kind*/: Work,
    /// Resolves when the client has finished.
    ended: Receiver<()>,
}

/// The clients that every run has.
const ALWAYS/*>BASE_CLIENTS*/: [Work; 4] = [
    Work::Number,
    Work::Consume(View::All),
    Work::Consume(View::Committed),
    Work::Trim,
];

/// Additional producers, which need no coordinator.
const PLAIN/*>EXTRA_PRODUCERS*/: [Work; 2] = [Work::Produce, Work::Number];

/// The clients that need a group, transaction or share coordinator.
const COORDINATED/*>COORDINATOR_CLIENTS*/: [Work; 5] = [
    Work::Commit,
    Work::Transact,
    Work::Transact,
    Work::Share,
    Work::Share,
];

/// The share of the runs with several nodes that use coordinators.
const COORDINATED_SHARE/*>COORDINATOR_RUNS_PER_MILLE*/: u64 = 400;

/// Chooses the clients of a run. Each seed has its own mix, because one kind of client may hide a
/// bug that another would find.
pub(super) fn choose(options: &Setting, random: &mut Random) -> Vec<Work> {
    let mut kinds = ALWAYS.to_vec();
    // Topics of coordinators are always flushed, and a share group waits for every record.
    let may_coordinate = !options.is_written && !options.rots;
    if options.nodes == 1 {
        kinds.extend(PLAIN);
        let optional = COORDINATED.into_iter().chain([Work::Number]);
        kinds.extend(optional.filter(|_| random.chance(500)));
    } else if may_coordinate && random.chance(COORDINATED_SHARE) {
        // These replace the extra producers, so that such a run doesn't take much longer.
        kinds.extend(COORDINATED.iter().filter(|_| random.chance(600)));
    } else {
        kinds.extend(PLAIN);
    }
    kinds
}

impl Cluster {
    /// Spawns one client for each element of `kinds`.
    pub(super) fn open/*>start_clients*/(&mut self, cx: &Context, kinds: Vec<Work>) -> Vec<Client> {
        let mut clients = Vec::new();
        for (process, kind) in (0..).map(Process).zip(kinds) {
            let random = Random::new(self.random.next_u64());
            let cx = cx.clone();
            let deliveries = self.deliveries.clone();
            let ended = self.follow(async move {
                match kind {
                    Work::Produce => client::produce(cx, process, random).await,
                    Work::Number => client::produce_idempotently(cx, process, random).await,
                    Work::Consume(view) => client::consume(cx, process, view, random).await,
                    Work::Trim => client::trim(cx, process, random).await,
                    Work::Commit => client::commit(cx, process, random).await,
                    Work::Transact => client::transact(cx, process, random).await,
                    Work::Share => client::share(cx, process, deliveries, random).await,
                }
            });
            clients.push(Client {
                process,
                work: kind,
                ended,
            });
        }
        clients
    }

    /// Waits until the clients have finished. Panics if one takes longer than [`HEALED_WITHIN`].
    pub(super) async fn join/*>join_clients*/(&self, clients: Vec<Client>) {
        for client in clients {
            let ended = timeout(&self.rt, HEALED_WITHIN, client.ended).await;
            let process = client.process;
            let kind = client.work;
            let is_done = ended == Ok(Some(()));
            assert!(
                is_done,
                "{process:?} does not finish after healing: {kind:?}"
            );
        }
    }
}
