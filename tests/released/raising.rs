//! The first start on an archive, which raises its feature level.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use corelog_base::Random;
use corelog_cluster::FEATURE_LEVEL_MIN;
use corelog_faults::{ChildGuard, pause};
use serde_json::{Value, json};

use crate::node::RESPONSE_TIMEOUT;

/// The longest that each killed start runs after the node has stored its new level. The first one
/// ends while the logs are opened, and the last one about when a controller raises the level.
const RUN_MS_MAX: [u64; 3] = [20, 300, 1200];

/// Returns the feature level that an archive has once it is opened.
pub(crate) fn raised_level(expected: &Value) -> Value {
    json!(expected["level"].as_u64().unwrap().max(FEATURE_LEVEL_MIN.into()))
}

/// Starts nodes and kills them, several times. `data` is the directory of one of them. Does nothing
/// if it is new, or this version has served from it.
pub(crate) async fn kill_first_starts<const N: usize>(
    data: &Path,
    spawn: impl Fn() -> [ChildGuard; N],
) {
    let is_mark = |file: fs::DirEntry| file.file_name().to_string_lossy().starts_with("original-");
    if !data.exists() || fs::read_dir(data).unwrap().map(Result::unwrap).any(is_mark) {
        return;
    }

    let seed = std::env::var("RELEASED_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut random = Random::new(seed);
    for run_ms_max in RUN_MS_MAX {
        let mut nodes = spawn();
        let since = Instant::now();
        while stored_level(data) < FEATURE_LEVEL_MIN.into() {
            assert!(since.elapsed() < RESPONSE_TIMEOUT, "{} is not raised", data.display());
            pause(Duration::from_millis(2)).await;
        }

        pause(Duration::from_millis(random.below(run_ms_max))).await;
        for node in &mut nodes {
            assert_eq!(node.try_wait().unwrap(), None, "{}, seed {seed}", data.display());
            node.kill_and_wait();
        }
    }
}

/// Returns the feature level in `member.json`, or 0 for the first release, which had no such file.
fn stored_level(data: &Path) -> u64 {
    let Ok(member) = fs::read(data.join("member.json")) else {
        return 0;
    };
    serde_json::from_slice::<Value>(&member).unwrap()["level"].as_u64().unwrap()
}

/// Reads all files below `dir`, except the empty file `LOCK`, which each process opens.
pub(crate) fn file_contents(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut contents = BTreeMap::new();
    for path in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            contents.extend(file_contents(&path));
        } else if !path.ends_with("LOCK") {
            contents.insert(path.clone(), fs::read(path).unwrap());
        }
    }
    contents
}
