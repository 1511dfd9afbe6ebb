//! The objects of a simulated bucket, and the course of each request to it.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use corelog_base::{BucketAddressing, BucketLocation, Monotonic, Random, TimestampMs};
use corelog_rt::{Runtime, Shared, WeakShared, oneshot, timeout};
use corelog_sim::Host;
use corelog_tier::{
    BucketConnector, ByteRange, Error, ErrorKind, ListPage, ListRequest, ListedObject, Result,
};

use super::client::SimBucketClient;
use super::faults::{BucketFaults, RequestFate};
use super::listing::list_page;

/// The time after which a request fails for its client. It may still take effect.
const REQUEST_DEADLINE: Duration = Duration::from_secs(10);
/// The longest time from the failure of a request to its late effect.
const LATE_EFFECT_MS_MAX: u64 = 8000;
/// How often a held request checks whether it was released.
const HOLD_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The size of a full page of a listing, as in S3.
const PAGE_ENTRIES_MAX: usize = 1000;

/// A simulated bucket. Its keys include the prefix of a location. Clones refer to the same bucket.
#[derive(Clone)]
pub struct SimBucket {
    rt: Runtime,
    state: Shared<BucketState>,
}

/// The kind of a request to a bucket.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BucketOperation {
    Put,
    /// A read of given positions, as for batches.
    GetRange,
    /// A read of an object's end, as for its footer.
    GetSuffix,
    List,
    Delete,
}

/// A request that was sent to a bucket, whatever its outcome.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BucketRequest {
    pub operation: BucketOperation,
    /// The object's key, or the listed directory.
    pub key: String,
    /// The part of the object that a read asks for.
    pub range: Option<ByteRange>,
    /// The index of the sender's host.
    pub host: usize,
    pub sent_at: Monotonic,
}

/// A guard that keeps requests from taking effect until it is dropped. They then take effect even
/// if their clients have died or reached their deadline of 10 s.
#[must_use]
pub struct RequestHold(Shared<HoldState>);

struct HoldState {
    matches: Box<dyn Fn(&BucketRequest) -> bool>,
    held: Vec<BucketRequest>,
}

/// A callback that receives a request that has just deleted an object, and that object's content.
type DeletionWatcher = Rc<dyn Fn(&BucketRequest, &Bytes)>;

struct BucketState {
    objects: BTreeMap<String, Bytes>,
    /// The first content of each key that was ever stored.
    first_contents: BTreeMap<String, Bytes>,
    /// The time at which each key was last stored.
    stored_at: BTreeMap<String, TimestampMs>,
    /// The most bytes that one request can read, for the keys that have a limit.
    read_limits: BTreeMap<String, usize>,
    /// How long after its upload a lifecycle rule would delete an object.
    announced_lifetime: Option<Duration>,
    requests: Vec<BucketRequest>,
    faults: BucketFaults,
    holds: Vec<WeakShared<HoldState>>,
    deletion_watcher: Option<DeletionWatcher>,
    random: Random,
}

impl BucketRequest {
    /// Returns whether the request concerns a partition's objects, as opposed to the owner tokens,
    /// a probe, or a listing of topics.
    pub fn is_for_partition(&self) -> bool {
        let partition = self.key.rsplit('/').nth(1);
        partition.is_some_and(|partition| partition.parse::<u16>().is_ok())
    }
}

impl RequestHold {
    /// Returns the requests that are being held.
    pub fn held(&self) -> Vec<BucketRequest> {
        self.0.with(|hold| hold.held.clone())
    }
}

impl SimBucket {
    /// Creates an empty bucket. Its requests run on `rt`, whose host must not fail.
    pub fn new(rt: &Runtime) -> Self {
        let state = BucketState {
            objects: BTreeMap::new(),
            first_contents: BTreeMap::new(),
            stored_at: BTreeMap::new(),
            read_limits: BTreeMap::new(),
            announced_lifetime: None,
            requests: Vec::new(),
            faults: BucketFaults::default(),
            holds: Vec::new(),
            deletion_watcher: None,
            random: Random::new(rt.random()),
        };
        Self { rt: rt.clone(), state: Shared::new(state) }
    }

    /// Returns the location of the whole bucket. Other prefixes work too, and other buckets don't
    /// exist.
    pub fn location() -> BucketLocation {
        BucketLocation {
            bucket: "simulated".into(),
            prefix: String::new(),
            region: "us-east-1".into(),
            endpoint: Some("http://bucket.invalid".into()),
            addressing: BucketAddressing::Path,
        }
    }

