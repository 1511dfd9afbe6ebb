//! Tests a log that settles, or fails to be read, while its core is still starting.

use std::sync::Arc;

use corelog_base::{
    CoreId, EntryKind, GroupId, HardState, LeaderEpoch, LogEntry, LogIndex, Offset, PartitionIndex,
    ProducerEpoch, ProducerId, Term, TimestampMs, TopicId,
};
use corelog_cluster::StaticBrokerConfig;
use corelog_log::{GroupConfig, JournalId, Log, LogOptions, NoProducerState, ScanShare, scan};
use corelog_partition::ProducerStates;
use corelog_record::{BatchBuilder, BatchProducer, Codec};
use corelog_sim::{ReadFault, Sim, SimOptions};

use super::{MetadataReplayError, replay_metadata};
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
    let hard_state = HardState { term: entry.term, vote: 0, commit: entry.index };

    let created = log.create_group(GROUP, TOPIC, PartitionIndex(0), GroupConfig::default());
    created.unwrap();
    log.append(GROUP, vec![entry], Some(hard_state)).unwrap();
    assert!(log.flush().await);

    // A journal record only stores a commit index for entries written before it. So write another.
    let voted = HardState { vote: 1, ..hard_state };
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
        is_copy: false,
        tier: corelog_tier::TierSetup::default(),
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
        let options = LogOptions { disk_reserve_bytes: 0, ..LogOptions::default() };
        rt.create_dir_all(&options.dir).await.unwrap();

        let journals = [JournalId(1)];
        let share = async |before: &[JournalId], epoch: u32| {
            let scanned = scan(&rt, &options.dir, before).await.unwrap();
            scanned.split_by_core(&journals, epoch, |_| CoreId(0)).remove(0)
        };

        let empty = share(&[], 1).await;
        let log = Log::open(rt.clone(), options.clone(), empty, Box::new(NoProducerState));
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

/// Writes a metadata log whose only entry fills several blocks of a segment.
async fn write_settled_metadata(log: Log) {
    let entry = LogEntry {
        index: LogIndex(1),
        term: Term(1),
        kind: EntryKind::Metadata,
        base_offset: Offset(0),
        next_offset: Offset(1),
        data: vec![7; 20_000].into(),
    };

    let group = GroupId::METADATA;
    let created =
        log.create_group(group, TopicId::METADATA, PartitionIndex(0), GroupConfig::default());
    created.unwrap();
    log.append(group, vec![entry], None).unwrap();
    assert!(log.flush().await);
    log.commit(group, LogIndex(1));
    log.settle_all(group).await.unwrap();
    log.close().await.unwrap();
}

/// Corrupt metadata is rebuilt from the other nodes, which costs this node its vote.
#[test]
fn metadata_is_not_corrupt_for_a_lack_of_descriptors() {
    const EIO: i32 = 5;
    const EMFILE: i32 = 24;

    let sim = Sim::new(7, SimOptions::default());
    let host = sim.add_host();
    let rt = host.runtime(CoreId(0));
    sim.block_on(&host.clone(), async move {
        let options = LogOptions { disk_reserve_bytes: 0, ..LogOptions::default() };
        rt.create_dir_all(&options.dir).await.unwrap();

        let journals = [JournalId(1)];
        let share = async |before: &[JournalId]| {
            let scanned = scan(&rt, &options.dir, before).await.unwrap();
            scanned.split_by_core(&journals, 1, |_| CoreId(0)).remove(0)
        };
        let log =
            Log::open(rt.clone(), options.clone(), share(&[]).await, Box::new(NoProducerState));
        write_settled_metadata(log.await.unwrap()).await;

        let setup = setup(options.clone(), share(&journals).await);
        let opened = OpenedBroker::open(rt.clone(), setup).await.unwrap();
        let replay_with = async |errno| {
            let suffix = ".log";
            host.disk(|disk| disk.faults.read_fault = Some(ReadFault { suffix, errno }));
            replay_metadata(&opened.core, opened.metadata.as_deref()).await
        };

        assert!(matches!(
            replay_with(EMFILE).await,
            Err(MetadataReplayError::Fatal(reason)) if reason.contains("os error 24")
        ));
        assert!(matches!(replay_with(EIO).await, Err(MetadataReplayError::Corrupt(_))));
    });
    sim.shut_down();
}
