//! A node tells the controller what its file says. Frozen: a change is a new version beside it. Only a cluster of level 5
//! asks so.

use rkyv::{Archive, Deserialize, Serialize};

use corelog_base::{CollectTree, NodeId};
use corelog_cluster::FileReport;

use super::Question;
use crate::api::admin::AdminRequest;

#[derive(Archive, Serialize, Deserialize)]
pub(super) struct FileReportV1 {
    node: i32,
    incarnation: u64,
    /// Names and values.
    values: Vec<(String, String)>,
}

impl FileReportV1 {
    /// None for any other question.
    pub(super) fn of(question: &Question) -> Option<Self> {
        let Question::Admin(AdminRequest::ReportFile(report)) = question else {
            return None;
        };
        Some(Self {
            node: report.node.0,
            incarnation: report.incarnation,
            values: report.values.clone().into_iter().collect(),
        })
    }
}

impl From<FileReportV1> for Question {
    fn from(report: FileReportV1) -> Self {
        Self::Admin(AdminRequest::ReportFile(FileReport {
            node: NodeId(report.node),
            incarnation: report.incarnation,
            values: report.values.into_iter().collect_tree(),
        }))
    }
}
