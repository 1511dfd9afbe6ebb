//! The name server that all hosts ask.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use corelog_rt::backend::RuntimeBackend;

use crate::executor::Sim;
use crate::runtime::SimRuntime;

#[derive(Default)]
pub struct NameServer {
    pub addresses: BTreeMap<String, Vec<IpAddr>>,
    /// While it is down, each look-up fails after so long.
    pub outage: Option<Duration>,
}

impl Sim {
    /// Looks at the name server, to change it.
    pub fn names<O>(&self, change: impl FnOnce(&mut NameServer) -> O) -> O {
        self.0.with(|world| change(&mut world.names))
    }
}

/// The errors have glibc's words.
pub(crate) async fn resolve(rt: SimRuntime, host: String) -> io::Result<Vec<IpAddr>> {
    if let Ok(address) = host.parse() {
        return Ok(vec![address]);
    }
    if let Some(wait) = rt.sim.names(|names| names.outage) {
        rt.sleep(wait).await;
        return Err(io::Error::other("Temporary failure in name resolution"));
    }
    rt.sleep(rt.sim.0.with(|world| world.latency(50, 500)))
        .await;
    let found = rt.sim.names(|names| names.addresses.get(&host).cloned());
    found.ok_or_else(|| io::Error::other("Name or service not known"))
}
