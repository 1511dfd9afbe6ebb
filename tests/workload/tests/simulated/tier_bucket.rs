//! The simulated bucket inflicts the faults on which the other tests of tiered storage rely.

use std::time::Duration;

use bytes::Bytes;
use corelog_base::CoreId;
use corelog_rt::Runtime;
use corelog_sim::{Sim, SimOptions};
use corelog_simkafka::SimBucket;
use corelog_tier::{Bucket, ListDepth, ListRequest};

/// A time after which no request takes effect any more.
const LATE_EFFECT_WAIT: Duration = Duration::from_secs(10);

fn with_bucket(test: impl AsyncFnOnce(&Runtime, &SimBucket, &dyn Bucket) + 'static) {
    let sim = Sim::new(0, SimOptions::default());
    let host = sim.add_host();
    let rt = host.runtime(CoreId(0));
    let bucket = SimBucket::new(&rt);
    let client = bucket.connector(&host).open(&SimBucket::location());
    sim.block_on(&host, async move { test(&rt, &bucket, &*client).await });
    sim.shut_down();
}

#[test]
fn a_failed_request_takes_effect_never_or_late_or_twice() {
    with_bucket(async |rt, bucket, client| {
        bucket.faults(|faults| faults.repeated_per_mille = 1000);
        assert!(client.put("repeated", Vec::new()).await.is_err());
        bucket.lose("repeated");

        bucket.faults(|faults| faults.late_per_mille = 1000);
        assert!(client.put("late", Vec::new()).await.is_err());
        assert_eq!(bucket.object("late"), None);

        bucket.faults(|faults| faults.hung_per_mille = 1000);
        assert!(client.put("hung", Vec::new()).await.is_err());

        rt.sleep(LATE_EFFECT_WAIT).await;
        assert_eq!(bucket.keys(""), ["late", "repeated"]);
    });
}

#[test]
fn a_held_request_takes_effect_after_its_client_has_given_up() {
    with_bucket(async |rt, bucket, client| {
        let hold = bucket.hold(|request| request.key == "held");
        assert!(client.put("held", Vec::new()).await.is_err());
        assert_eq!(client.put("other", Vec::new()).await, Ok(()));
        assert_eq!(bucket.keys(""), ["other"]);
        assert_eq!(hold.held().len(), 1);

        drop(hold);
        rt.sleep(LATE_EFFECT_WAIT).await;
        assert_eq!(bucket.keys(""), ["held", "other"]);
    });
}

#[test]
fn short_and_empty_pages_list_each_entry_once() {
    with_bucket(async |_, bucket, client| {
        let directories = Vec::from_iter((10..50).map(|number| format!("topic/{number}/")));
        for directory in &directories {
            bucket.store(&format!("{directory}a"), Bytes::new());
            bucket.store(&format!("{directory}b"), Bytes::new());
        }
        bucket.faults(|faults| faults.has_short_pages = true);

        let mut request = ListRequest {
            directory: "topic/".into(),
            depth: ListDepth::Children,
            continuation: None,
        };
        let mut pages = Vec::new();
        while pages.is_empty() || request.continuation.is_some() {
            let page = client.list(request.clone()).await.expect("a page");
            pages.push(page.directories);
            request.continuation = page.continuation;
        }

        assert_eq!(pages.concat(), directories);
        assert!(pages.iter().any(Vec::is_empty));
    });
}

#[test]
#[should_panic(expected = "overwritten")]
fn a_key_gets_no_other_bytes_even_after_its_deletion() {
    with_bucket(async |_, _, client| {
        for content in ["first", "second"] {
            assert_eq!(client.put("key", vec![content.into()]).await, Ok(()));
            assert_eq!(client.delete("key").await, Ok(()));
        }
    });
}
