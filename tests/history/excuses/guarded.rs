//! The table of excuses.

super::row::define_excuses! {
    UnflushedTail {
        waives: "A single node with a weak durability loses its last second of records in a \
            crash.",
        manual: "a partition loses the records since its last flush",
    }
    OffsetsOfUnflushedTail {
        waives: "A consumer passes over the new records at the offsets of such a tail.",
        manual: "New records take the lost offsets, so a consumer that had read further skips \
            them.",
    }
    OvertakenAfterCrash {
        waives: "The order of the batches that are pending at a producer's first write after a \
            crash.",
        manual: "After such a crash, each idempotent producer's next batch may overtake its \
            earlier ones.",
    }
    ResentUnderNewEpoch {
        waives: "One more copy of a batch that was in doubt when its producer took a new epoch.",
        manual: "It never appears twice for an idempotent producer, unless the client [sends it \
            again under a new epoch]",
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
        manual: "those in which every record is older than `retention.ms`, and the oldest ones as \
            long as `retention.bytes` are left without them",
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
        manual: "Corrupt records are refused with KAFKA_STORAGE_ERROR",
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
    LateCleanupOnBadDisk {
        waives: "The bounds on the files of a disk, while it is slow or full.",
        manual: "A slow or full disk may delete and compact later than the others.",
    }
}
