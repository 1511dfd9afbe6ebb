//! Checks `node.json`, `member.json` and `placement` of a stopped node, without changing them.

use std::io;
use std::path::{Path, PathBuf};

use corelog_data_dir::identity;
use corelog_data_dir::placement::{self, JournalPlacement};
use corelog_log::JournalId;
use corelog_rt::Runtime;

/// A problem with one of the node's own files that prevents it from starting.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct FileProblem {
    pub(crate) path: PathBuf,
    /// The problem as a lower-case phrase that follows the path, such as "is gone".
    pub(crate) description: String,
}

/// Returns the problems with `node.json`, `member.json` and `placement`, and any missing journals.
/// A directory from which no node has served has none.
///
/// # Errors
/// If the directory cannot be listed.
pub(crate) async fn inspect_node_files(rt: &Runtime, dir: &Path) -> io::Result<Vec<FileProblem>> {
    let mut problems = Vec::new();
    for (name, description) in identity::find_file_problems(rt, dir).await {
        let path = dir.join(name);
        problems.push(FileProblem { path, description });
    }

    let present = placement::list_journals(rt, dir).await?;
    let path = dir.join(placement::FILE_NAME);
    match JournalPlacement::load(rt, dir).await {
        Err(error) => {
            problems.push(FileProblem { path, description: format!("is corrupt ({error})") })
        }
        Ok(Some(placement)) => {
            let is_lost = |id: &&JournalId| !present.contains(id);
            problems.extend(placement.journals.iter().filter(is_lost).map(|id| FileProblem {
                path: dir.join("journal").join(format!("{:016x}", id.0)),
                description: "is gone".to_owned(),
            }));
        }
        // The first start may have been killed before it wrote the placement.
        Ok(None) => {}
    }

    Ok(problems)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use corelog_data_dir::identity::{DataDirState, load_data_dir_state};

    use super::*;

    async fn check(rt: &Runtime, change: impl Fn(&Path), expected: &[&str]) {
        let dir = tempfile::tempdir().unwrap();
        let Ok(DataDirState::Blank(member)) = load_data_dir_state(rt, dir.path(), None).await
        else {
            panic!("a new directory is blank");
        };
        identity::form_single_node_cluster(rt, dir.path(), member, None).await.unwrap();

        let placement = JournalPlacement::for_cores(rt, None, 1);
        let journal = format!("journal/{:016x}", placement.journals[0].0);
        fs::create_dir_all(dir.path().join(journal)).unwrap();
        placement.commit(rt, dir.path()).await.unwrap();

        change(dir.path());
        let problems = inspect_node_files(rt, dir.path()).await.unwrap();
        let names: Vec<_> = problems
            .iter()
            .map(|problem| problem.path.strip_prefix(dir.path()).unwrap())
            .map(|path| path.to_str().unwrap().split('/').next().unwrap())
            .collect();
        assert_eq!(names, expected);

        let refused = load_data_dir_state(rt, dir.path(), None).await.is_err();
        let identity_files = ["node.json", "member.json"];
        assert_eq!(refused, identity_files.iter().any(|name| expected.contains(name)));
    }

    #[tokio::test(flavor = "local")]
    async fn corrupt_and_missing_files_are_reported() {
        let rt = &Runtime::housekeeping();
        check(rt, |_| (), &[]).await;
        for name in ["node.json", "member.json", "placement"] {
            check(rt, |dir| fs::write(dir.join(name), "{}").unwrap(), &[name]).await;
        }
        for name in ["node.json", "member.json"] {
            check(rt, |dir| fs::remove_file(dir.join(name)).unwrap(), &[name]).await;
        }
        check(rt, |dir| fs::remove_dir_all(dir.join("journal")).unwrap(), &["journal"]).await;
    }

    #[tokio::test(flavor = "local")]
    async fn an_empty_directory_has_no_problems() {
        let rt = &Runtime::housekeeping();
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(inspect_node_files(rt, dir.path()).await.unwrap(), vec![]);
    }
}
