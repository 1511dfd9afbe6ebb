//! The clients and identities of the source and the destination.

use corelog_client::{Client, ErrorKind as ClientErrorKind, TopicFilter};

use crate::{Error, ErrorKind};

/// The clients and ids of the source and the destination. The clusters keep these names during
/// reverse mirroring, when records flow from the destination to the source.
#[derive(Clone)]
pub struct ClusterPair {
    pub source: Client,
    pub source_cluster_id: String,
    /// Whether the source is a corelog cluster whose topics can have mirror roles.
    pub source_has_roles: bool,
    pub destination: Client,
    pub destination_cluster_id: String,
}

impl ClusterPair {
    /// Reads the ids of both clusters, and checks whether the source supports mirror roles.
    ///
    /// # Errors
    /// `Invalid` if both clients lead to the same cluster. `Client` if a request fails, or a
    /// corelog cluster is too old for a safe switch.
    pub async fn identify(source: Client, destination: Client) -> Result<Self, Error> {
        let source_cluster_id = read_cluster_id(&source, "source").await?;
        let destination_cluster_id = read_cluster_id(&destination, "destination").await?;
        if source_cluster_id == destination_cluster_id {
            let message = format!(
                "the source and the destination are one cluster, {source_cluster_id}: name the destination with -b or -F"
            );
            return Err(Error::new(ErrorKind::Invalid, message));
        }

        let source_has_roles = match source.mirrored_topics().await {
            Ok(_) => true,
            Err(error) if error.kind == ClientErrorKind::Unsupported => false,
            Err(error) => return Err(Error::from_client(error, "list the source's mirrors")),
        };

        if source_has_roles {
            let checked = source.check_mirror_support().await;
            checked.map_err(|error| Error::from_client(error, "check the source"))?;
        }
        let checked = destination.check_mirror_support().await;
        checked.map_err(|error| Error::from_client(error, "check the destination"))?;

        Ok(Self {
            source,
            source_cluster_id,
            source_has_roles,
            destination,
            destination_cluster_id,
        })
    }
}

async fn read_cluster_id(client: &Client, side: &str) -> Result<String, Error> {
    let metadata = client.metadata(TopicFilter::None).await;
    let metadata =
        metadata.map_err(|error| Error::from_client(error, format!("describe the {side}")))?;
    let missing_id = || Error::new(ErrorKind::Refused, format!("the {side} has no cluster id"));
    metadata.cluster_id.ok_or_else(missing_id)
}