    /// Returns the connector through which the processes of `host` reach this bucket.
    pub fn connector(&self, host: &Host) -> Rc<dyn BucketConnector> {
        Rc::new(SimBucketClient {
            bucket: self.clone(),
            host: host.index(),
            location: Self::location(),
        })
    }

    /// Calls `change` on the faults of later requests.
    pub fn faults<O>(&self, change: impl FnOnce(&mut BucketFaults) -> O) -> O {
        self.state.with(|state| change(&mut state.faults))
    }

    /// Ends all [`BucketFaults`].
    pub fn heal(&self) {
        self.faults(|faults| *faults = BucketFaults::default());
    }

    /// Holds each later request that matches, until the guard is dropped.
    pub fn hold(&self, matches: impl Fn(&BucketRequest) -> bool + 'static) -> RequestHold {
        let hold = Shared::new(HoldState { matches: Box::new(matches), held: Vec::new() });
        self.state.with(|state| state.holds.push(hold.downgrade()));
        RequestHold(hold)
    }

    /// Returns all requests so far, in the order in which they were sent.
    pub fn requests(&self) -> Vec<BucketRequest> {
        self.state.with(|state| state.requests.clone())
    }

    /// Returns the number of requests of one kind that were sent for the objects of partitions.
    pub fn count(&self, operation: BucketOperation) -> usize {
        let counts =
            |request: &&BucketRequest| request.operation == operation && request.is_for_partition();
        self.state.with(|state| state.requests.iter().filter(counts).count())
    }

    /// Returns the keys that start with `prefix`, in ascending order.
    pub fn keys(&self, prefix: &str) -> Vec<String> {
        self.state.with(|state| {
            state.objects.keys().filter(|key| key.starts_with(prefix)).cloned().collect()
        })
    }

    /// Returns the content of an object, without a request.
    pub fn object(&self, key: &str) -> Option<Bytes> {
        self.state.with(|state| state.objects.get(key).cloned())
    }

    /// Stores an object, without a request.
    ///
    /// # Panics
    /// If the key has ever had another content.
    pub fn store(&self, key: &str, content: Bytes) {
        let is_same = self.state.with(|state| {
            state.objects.insert(key.into(), content.clone());
            state.stored_at.insert(key.into(), self.rt.wall());
            let first = state.first_contents.entry(key.into());
            *first.or_insert_with(|| content.clone()) == content
        });
        assert!(is_same, "overwritten: {key} gets other bytes");
    }

    /// Sets or removes a lifecycle rule that reads announce. It deletes nothing: see
    /// [`Self::lose`].
    pub fn announce_lifetime(&self, lifetime: Option<Duration>) {
        self.state.with(|state| state.announced_lifetime = lifetime);
    }

    /// Returns the time at which the announced lifecycle rule deletes an object.
    pub(super) fn expires_at(&self, key: &str) -> Option<TimestampMs> {
        self.state.with(|state| {
            let lifetime_ms = i64::try_from(state.announced_lifetime?.as_millis()).ok()?;
            Some(TimestampMs(state.stored_at.get(key)?.0 + lifetime_ms))
        })
    }

    /// Removes an existing object as a lifecycle rule does, and returns its content.
    pub fn lose(&self, key: &str) -> Bytes {
        let content = self.state.with(|state| state.objects.remove(key));
        content.expect("the object exists")
    }

    /// Flips a bit of the byte at `position` of an object. Panics if there is no such byte.
    pub fn corrupt(&self, key: &str, position: usize) {
        let mut content = self.lose(key).to_vec();
        content[position] ^= 0x10;
        self.replace(key, content);
    }

    /// Gives an object other bytes, which no request may do.
    pub fn replace(&self, key: &str, content: Vec<u8>) {
        self.state.with(|state| state.objects.insert(key.into(), content.into()));
    }

    /// Refuses larger reads of an object, as a proxy may. With 0, the object is as if archived.
    pub fn limit_reads(&self, key: &str, bytes_max: usize) {
        self.state.with(|state| state.read_limits.insert(key.into(), bytes_max));
    }

    /// Fails if a read of this size exceeds the object's limit.
    pub(super) fn check_read_limit(&self, key: &str, bytes: usize) -> Result<()> {
        let limit = self.state.with(|state| state.read_limits.get(key).copied());
        if limit.is_some_and(|bytes_max| bytes > bytes_max) {
            return Err(Error::new(ErrorKind::Misconfigured, "the read is refused"));
        }
        Ok(())
    }

