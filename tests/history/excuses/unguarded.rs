//! The table of excuses.

super::row::define_excuses! {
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
        manual: "A wrong clock can still delete early",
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
        manual: "A restored single node serves until a peer connects, so offsets may be given \
            twice.",
    }
    JoinedAfterBackup {
        waives: "A node that joined after a restored backup may stop as removed.",
        manual: "Nodes that joined after the backup may stop as removed",
    }
    UnlinkedSegment {
        waives: "Records may be missing that most replicas wrote to a deleted segment.",
        manual: "Somebody deletes or replaces a segment, and the node is killed before it \
            notices.",
    }
    LostOnMoveTarget {
        waives: "A record that the target of a move has lost may be only on a removed disk.",
        manual: "The target of a move loses a file.",
    }
    MoveToCorruptReplica {
        waives: "A record that only the old replicas of a move hold may no longer be served.",
        manual: "A move to a single replica ends even if that one is corrupt.",
    }
    LostObject {
        waives: "The records of an object that the nemesis has destroyed may be missing.",
        manual: "loses an object whose records the disks have dropped",
    }
    RecoveryWithoutJump {
        waives: "A recovery of a mirror, or below feature level 8, may reuse lost offsets.",
        manual: "A recovery gives offsets twice in a mirror topic, below feature level 8",
    }
    MissedRecovery {
        waives: "`log recover` on a node that missed a jump may reuse the offsets after it.",
        manual: "on a node that has missed an earlier recovery",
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
        manual: "Without proof, it is aborted in this partition, and may be torn",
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
        waives: "Emptied nodes may form a cluster that serves until a member reaches it.",
        manual: "acknowledges records until a node of the first one connects to it",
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
    HeadroomUsedUp {
        waives: "A disk without a free byte may keep the files of a deleted topic.",
        manual: "deleting and trimming still work for several hundred changes",
    }
    FullTierCache {
        waives: "A read from the bucket may wait for the range of a reader that has left.",
        manual: "In a full cache, a reader may wait 30 s for one that has left.",
    }
    UnverifiableTruncation {
        waives: "A mirror whose last batch is gone may splice two histories of its source.",
        manual: "A truncation goes unnoticed if the mirror's last batch is deleted or compacted.",
    }
    CorruptMirrorMarker {
        waives: "A promotion may leave a transaction open in a corrupt replica.",
        manual: "the journal, or a recent transaction marker | after a start, the partition is \
            read only",
    }
}
