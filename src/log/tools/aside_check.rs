//! The part of `corelog log verify` that checks the files which checkpoints name.

use std::path::Path;

use corelog_rt::Runtime;

use crate::aside_files::{aside_path, load};
use crate::segment::meta::compacted_upto;
use crate::{AsideFile, Error, Finding, Scan};

/// Each file that a group's checkpoint names must be there and pass its checksum, unless all of its transactions ended
/// below the log start or in compacted segments.
pub(crate) async fn check_named(
    rt: &Runtime,
    dir: &Path,
    scan: &Scan,
    named: &dyn Fn(&[u8]) -> Vec<AsideFile>,
) -> Result<Vec<Finding>, Error> {
    let mut findings = Vec::new();
    for ((group, folder), kept) in scan.folders(dir).zip(&scan.kept) {
        let start = group.start.offset.max(group.start_said);
        let needed_from = start.max(compacted_upto(&kept.segments));
        let checkpoint = group.checkpoint.iter();
        let files = checkpoint.flat_map(|checkpoint| named(&checkpoint.data));
        for file in files.filter(|file| file.last >= needed_from) {
            let path = aside_path(&folder, file.last);
            if let Err(flaw) = load(rt, &path).await? {
                findings.push(Finding {
                    path,
                    bytes: 0..0,
                    group: Some(group.group),
                    offsets: Some(file.offsets_from(needed_from)),
                    what: format!("the list of aborted transactions {flaw}"),
                });
            }
        }
    }
    Ok(findings)
}
