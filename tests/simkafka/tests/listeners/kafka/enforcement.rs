//! Nodes whose own settings differ in whether they enforce ACLs.

use corelog_cluster::{FEATURE_LEVEL_MAX, FEATURE_LEVEL_MIN};
use corelog_membership::planted;
use corelog_wire::kafka::{DescribeClientQuotasResponse, ErrorCode, UpdateFeaturesResponse};

use super::rights_cases::{of, one};
use crate::fixtures::logins::SECOND;
use crate::fixtures::trio::{self, ThreeNodeCluster};

const OPEN: &str = "";
const CLOSED: &str = "-s acl.enforce=true";
/// The clients of such a node are administrators.
const ADMIN: &str = "-s acl.enforce=true -s acl.super_users=User:ANONYMOUS";
const SCOPE: &str = "corelog.acl.enforcement";

async fn is_open(trio: &ThreeNodeCluster, node: i32) -> bool {
    let body = trio.client(node).await.call(1, &of! { DescribeClientQuotasRequest }).await;
    DescribeClientQuotasResponse::decode(1, &body).unwrap().error_code == ErrorCode::NONE
}

async fn set(trio: &ThreeNodeCluster, node: i32, feature: &str, level: u16) -> ErrorCode {
    trio.rt.sleep(3 * SECOND).await;
    let request = of! { UpdateFeaturesRequest
    feature_updates: one! { FeatureUpdateKey feature: feature, max_version_level: level.cast_signed() } };
    let body = trio.client(node).await.call(1, &request).await;
    UpdateFeaturesResponse::decode(1, &body).unwrap().error_code
}

/// Empty if there is none.
async fn warning(trio: &ThreeNodeCluster) -> String {
    trio.rt.sleep(3 * SECOND).await;
    trio.finding(0, "acl_enforcement").await.unwrap_or_default()
}

#[test]
fn acls_hold_on_every_node_until_an_administrator_says_otherwise() {
    trio::check_with([ADMIN, CLOSED, CLOSED], async |trio| {
        assert_eq!(warning(&trio).await, "");
        trio.restart(2, OPEN).await;
        assert!(!is_open(&trio, 2).await);
        assert!(warning(&trio).await.contains("User:ANONYMOUS: 2."));
        assert_eq!(set(&trio, 2, SCOPE, 0).await, ErrorCode::CLUSTER_AUTHORIZATION_FAILED);

        assert_eq!(set(&trio, 0, SCOPE, 0).await, ErrorCode::NONE);
        assert!(warning(&trio).await.starts_with("only some nodes"));
        assert!(is_open(&trio, 2).await && !is_open(&trio, 1).await);
        assert_eq!(set(&trio, 2, SCOPE, 1).await, ErrorCode::INVALID_UPDATE_VERSION);

        // Once all enforce again, the cluster does.
        trio.restart(2, CLOSED).await;
        trio.restart(1, OPEN).await;
        assert!(!is_open(&trio, 1).await);
    });
}

#[test]
fn the_command_can_be_taken_back() {
    trio::check_with([ADMIN, CLOSED, CLOSED], async |trio| {
        assert_eq!(set(&trio, 0, SCOPE, 0).await, ErrorCode::NONE);
        assert!(warning(&trio).await.contains("would open"));
        assert_eq!(set(&trio, 0, SCOPE, 1).await, ErrorCode::NONE);
        trio.restart(2, OPEN).await;
        assert!(!is_open(&trio, 2).await);
    });
}

#[test]
fn a_mix_is_a_warning_until_all_nodes_enforce_acls() {
    trio::check_with([ADMIN, CLOSED, OPEN], async |trio| {
        assert!(is_open(&trio, 2).await);
        assert!(warning(&trio).await.contains("of the others: 2."));

        trio.restart(2, CLOSED).await;
        trio.restart(2, OPEN).await;
        assert!(!is_open(&trio, 2).await);
    });
}

#[test]
fn acls_hold_through_an_upgrade_from_the_previous_release() {
    planted::cap_feature_level(FEATURE_LEVEL_MIN);
    trio::check_with([ADMIN, CLOSED, CLOSED], async |trio| {
        assert_eq!(warning(&trio).await, "");
        planted::cap_feature_level(FEATURE_LEVEL_MAX);
        trio.restart(2, OPEN).await;
        assert!(!is_open(&trio, 2).await);
    });
}
