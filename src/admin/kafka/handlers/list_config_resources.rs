//! ListConfigResources: what DescribeConfigs can be asked about.

use corelog_front::Reply;
use corelog_front::kafka::{Call, Malformed};
use corelog_wire::kafka::{
    ErrorCode, ListConfigResourcesRequest, ListConfigResourcesResponse, ListedConfigResource,
};

use super::describe_configs::{BROKER, BROKER_LOGGER, GROUP, TOPIC};

/// Nobody subscribes to metrics of clients here.
const CLIENT_METRICS: i8 = 16;

pub(in super::super) async fn handle(call: &Call) -> Result<Reply, Malformed> {
    let request = ListConfigResourcesRequest::decode(call.version, call.body())?;
    let mut kinds: Vec<i8> = request.resource_types.iter().collect();
    if call.version == 0 {
        kinds = vec![CLIENT_METRICS];
    } else if kinds.is_empty() {
        kinds = vec![TOPIC, BROKER, BROKER_LOGGER, GROUP];
    }
    let known = [TOPIC, BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP];
    if kinds.iter().any(|kind| !known.contains(kind)) {
        return Ok(call.reply(&ListConfigResourcesResponse {
            error_code: ErrorCode::UNSUPPORTED_VERSION,
            ..Default::default()
        }));
    }
    let mut named: Vec<(i8, String)> = Vec::new();
    call.context.broker.image(|image| {
        for kind in [TOPIC, BROKER, BROKER_LOGGER, GROUP] {
            if !kinds.contains(&kind) {
                continue;
            }
            let names: Vec<String> = match kind {
                TOPIC => image.topics().map(|topic| topic.name.clone()).collect(),
                GROUP => image.configured_groups().map(str::to_owned).collect(),
                _ => image.nodes().map(|node| node.id.0.to_string()).collect(),
            };
            named.extend(names.into_iter().map(|name| (kind, name)));
        }
    });
    let resources = named.iter().map(|(kind, name)| ListedConfigResource {
        resource_name: name,
        resource_type: *kind,
    });
    Ok(call.reply(&ListConfigResourcesResponse {
        config_resources: resources.collect(),
        ..Default::default()
    }))
}
