//! The verdicts of faults that the product is known to have. `just sim` names such a seed, and does not fail for it.

use crate::Failure;

/// One way in which a known fault shows.
struct Known {
    fault: &'static str,
    /// The verdict has all of these words.
    verdict: &'static [&'static str],
    /// So has the story of the seed.
    story: &'static [&'static str],
}

const RESTORED: &str =
    "restored: a backup of a single node goes on alone after the cluster has grown";
const SECOND_CLUSTER: &str = "second cluster: founders without their disks form another one";
const NO_WAY_OUT: &str = "no way out: health doesn't name the command that ends a wait";
const NOT_REPAIRED: &str = "not repaired: a node without its state waits for a dead one";
const UNFINALIZED: &str =
    "unfinalized: a node that joins an upgraded single node deletes by its own file";
const FULL: &str = "full: deleting and stopping need room on the disk";
const NO_WAIT: &str = "no wait: a start exits for a failure that may pass";
const STAMPED: &str = "stamped: a leader whose clock is behind makes new records look old";
const STALE_MEMBERS: &str =
    "stale members: a start believes a member.json that could not be written";
const STALE_ID: &str = "stale id: a coordinator stores an offset under the id of a deleted topic";
const LARGE_BATCH: &str =
    "large batch: a flipped bit near a segment's end counts as a corrupt journal";
const UNNAMED: &str =
    "unnamed: a partition that was made while a node's journal was gone is read only";
const ABORTS: &str = "aborts: a node panics when restored nodes contradict its metadata";
const MEDIAN: &str = "median: retention goes by the clocks that answer, which may be no majority";

const KNOWN: &[Known] = &[
    Known {
        fault: RESTORED,
        verdict: &["destroyed:"],
        story: &[" add ", "from a cluster of 1"],
    },
    Known {
        fault: RESTORED,
        verdict: &["expelled:"],
        story: &[" add ", "from a cluster of 1"],
    },
    Known {
        fault: RESTORED,
        verdict: &["stuck: after all commands"],
        story: &[" add ", "from a cluster of 1"],
    },
    Known {
        fault: SECOND_CLUSTER,
        verdict: &["split: a second cluster"],
        story: &[],
    },
    Known {
        fault: NO_WAY_OUT,
        verdict: &["silent: the metadata has no leader"],
        story: &[],
    },
    Known {
        fault: NOT_REPAIRED,
        verdict: &["without the dead node", "comes back without its data"],
        story: &[],
    },
    Known {
        fault: UNFINALIZED,
        verdict: &["records of inherited"],
        story: &["upgrade a cluster of 1"],
    },
    Known {
        fault: FULL,
        verdict: &["full: a full disk keeps"],
        story: &[],
    },
    Known {
        fault: NO_WAIT,
        verdict: &["exits:", "MiB are needed"],
        story: &[],
    },
    Known {
        fault: NO_WAIT,
        verdict: &["exits:", "member.json: No space left"],
        story: &[],
    },
    Known {
        fault: NO_WAIT,
        verdict: &["exits:", "make /data: No space left"],
        story: &[],
    },
    Known {
        fault: STAMPED,
        verdict: &["destroyed:", "records of aged"],
        story: &["h behind", "LogAppendTime"],
    },
    Known {
        fault: STALE_MEMBERS,
        verdict: &[
            "unserved:",
            "node 0 is Starting",
            "waits for the cluster's metadata",
        ],
        story: &["FullDisk(0, 0) of 0"],
    },
    Known {
        fault: STALE_ID,
        verdict: &["__consumer_offsets for renewed"],
        story: &["Delete("],
    },
    Known {
        fault: LARGE_BATCH,
        verdict: &["read only:"],
        story: &["gets a corrupt batch"],
    },
    Known {
        fault: UNNAMED,
        verdict: &["renewed: it takes no record", "corrupt_only_replica"],
        story: &["File(\"/data/journal"],
    },
    Known {
        fault: ABORTS,
        verdict: &["had metadata that the others do not have"],
        story: &["restore "],
    },
    Known {
        fault: FULL,
        verdict: &["exits:", "close log: the log is fenced"],
        story: &["SmallDisk"],
    },
    Known {
        fault: NOT_REPAIRED,
        verdict: &["without the dead node", "(no answer)"],
        story: &["loses: Disk"],
    },
    Known {
        fault: MEDIAN,
        verdict: &[
            "destroyed:",
            "records of aged",
            "settle/removal.rs",
            "half of the clocks are days ahead",
        ],
        story: &[],
    },
];

impl Failure {
    /// The fault behind each of its verdicts. None if any verdict is a new one.
    pub fn known_causes(&self) -> Option<Vec<&'static str>> {
        let (verdicts, story) = self.message.split_once("\n\n")?;
        let has = |text: &str, words: &[&str]| words.iter().all(|word| text.contains(word));
        let cause = |verdict| {
            let is_it = |known: &&Known| has(verdict, known.verdict) && has(story, known.story);
            KNOWN.iter().find(is_it).map(|known| known.fault)
        };
        verdicts.split('\n').map(cause).collect()
    }
}
