//! What the listeners of one core count: requests and errors by API, the times of some requests, and what each client costs.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::Bound::{Excluded, Unbounded};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use corelog_base::Principal;
use corelog_broker::sample::Slices;
use corelog_rt::{Runtime, Shared};

use super::sampler::Sampler;

/// So many clients a core keeps apart. Further ones are counted together.
const CLIENTS_MAX: usize = 4096;
/// More times than the samplers of the busy APIs choose in an interval.
const TIMES_MAX: usize = 32_768;
/// Pairs of API and error code; there are far fewer in any one interval.
const ERRORS_MAX: usize = 1024;

/// An API of either protocol.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ApiId(u8);

/// Of one core. Clones share it.
#[derive(Clone)]
pub struct Meter(Shared<Counts>);

/// What the listeners of a core have counted since their last sample.
#[derive(Debug, Default)]
pub struct RequestsSample {
    pub requests: Vec<(ApiId, u64)>,
    /// Responses, by API and the code of their first error.
    pub errors: BTreeMap<(ApiId, i16), u64>,
    pub times: Vec<RequestTime>,
    /// The client without a name stands for those beyond the bound.
    pub clients: Vec<(Option<Arc<ClientName>>, ClientCost)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RequestTime {
    pub api: ApiId,
    /// For how many requests it stands.
    pub weight: u64,
    pub queue: Duration,
    pub handle: Duration,
    /// None without a response.
    pub send: Option<Duration>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ClientName {
    pub principal: Principal,
    pub id: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ClientCost {
    /// Of its latest connection.
    pub address: Option<IpAddr>,
    /// Open at the time of the sample.
    pub connections: u32,
    pub requests: u64,
    pub received_bytes: u64,
    pub sent_bytes: u64,
    pub produce_requests: u64,
    pub produce_bytes: u64,
    /// For how long the core has worked on its requests.
    pub busy: Duration,
}

/// Where the connections of one client count, without looking for it.
pub(super) type Account = Rc<Cell<ClientCost>>;

struct Counts {
    /// By [`ApiId`].
    samplers: Box<[Sampler; 256]>,
    errors: BTreeMap<(ApiId, i16), u64>,
    times: Vec<RequestTime>,
    clients: BTreeMap<Arc<ClientName>, Account>,
    rest: Account,
}

impl ApiId {
    /// Kafka's keys lie below. corelog's own keys, from 20,000 on, follow from here.
    const OWN: i16 = 176;
    const OWN_KEY: i16 = 20_000;
    /// The numbers of the native protocol are added to it.
    const NATIVE: u8 = 192;
    const UNKNOWN: Self = Self(u8::MAX);

    pub fn kafka(key: i16) -> Self {
        let key = match key {
            ..Self::OWN => key,
            Self::OWN_KEY.. => key - Self::OWN_KEY + Self::OWN,
            _ => return Self::UNKNOWN,
        };
        let key = u8::try_from(key).ok().filter(|key| *key < Self::NATIVE);
        key.map_or(Self::UNKNOWN, Self)
    }

    pub(crate) fn native(number: u16) -> Self {
        let number = u8::try_from(number).ok();
        let id = number.and_then(|number| number.checked_add(Self::NATIVE));
        id.map_or(Self::UNKNOWN, Self)
    }

    pub(crate) fn kafka_key(self) -> Option<i16> {
        let key = match i16::from(self.0) {
            id if id < Self::OWN => id,
            id => id - Self::OWN + Self::OWN_KEY,
        };
        (self.0 < Self::NATIVE).then_some(key)
    }

    pub(crate) fn native_number(self) -> Option<u16> {
        self.0.checked_sub(Self::NATIVE).map(u16::from)
    }
}

impl Meter {
    pub(super) fn new() -> Self {
        Self(Shared::new(Counts {
            samplers: Box::new([Sampler::default(); 256]),
            errors: BTreeMap::new(),
            times: Vec::new(),
            clients: BTreeMap::new(),
            rest: Account::default(),
        }))
    }

    /// Counts a request. If it is to be timed, gives for how many it stands.
    pub(super) fn request(&self, api: ApiId) -> Option<u64> {
        self.0
            .with(|counts| counts.samplers[usize::from(api.0)].choose())
    }

    /// The first error code of a response; 0 is none.
    pub(crate) fn outcome(&self, api: ApiId, code: i16) {
        if code != 0 {
            self.0.with(|counts| {
                if counts.errors.len() < ERRORS_MAX {
                    *counts.errors.entry((api, code)).or_default() += 1;
                }
            });
        }
    }

    pub(super) fn time(&self, time: RequestTime) {
        self.0.with(|counts| {
            if counts.times.len() < TIMES_MAX {
                counts.times.push(time);
            }
        });
    }

    /// For a connection that has not said yet who it is.
    pub(super) fn nameless(&self) -> Account {
        self.0.with(|counts| Rc::clone(&counts.rest))
    }

    /// None if too many clients are known.
    pub(super) fn account(&self, name: &ClientName) -> Option<Account> {
        self.0.with(|counts| {
            if counts.clients.len() < CLIENTS_MAX && !counts.clients.contains_key(name) {
                let name = Arc::new(name.clone());
                counts.clients.insert(name, Account::default());
            }
            counts.clients.get(name).cloned()
        })
    }

    /// Takes what was counted since the last call, and lets other tasks run meanwhile.
    pub async fn sample(&self, rt: &Runtime) -> RequestsSample {
        let mut sample = self.0.with(Counts::take);
        let mut slices = Slices::default();
        let mut last = None;
        while let Some((name, cost)) = self.0.with(|counts| counts.take_client(last.take())) {
            sample.clients.push((Some(Arc::clone(&name)), cost));
            last = Some(name);
            slices.step(rt, 1).await;
        }
        sample
    }
}

impl Counts {
    fn take(&mut self) -> RequestsSample {
        let apis = (0..=u8::MAX).map(ApiId);
        let requests = apis.zip(self.samplers.iter_mut().map(Sampler::restart));
        let times = Vec::with_capacity(self.times.len());
        RequestsSample {
            requests: requests.filter(|(_, count)| *count > 0).collect(),
            errors: std::mem::take(&mut self.errors),
            times: std::mem::replace(&mut self.times, times),
            clients: vec![(None, self.rest.take())],
        }
    }

    /// The client after this one. It is forgotten if it has no connection any more.
    fn take_client(
        &mut self,
        after: Option<Arc<ClientName>>,
    ) -> Option<(Arc<ClientName>, ClientCost)> {
        let rest = (after.map_or(Unbounded, Excluded), Unbounded);
        let (name, account) = self.clients.range(rest).next()?;
        let name = Arc::clone(name);
        let mut cost = account.get();
        cost.connections = u32::try_from(Rc::strong_count(account) - 1).unwrap_or(u32::MAX);
        account.set(ClientCost {
            address: cost.address,
            ..ClientCost::default()
        });
        if cost.connections == 0 {
            self.clients.remove(&name);
        }
        Some((name, cost))
    }
}
