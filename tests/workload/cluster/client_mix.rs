//! Which clients a run has, their start and their end.

use corelog_base::Random;
use corelog_history::{Process, View};
use corelog_rt::local::Receiver;
use corelog_rt::timeout;

use super::client::{self, Context};
use super::run::{Cluster, HEALED_WITHIN, Setting};

/// What a client does all the time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Work {
    Produce,
    /// Produce with numbered batches.
    Number,
    Consume(View),
    Trim,
    /// Commit offsets.
    Commit,
    Transact,
    Share,
}

pub(super) struct Client {
    process: Process,
    pub work: Work,
    ended: Receiver<()>,
}

/// Every run has these.
const ALWAYS: [Work; 4] = [
    Work::Number,
    Work::Consume(View::All),
    Work::Consume(View::Committed),
    Work::Trim,
];

/// More writers, which need no coordinator.
const PLAIN: [Work; 2] = [Work::Produce, Work::Number];

const COORDINATED: [Work; 5] = [
    Work::Commit,
    Work::Transact,
    Work::Transact,
    Work::Share,
    Work::Share,
];

/// So many of a thousand runs of a cluster use coordinators.
const COORDINATED_SHARE: u64 = 400;

/// Each seed has its own mixture, because what one kind of client does may hide what another finds.
pub(super) fn choose(setting: &Setting, random: &mut Random) -> Vec<Work> {
    let mut works = ALWAYS.to_vec();
    // Topics of coordinators are always flushed, and a share group waits for every record.
    let may_coordinate = !setting.is_written && !setting.rots;
    if setting.nodes == 1 {
        works.extend(PLAIN);
        let more = COORDINATED.into_iter().chain([Work::Number]);
        works.extend(more.filter(|_| random.chance(500)));
    } else if may_coordinate && random.chance(COORDINATED_SHARE) {
        // In the place of the plain writers, so that such a run doesn't take much longer.
        works.extend(COORDINATED.iter().filter(|_| random.chance(600)));
    } else {
        works.extend(PLAIN);
    }
    works
}

impl Cluster {
    pub(super) fn open(&mut self, cx: &Context, works: Vec<Work>) -> Vec<Client> {
        let mut clients = Vec::new();
        for (process, work) in (0..).map(Process).zip(works) {
            let random = Random::new(self.random.next_u64());
            let cx = cx.clone();
            let deliveries = self.deliveries.clone();
            let ended = self.follow(async move {
                match work {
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
                work,
                ended,
            });
        }
        clients
    }

    /// Waits until they have come to their end.
    pub(super) async fn join(&self, clients: Vec<Client>) {
        for client in clients {
            let ended = timeout(&self.rt, HEALED_WITHIN, client.ended).await;
            let process = client.process;
            let work = client.work;
            let is_done = ended == Ok(Some(()));
            assert!(
                is_done,
                "{process:?} gets no answer after healing: {work:?}"
            );
        }
    }
}
