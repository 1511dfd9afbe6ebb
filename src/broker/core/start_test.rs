//! Tests a log that settles while its core is still starting.

use std::sync::Arc;

use corelog_base::{
    CoreId, EntryKind, GroupId, HardState, LeaderEpoch, LogEntry, LogIndex, Offset, PartitionIndex,
    ProducerEpoch, ProducerId, Term, TimestampMs,
};
use corelog_cluster::StaticBrokerConfig;
use corelog_log::{GroupConfig, JournalId, Log, LogOptions, NoProducerState, ScanShare, scan};
use corelog_partition::ProducerStates;
use corelog_record::{BatchBuilder, BatchProducer, Codec};
use corelog_sim::{Sim, SimOptions};

use crate::core::testing::{NODE, TOPIC, member};
use crate::core::{BrokerSetup, NoPeers, OpenedBroker, build_mesh};

const GROUP: GroupId = GroupId(100);
const NOW: TimestampMs = TimestampMs(1_700_000_000_000);

/// Leaves the first record of a transaction in the journal, as a committed entry.
async fn write_open_transaction(log: Log) {
    let mut batch = BatchBuilder::new(Codec::None);
    batch.stamp(Offset(0), LeaderEpoch(1));
    batch.transactional().producer(BatchProducer {
        id: ProducerId(7),
        epoch: ProducerEpoch(0),
        base_sequence: 0,
    });
    batch.push(NOW, None, None, &[]).unwrap();

    let entry = LogEntry {
        index: LogIndex(1),
        term: Term(1),
        kind: EntryKind::Batch,
        base_offset: Offset(0),
        next_offset: Offset(1),
        data: batch.finish().freeze(),
    };
    let hard_state = HardState {
        term: entry.term,
        vote: 0,
        commit: entry.index,
    };

    let created = log.create_group(GROUP, TOPIC, PartitionIndex(0), GroupConfig::default());
    created.unwrap();
    log.append(GROUP, vec![entry], Some(hard_state)).unwrap();
    assert!(log.flush().await);

    // A journal record only stores a commit index for entries written before it. So write another.
    let voted = HardState {
        vote: 1,
        ..hard_state
    };
    log.append(GROUP, Vec::new(), Some(voted)).unwrap();
    assert!(log.flush().await);
    log.close().await.unwrap();
}

fn setup(options: LogOptions, share: ScanShare) -> BrokerSetup {
    BrokerSetup {
        node: NODE,
        cores: 1,
        seed: 5,
        log: options,
        share,
        mesh: build_mesh(1, 1).remove(0),
        peers: Box::new(NoPeers),
        local: Arc::new(StaticBrokerConfig::new(NODE)),
        metadata_voters: vec![member(1)],
        metadata_learners: Vec::new(),
        is_replaced: false,
        lost_power: false,
        has_crashed: false,
        tier: crate::TierSetup::default(),
        scan_incomplete: false,
        metadata_expected: false,
    }
}

#[test]
fn a_transaction_that_is_settled_during_a_start_stays_open() {
    let sim = Sim::new(7, SimOptions::default());
    let host = sim.add_host();
    let rt = host.runtime(CoreId(0));
    sim.block_on(&host, async move {
        let options = LogOptions {
            disk_reserve_bytes: 0,
            ..LogOptions::default()
        };
        rt.create_dir_all(&options.dir).await.unwrap();

        let journals = [JournalId(1)];
        let share = async |before: &[JournalId], epoch: u32| {
            let scanned = scan(&rt, &options.dir, before).await.unwrap();
            scanned
                .split_by_core(&journals, epoch, |_| CoreId(0))
                .remove(0)
        };

        let empty = share(&[], 1).await;
        let log = Log::open(
            rt.clone(),
            options.clone(),
            empty,
            Box::new(NoProducerState),
        );
        write_open_transaction(log.await.unwrap()).await;

        let before = share(&journals, 2).await;
        assert_eq!(before.group(GROUP).unwrap().settled.index, LogIndex(0));
        let opened = OpenedBroker::open(rt.clone(), setup(options.clone(), before));
        let opened = opened.await.unwrap();
        opened.core.log.settle_all(GROUP).await.unwrap();
        opened.core.log.close().await.unwrap();

        let after = share(&journals, 3).await;
        let restored = after.group(GROUP).unwrap();
        assert_eq!(restored.settled.index, LogIndex(1));
        let checkpoint = restored.checkpoint.as_ref().unwrap();
        let producers = ProducerStates::restore(&checkpoint.data, NOW).unwrap();
        assert_eq!(producers.first_unstable(), Some(Offset(0)));
    });
    sim.shut_down();
}
