//! The table of excuses. A new row needs a sentence in the manual, so it changes the promise.

super::row::define_excuses! {
    // The guarded workloads, and those of a log.
    UnflushedTail {
        waives: "A single node with a weak durability loses its last second of records in a \
            crash.",
        manual: "Records may be lost: those since the last flush",
    }
    OffsetsOfUnflushedTail {
        waives: "A consumer passes over the new records at the offsets of such a tail.",
        manual: "New records take the lost offsets, so a consumer that had read further skips \
            them.",
    }
    OvertakenAfterCrash {
        waives: "The order of the batches that are pending at a producer's first write after a \
            crash.",
        manual: "An idempotent producer's next batch [may overtake]",
    }
    ResentUnderNewEpoch {
        waives: "One more copy of a batch that was in doubt when its producer took a new epoch.",
        manual: "An idempotent producer's retry is stored twice only if the client [takes a new \
            epoch]",
    }
    SendInDoubt {
        waives: "A record is read although its send has ended with a timeout or a retriable \
            error.",
        manual: "A record that was not acknowledged may or may not appear",
    }
    BelowRequestedTrim {
        waives: "Records are missing below a trim that was sent before the read, and not refused.",
        manual: "`trim` deletes what is older than a time or an offset",
    }
    BeyondRetention {
        waives: "Records are missing that were old enough, or had enough bytes behind them.",
        manual: "It deletes a segment once all its records are older than `retention.ms`, or once \
            the newer segments hold `retention.bytes`.",
    }
    SupersededInHistory {
        waives: "A compacted partition lacks a record that is aborted, or not the last of its \
            key.",
        manual: "keeps the last record of each key, at its offset",
    }
    TombstoneGoneWithKey {
        waives: "A tombstone is missing, together with all earlier records of its key.",
        manual: "Tombstones stay for `delete.retention.ms` after their first compaction on any \
            replica.",
    }
    ReadOfFlippedBits {
        waives: "A read fails on the disk on which bits have flipped.",
        manual: "Reads of corrupt records fail with KAFKA_STORAGE_ERROR",
    }
    FencedByDiskError {
        waives: "A log is fenced while its disk fails operations.",
        manual: "The partitions of that core refuse producers with KAFKA_STORAGE_ERROR, and \
            `corelog_log_fenced` is 1.",
    }
    FailedByDiskError {
        waives: "A read or a start of a log fails while its disk fails operations.",
        manual: "An error of the disk can also fail a read or a start.",
    }
    LateCleanupOnSlowDisk {
        waives: "A replica exceeds its bound on disk space while its own disk is slow.",
        manual: "A slow or full disk may delete and compact later than the others.",
    }

    // The workloads `unguarded` and `mirror`.
    PermittedDeletion {
        waives: "Records that a retention, a trim or a topic's deletion covers may be missing.",
        manual: "unless a committed setting or a command says so",
    }
    OverwrittenValue {
        waives: "A record may be missing once a later one with its key was sent.",
        manual: "keeps the last record of each key, at its offset",
    }
    WrongClocks {
        waives: "Records may expire early while most nodes trust a wrong clock.",
        manual: "A wrong clock [can still delete early]",
    }
    LastCopyDestroyed {
        waives: "A record may be missing if the nemesis has destroyed its last intact copy.",
        manual: "corelog destroys no acknowledged record that some disk still holds",
    }
    DeclaredLost {
        waives: "A record may be missing if only nodes that were declared lost have it.",
        manual: "The commands on this page give up records that only the lost nodes had",
    }
    UnflushedOnAllReplicas {
        waives: "A `written` record that power losses took from all disks may lose its offset.",
        manual: "replicas that lost power together go on from the longest log",
    }
    UndetectedRestore {
        waives: "Records since a backup may be replaced, and contradicted nodes may exit.",
        manual: "goes undetected if the node reaches no peer that was connected to it",
    }
    RestoredSingleNode {
        waives: "Offsets since the backup of a single node may be assigned twice.",
        manual: "A backup from before the cluster grew may assign offsets twice until another \
            member connects.",
    }
    JoinedAfterBackup {
        waives: "A node that joined after a restored backup may stop as removed.",
        manual: "Keep all data directories, also of nodes that stop as removed.",
    }
    UnlinkedSegment {
        waives: "Records may be missing that most replicas wrote to a deleted segment.",
        manual: "A segment is deleted or replaced on most replicas, and their nodes are killed \
            before they notice",
    }
    LostOnMoveTarget {
        waives: "A record that the target of a move has lost may be only on a removed disk.",
        manual: "The target of a move loses a file",
    }
    LostObject {
        waives: "The records of an object that the nemesis has destroyed may be missing.",
        manual: "Records that the disks have dropped are lost",
    }
    TrimForLostObject {
        waives: "Older records are trimmed if a loss has fewer offsets than open transactions.",
        manual: "If the markers can't be derived, the command refuses and names the next step, \
            which may be a trim.",
    }
    RecoveredFullReplica {
        waives: "After a recovery from a full disk, uploaded records may be only in the bucket, \
            and the partition may wait for the operator.",
        manual: "If a partition is recovered from a replica that was full",
    }
    RecoveredDeposedLeader {
        waives: "A record that was sent before a recovery may be acknowledged after it, at the \
            offset of a lost one.",
        manual: "Its last records may have the offsets of lost ones",
    }
    RecoveryWithoutJump {
        waives: "A recovery of a mirror may reuse lost offsets.",
        manual: "A recovery gives offsets twice in a mirror topic",
    }
    SecondHistoryInBucket {
        waives: "The restore of a recovered or restored partition may demand a choice.",
        manual: "If a restore finds several histories",
    }
    UndoneTrim {
        waives: "A partition whose recovery undid a trim may wait for the operator.",
        manual: "If some have expired since, health reports `tier_object_lost`",
    }
    UndecidedAtQuorumLoss {
        waives: "A commit whose marker may have been lost with a quorum may become an abort.",
        manual: "Otherwise it is aborted in this partition, and may be torn",
    }
    RestartedProducer {
        waives: "A producer's commit is not tried after a restore. The producer takes a new \
            epoch instead.",
        manual: "Stop transactional producers before the node starts. Otherwise a commit may \
            include aborted records",
    }
    ForgottenTransaction {
        waives: "A transaction may hang after its coordinator has lost its state.",
        manual: "Their transactions may hang or be torn in any partition.",
    }
    WaitsForRecovery {
        waives: "A partition may wait for a command if it or the metadata has lost its quorum.",
        manual: "If too few others are left, the partition is offline until you",
    }
    CorruptQuorum {
        waives: "A partition that is corrupt on a quorum may stay unserved.",
        manual: "can't go on with a replica whose journal is corrupt, nor join the sound parts of \
            two replicas",
    }
    CorruptMetadata {
        waives: "A node whose metadata or journal the nemesis has corrupted may refuse to start.",
        manual: "the start is refused. Restore the directory",
    }
    FailedFlush {
        waives: "A process may end after a flush has failed on a thin disk.",
        manual: "If the metadata is affected, a member of a cluster ends its process.",
    }
    SecondCluster {
        waives: "Emptied nodes may form a cluster that serves until a member reaches it. Its \
            offset commits may be lost.",
        manual: "second cluster acknowledges records that the first one lacks.",
    }
    ReplacementWaits {
        waives: "A node with an empty disk may wait for a dead one.",
        manual: "A replacement waits for all other members.",
    }
    ReadyWithoutQuorum {
        waives: "A node may be ready without the records of a partition that lost its quorum.",
        manual: "Replace the next disk only when `/ready` answers 200 and `corelog cluster \
            health` says healthy.",
    }
    FullTierCache {
        waives: "A read from the bucket may wait for the range of a reader that has left.",
        manual: "In a full cache, a reader may wait 30 s for one that has left.",
    }

    // The workload `switch`.
    UnmirroredTail {
        waives: "After a failover, recent records are missing beyond the standby's log end.",
        manual: "A failover loses the records that were not mirrored yet.",
    }
    UnmirroredMarker {
        waives: "A failover aborts a committed transaction that was still open at the standby.",
        manual: "It aborts open transactions, so one may be committed in one partition and \
            aborted in another.",
    }
    UnmirroredCommit {
        waives: "After a failover, a group has an offset that it had shortly before.",
        manual: "Groups read again what they committed in the last seconds.",
    }
    UnmirroredTopicChange {
        waives: "After a failover, a recent topic, partition or setting is missing.",
        manual: "The latest changes to topics may be missing.",
    }
    ForgottenDifferences {
        waives: "A failover during a fault doesn't name a difference.",
        manual: "A restart of the standby forgets them, and the command then warns that they \
            are unknown.",
    }
    StandbyKeepsMore {
        waives: "A setting keeps more after a failover, and changes again with the failback.",
        manual: "Settings that keep more than the source's stay until a failback.",
    }
    UnpairedTopic {
        waives: "A switch names a topic that was created or deleted in only one cluster. It \
            refuses, or clients find the other cluster's topic.",
        manual: "A switch names a topic that only one cluster has, or that is unrelated to its \
            namesake, and doesn't carry it over.",
    }
    GroupAtStandby {
        waives: "A switch names a group that has its own offsets at the standby. It refuses, or \
            a deleted offset is back.",
        manual: "A group that has committed at the standby keeps its offsets there.",
    }
    CommitDuringFailback {
        waives: "A repeated failback names a commit at the demoted primary, and leaves it there.",
        manual: "A repeated `failback` names the commits that came too late to go back.",
    }
    MirrorMissedTombstones {
        waives: "After an outage, the mirror of a topic with short-lived tombstones has stopped.",
        manual: "So does a compacted one that may have missed tombstones, after a lag above \
            `delete.retention.ms`.",
    }
    OvertakenMirror {
        waives: "A switch names a gap, whose records the old primary had deleted.",
        manual: "Records that the source deletes before they are mirrored leave a gap, which \
            consumers pass over.",
    }
    DeletedByFormerPrimary {
        waives: "A switch names records that the standby deleted when it was the primary.",
        manual: "A former primary doesn't get back the records that it has deleted.",
    }
    StrandedRecords {
        waives: "Reverse mirroring is refused for the offsets that a failover has left behind.",
        manual: "That also works after a failover. If the old source has further records, the \
            command names their offsets",
    }
    StrandedCommit {
        waives: "Reverse mirroring is refused for a commit that only the lost source has.",
        manual: "It also names commits that only the old source has, because reverse mirroring \
            replaces them.",
    }
    MirrorStartsDuringFault {
        waives: "`mirror run` exits, because it has started during a fault.",
        manual: "It exits if it can't reach a cluster at its start.",
    }
}
