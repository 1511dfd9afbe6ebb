//! The Hello exchange, in which a broker identifies itself and API versions are negotiated.

use std::collections::BTreeMap;

use corelog_base::NodeId;
use corelog_wire::native::v1::{ApiVersionRange, HelloRequest, HelloResponse};
use corelog_wire::native::{Api, ApiRange, negotiate_version};

use crate::error::check_code;
use crate::options::ClientOptions;
use crate::reply::Reply;
use crate::{Error, Kind};

/// A broker's identity, addresses and negotiated API versions, from its Hello response.
#[derive(Debug)]
pub(crate) struct BrokerInfo {
    pub node: NodeId,
    pub cluster_id: [u8; 16],
    /// The advertised host. If it is empty, the host that was connected to applies.
    pub host: String,
    /// The port of each core.
    pub ports: Vec<u16>,
    /// The largest payload that the broker accepts in one frame.
    pub payload_bytes_max: u32,
    /// The negotiated version for each API number.
    versions: BTreeMap<u16, u16>,
    /// The address that was connected to, for error messages.
    address: String,
}

/// Returns the versions of `api` that this client uses, which may be fewer than `corelog_wire`
/// defines.
fn supported_versions(api: Api) -> ApiRange {
    let (min, max) = match api {
        // Version 3 is only for transactions.
        Api::Produce => (2, 3),
        Api::Metadata | Api::Fetch | Api::Subscribe | Api::ListOffsets => (2, 2),
        _ => (1, 1),
    };
    ApiRange { api: api.number(), min, max }
}

/// Builds a Hello request with the client's name and supported versions.
pub(crate) fn build_request(options: &ClientOptions) -> HelloRequest {
    let ranges = Api::ALL.into_iter().map(supported_versions).map(|range| ApiVersionRange {
        api: range.api,
        min: range.min,
        max: range.max,
    });
    HelloRequest {
        client: options.name.clone(),
        software: concat!("corelog-native ", env!("CARGO_PKG_VERSION")).to_owned(),
        ranges: ranges.collect(),
    }
}

impl BrokerInfo {
    /// Decodes a Hello response, and picks the highest common version of each API.
    pub(crate) fn decode(reply: &Reply, address: &str) -> Result<Self, Error> {
        let response = reply.meta.read::<HelloResponse>()?;
        check_code(response.error.to_native(), &response.message, || {
            "send Hello to the broker".to_owned()
        })?;

        let broker_ranges = response.ranges.iter().map(|range| ApiRange {
            api: range.api.to_native(),
            min: range.min.to_native(),
            max: range.max.to_native(),
        });
        let broker_ranges: BTreeMap<u16, ApiRange> =
            broker_ranges.map(|range| (range.api, range)).collect();
        let versions = Api::ALL.into_iter().map(supported_versions).filter_map(|client_range| {
            let version = negotiate_version(client_range, *broker_ranges.get(&client_range.api)?)?;
            Some((client_range.api, version))
        });

        Ok(Self {
            node: NodeId(response.node.to_native()),
            cluster_id: response.cluster,
            host: response.host.as_str().to_owned(),
            ports: response.ports.iter().map(|port| port.to_native()).collect(),
            payload_bytes_max: response.payload_bytes_max.to_native(),
            versions: versions.collect(),
            address: address.to_owned(),
        })
    }

    /// Returns the negotiated version of `api`, or `Unsupported` if there is none.
    pub(crate) fn version(&self, api: Api) -> Result<u16, Error> {
        self.versions.get(&api.number()).copied().ok_or_else(|| {
            let Self { node, address, .. } = self;
            let context = format!(
                "node {node} at {address} lacks this client's version of {api:?} in the native \
                 protocol: upgrade corelog on that node, or this client if it is the older one"
            );
            Error::new(Kind::Unsupported, context)
        })
    }
}
