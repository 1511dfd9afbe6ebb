//! Features whose level all brokers of a cluster share, and the versions of the program that know them.

use std::ops::RangeInclusive;
use std::time::Duration;

use corelog_base::NodeId;
use corelog_wire::kafka::{
    ApiVersionsResponse, DescribeClusterRequest, DescribeClusterResponse, FeatureUpdateKey,
    UpdateFeaturesRequest, UpdateFeaturesResponse,
};

use crate::client::ANY_VERSION;
use crate::connection::SOFTWARE;
use crate::error::check;
use crate::offsets::milliseconds;
use crate::{Client, Error};

/// A feature as one broker tells it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Feature {
    /// The levels that this broker can take part in.
    pub known: RangeInclusive<i16>,
    /// The level of the whole cluster. None if it has none.
    pub finalized: Option<i16>,
}

impl Client {
    /// What a broker says of a feature. None if it doesn't know it.
    ///
    /// # Errors
    /// If this broker cannot be asked.
    pub async fn feature(&self, node: NodeId, name: &str) -> Result<Option<Feature>, Error> {
        let reply = self.call_node(node, ANY_VERSION, &SOFTWARE, Duration::ZERO);
        let reply = reply.await?;
        let response: ApiVersionsResponse<'_> = reply.read()?;
        let mut supported = response.supported_features.iter();
        let mut finalized = response.finalized_features.iter();
        Ok(supported
            .find(|feature| feature.name == name)
            .map(|feature| Feature {
                known: feature.min_version..=feature.max_version,
                finalized: finalized
                    .find(|feature| feature.name == name)
                    .map(|feature| feature.max_version_level),
            }))
    }

    /// Which version of corelog a broker runs. None if it doesn't tell.
    ///
    /// # Errors
    /// If this broker cannot be asked.
    pub async fn program_version(&self, node: NodeId) -> Result<Option<String>, Error> {
        let request = DescribeClusterRequest {
            corelog_health: true,
            ..Default::default()
        };
        let reply = self.call_node(node, ANY_VERSION, &request, Duration::ZERO);
        let reply = reply.await?;
        let response: DescribeClusterResponse<'_> = reply.read()?;
        Ok(Some(response.corelog_version.to_owned()).filter(|version| !version.is_empty()))
    }

    /// With 1, ACLs hold on all nodes of corelog. With 0, each node goes by its settings.
    ///
    /// # Errors
    /// If the cluster cannot be asked, or refuses.
    pub async fn set_acl_enforcement(&self, level: i16) -> Result<(), Error> {
        let update = FeatureUpdateKey {
            feature: "corelog.acl.enforcement",
            max_version_level: level,
            ..Default::default()
        };
        let request = UpdateFeaturesRequest {
            timeout_ms: milliseconds(self.options().request_timeout),
            feature_updates: vec![update].into(),
            validate_only: false,
        };
        self.answered(|| async {
            let reply = self.call_any(&request).await?;
            let response: UpdateFeaturesResponse<'_> = reply.read()?;
            check(response.error_code, response.error_message, || {
                "set the enforcement of ACLs".to_owned()
            })
        })
        .await
    }

    /// Raises a feature of the whole cluster to a level, or only asks whether it could be raised. `node` is a broker that
    /// knows the feature.
    ///
    /// # Errors
    /// If the cluster refuses, or this broker cannot be asked.
    pub async fn finalize_feature(
        &self,
        node: NodeId,
        (name, level): (&str, i16),
        validate_only: bool,
    ) -> Result<(), Error> {
        let wait = self.options().request_timeout;
        let update = FeatureUpdateKey {
            feature: name,
            max_version_level: level,
            ..Default::default()
        };
        let request = UpdateFeaturesRequest {
            timeout_ms: milliseconds(wait),
            feature_updates: vec![update].into(),
            validate_only,
        };
        let reply = self.call_node(node, ANY_VERSION, &request, wait).await?;
        let response: UpdateFeaturesResponse<'_> = reply.read()?;
        let what = || format!("finalize feature level {level} of {name}");
        check(response.error_code, response.error_message, what)?;
        for result in response.results.iter() {
            check(result.error_code, result.error_message, what)?;
        }
        Ok(())
    }
}
