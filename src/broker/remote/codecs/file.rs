//! The encoding of a node's report of the settings in its configuration file.

use rkyv::{Archive, Deserialize, Serialize};

use corelog_base::{CollectTree, NodeId};
use corelog_cluster::ConfigFileReport;

use super::traits::wrong_codec;
use crate::api::admin::AdminRequest;
use crate::remote::frame::PeerRequest;

/// The wire form of a node's report of the settings in its configuration file.
#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) struct FileReportV1 {
    node: i32,
    incarnation: u64,
    /// The name and value of each setting.
    values: Vec<(String, String)>,
}

impl From<&PeerRequest> for FileReportV1 {
    fn from(request: &PeerRequest) -> Self {
        let PeerRequest::Admin(AdminRequest::ReportConfigFile(report)) = request else {
            wrong_codec()
        };

        Self {
            node: report.node.0,
            incarnation: report.incarnation,
            values: report.values.clone().into_iter().collect(),
        }
    }
}

impl From<FileReportV1> for PeerRequest {
    fn from(report: FileReportV1) -> Self {
        Self::Admin(AdminRequest::ReportConfigFile(ConfigFileReport {
            node: NodeId(report.node),
            incarnation: report.incarnation,
            values: report.values.into_iter().collect_tree(),
        }))
    }
}
