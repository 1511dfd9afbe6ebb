//! The table of excuses.

super::row::define_excuses! {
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
        manual: "That also works after a failover, unless the old source has further records.",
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
