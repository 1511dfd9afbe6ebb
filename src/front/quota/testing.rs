//! For tests: sets quotas, and measures what a client gets through.

use std::time::Duration;

use corelog_cluster::{PolicyRequest, QuotaChange, QuotaEntity, QuotaKind, QuotaName};

use crate::node::{Node, batch};

pub(crate) const SECOND: Duration = Duration::from_secs(1);
/// Bytes per second.
pub(crate) const RATE: f64 = 50_000.0;
const MEASURED: Duration = Duration::from_secs(10);

/// A fifth of what [`RATE`] gives in a second.
pub(crate) fn large_batch() -> Vec<u8> {
    batch(&[&"v".repeat(10_000)]).to_vec()
}

/// For a client id, or without one for the user that all clients of a test have.
pub(crate) async fn set_quota(
    node: &Node,
    client_id: Option<&str>,
    kind: QuotaKind,
    limit: Option<f64>,
) {
    let entity = QuotaEntity {
        user: client_id.is_none().then(|| Some("ANONYMOUS").into()),
        client_id: client_id.map(|id| QuotaName::Named(id.into())),
    };
    let values = vec![(kind, limit)];
    let request = PolicyRequest::AlterQuotas {
        changes: vec![QuotaChange { entity, values }],
        validate_only: false,
    };
    assert_eq!(
        node.broker(1).change_policy(request, SECOND).await,
        [Ok(())]
    );
}

/// Fills partition 0 of the topic `t` with more than a measurement reads.
pub(crate) async fn fill(node: &Node) {
    let (mut client, batch) = (node.client(0).await, large_batch());
    for _ in 0..120 {
        assert!(client.produce("t", 0, &batch).await.0.is_none());
    }
}

/// Repeats a step for ten seconds, and adds up what it gives.
pub(crate) async fn measure(node: &Node, mut step: impl AsyncFnMut() -> usize) -> usize {
    let (rt, mut sum) = (node.runtime(), 0);
    let end = rt.now() + MEASURED;
    while rt.now() < end {
        sum += step().await;
    }
    sum
}

/// The sum is what the rate gives in the measured time and in one burst, give or take two responses of a second each.
#[track_caller]
pub(crate) fn check_rate(sum: usize, per_second: f64) {
    let expected = (MEASURED + super::bucket::BURST).as_secs_f64();
    let seconds = sum as f64 / per_second;
    assert!(
        (expected - 0.5..expected + 2.0).contains(&seconds),
        "{seconds} s of the quota"
    );
}
