//! Fetches the cluster's status, as the status page and `corelog top` show it.

use corelog_metrics::{ClusterOverview, StatusDetail};
use corelog_wire::kafka::{DescribeClusterRequest, DescribeClusterResponse};

use crate::error::check_code;
use crate::routing::backoff::Backoff;
use crate::{Client, Error, ErrorKind};

impl Client {
    /// Returns the data of the status page. Returns `None` from Apache Kafka.
    ///
    /// # Errors
    /// If no broker responds, or if the principal may not describe the cluster.
    pub async fn status(&self, detail: StatusDetail) -> Result<Option<ClusterOverview>, Error> {
        let mut backoff = Backoff::new(self);
        loop {
            match self.status_once(detail).await {
                Err(error) if error.kind == ErrorKind::Unsupported => return Ok(None),
                Err(error) => self.prepare_retry(&mut backoff, error).await?,
                status => return status,
            }
        }
    }

    /// Makes one attempt of [`Client::status`].
    async fn status_once(&self, detail: StatusDetail) -> Result<Option<ClusterOverview>, Error> {
        let request = DescribeClusterRequest { corelog_status: detail as i8, ..Default::default() };
        let reply = self.call_any_broker(&request).await?;

        let response: DescribeClusterResponse<'_> = reply.decode()?;
        check_code(response.error_code, response.error_message, || {
            "request the cluster's status".to_owned()
        })?;

        let json = Some(response.corelog_status).filter(|text| !text.is_empty());
        let status = json.map(ClusterOverview::from_json).transpose();
        status.map_err(|reason| {
            Error::new(ErrorKind::Protocol, format!("read the cluster's status: {reason}"))
        })
    }
}