    /// Sets or removes the callback for each deletion of an existing object.
    pub fn set_deletion_watcher(&self, watcher: Option<DeletionWatcher>) {
        self.state.with(|state| state.deletion_watcher = watcher);
    }

    /// Applies a request to delete an object.
    pub(super) fn delete(&self, request: &BucketRequest) {
        let watched = self.state.with(|state| {
            let content = state.objects.remove(&request.key);
            state.deletion_watcher.clone().zip(content)
        });
        if let Some((watcher, content)) = watched {
            watcher(request, &content);
        }
    }

    /// Returns one page of the keys below `prefix`, relative to that prefix.
    pub(super) fn list(&self, prefix: &str, request: &ListRequest) -> ListPage {
        self.state.with(|state| {
            let entries_max = if state.faults.has_short_pages {
                state.random.below(4) as usize
            } else {
                PAGE_ENTRIES_MAX
            };

            let keys = state.objects.keys().filter_map(|key| key.strip_prefix(prefix));
            let describe = |key: &str| {
                let full_key = format!("{prefix}{key}");
                ListedObject {
                    key: key.into(),
                    bytes: state.objects[&full_key].len() as u64,
                    stored_at: state.stored_at[&full_key],
                }
            };
            list_page(keys, describe, request, entries_max)
        })
    }

    /// Records a request, and runs it in a task that outlives the caller.
    pub(super) async fn serve<T: 'static>(
        &self,
        host: usize,
        operation: BucketOperation,
        key: String,
        range: Option<ByteRange>,
        effect: impl Fn(&Self, &BucketRequest) -> Result<T> + 'static,
    ) -> Result<T> {
        let request = BucketRequest { operation, key, range, host, sent_at: self.rt.now() };
        self.state.with(|state| state.requests.push(request.clone()));

        let (sender, response) = oneshot();
        let running = self.clone().run_request(request, effect);
        self.rt.spawn(async move { drop(sender.send(running.await)) });

        let response = timeout(&self.rt, REQUEST_DEADLINE, response).await;
        response.ok().flatten().flatten().unwrap_or_else(|| {
            Err(Error::new(ErrorKind::Unavailable, "the bucket does not respond"))
        })
    }

    /// Applies a request's effect as its fate determines. Returns `None` if there is no response.
    async fn run_request<T>(
        self,
        request: BucketRequest,
        effect: impl Fn(&Self, &BucketRequest) -> Result<T> + 'static,
    ) -> Option<Result<T>> {
        let faults = self.faults(|faults| *faults);
        let mut random = Random::new(self.state.with(|state| state.random.next_u64()));
        let fate = faults.draw_fate(&mut random);

        self.wait_while_held(&request).await;
        self.rt.sleep(faults.draw_transit_time(&mut random)).await;
        if request.is_for_partition() {
            tracing::info!("bucket: {fate:?}: {request:?}");
        }

        let response = match fate {
            RequestFate::Succeeds => Some(effect(&self, &request)),
            RequestFate::Refused | RequestFate::Late => None,
            RequestFate::Hangs => {
                self.rt.sleep(REQUEST_DEADLINE).await;
                None
            }
            RequestFate::LosesResponse | RequestFate::Repeated => {
                drop(effect(&self, &request));
                None
            }
        };

        if matches!(fate, RequestFate::Late | RequestFate::Repeated) {
            // The random shift makes short delays more frequent than long ones.
            let delay_ms = random.below(LATE_EFFECT_MS_MAX) >> random.below(6);
            let bucket = self.clone();
            self.rt.spawn(async move {
                bucket.rt.sleep(Duration::from_millis(delay_ms)).await;
                drop(effect(&bucket, &request));
            });
        }

        self.rt.sleep(faults.draw_transit_time(&mut random)).await;
        response
    }

    /// Waits until each hold that matches a new request is dropped.
    async fn wait_while_held(&self, request: &BucketRequest) {
        let catches = |hold: &mut HoldState| {
            let is_match = (hold.matches)(request);
            hold.held.extend(is_match.then(|| request.clone()));
            is_match
        };
        let mut holds = self.state.with(|state| state.holds.clone());
        holds.retain(|hold| hold.upgrade().is_some_and(|hold| hold.with(catches)));

        while holds.iter().any(|hold| hold.upgrade().is_some()) {
            self.rt.sleep(HOLD_POLL_INTERVAL).await;
        }
    }
}
