//! The settings of groups. Kafka has them from 4.0 on.

use std::collections::BTreeMap;

use corelog_wire::kafka::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse,
};

use crate::configs::GROUP;
use crate::error::check;
use crate::{Client, ConfigEntry, Error};

/// The most groups in one request.
const GROUPS_MAX: usize = 500;

impl Client {
    /// All settings of these groups, with defaults. Each group has its own outcome.
    ///
    /// # Errors
    /// If the cluster cannot be asked.
    pub async fn groups_settings(
        &self,
        groups: &[&str],
    ) -> Result<BTreeMap<String, Result<Vec<ConfigEntry>, Error>>, Error> {
        let mut found = BTreeMap::new();
        for some in groups.chunks(GROUPS_MAX) {
            let mut resources = Vec::new();
            for group in some {
                resources.push(DescribeConfigsResource {
                    resource_type: GROUP,
                    resource_name: group,
                    configuration_keys: None,
                });
            }
            let request = DescribeConfigsRequest {
                resources: resources.into(),
                ..Default::default()
            };
            let reply = self.answered(|| self.call_any(&request)).await?;
            let response: DescribeConfigsResponse<'_> = reply.read()?;
            for result in response.results.iter() {
                let group = result.resource_name;
                let checked = check(result.error_code, None, || format!("group '{group}'"));
                let entries = result.configs.iter().map(|config| ConfigEntry::of(&config));
                found.insert(group.to_owned(), checked.map(|()| entries.collect()));
            }
        }
        Ok(found)
    }
}
