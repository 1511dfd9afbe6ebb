//! The two clusters.

use corelog_client::{Client, Kind as ClientKind, TopicFilter};

use crate::{Error, Kind};

/// The names stay on the way back, when records go from the destination to the source.
#[derive(Clone)]
pub struct Sides {
    pub source: Client,
    pub source_cluster: String,
    /// The source is a corelog whose topics can take roles.
    pub source_has_roles: bool,
    pub destination: Client,
    pub destination_cluster: String,
}

impl Sides {
    /// # Errors
    /// `Invalid` if both are one cluster; what a cluster refuses.
    pub async fn of(source: Client, destination: Client) -> Result<Self, Error> {
        let source_cluster = cluster_id(&source, "source").await?;
        let destination_cluster = cluster_id(&destination, "destination").await?;
        if source_cluster == destination_cluster {
            let why = format!(
                "the source and the destination are one cluster, {source_cluster}: name the destination with -b or -F"
            );
            return Err(Error::new(Kind::Invalid, why));
        }
        let source_has_roles = match source.mirrored_topics().await {
            Ok(_) => true,
            Err(error) if error.kind == ClientKind::Unsupported => false,
            Err(error) => return Err(Error::of(error, "list the source's mirrors")),
        };
        Ok(Self {
            source,
            source_cluster,
            source_has_roles,
            destination,
            destination_cluster,
        })
    }
}

async fn cluster_id(client: &Client, side: &str) -> Result<String, Error> {
    let metadata = client.metadata(TopicFilter::None).await;
    let metadata = metadata.map_err(|error| Error::of(error, format!("describe the {side}")))?;
    let unnamed = || Error::new(Kind::Refused, format!("the {side} has no cluster id"));
    metadata.cluster_id.ok_or_else(unnamed)
}
