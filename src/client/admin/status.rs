//! Fetches the cluster's status, as the status page and `corelog top` show it.

use corelog_metrics::{Detail, Status};
use corelog_wire::kafka::{DescribeClusterRequest, DescribeClusterResponse};

use crate::routing::backoff::Backoff;
use crate::error::check;
use crate::{Client, Error, Kind};

impl Client {
    /// Returns the data of the status page. Returns `None` from Apache Kafka, and from corelog
    /// before 0.2.0.
    ///
    /// # Errors
    /// If no broker responds, or if the principal may not describe the cluster.
    pub async fn status(&self, detail: Detail) -> Result<Option<Status>, Error> {
        let mut backoff = Backoff::new(self);
        loop {
            match self.status_once(detail).await {
                Err(error) if error.kind == Kind::Unsupported => return Ok(None),
                Err(error) => self.recover(&mut backoff, error).await?,
                status => return status,
            }
        }
    }

    /// Makes one attempt of [`Client::status`].
    async fn status_once(&self, detail: Detail) -> Result<Option<Status>, Error> {
        let request = DescribeClusterRequest {
            corelog_status: detail as i8,
            ..Default::default()
        };
        let reply = self.call_any(&request).await?;
        let response: DescribeClusterResponse<'_> = reply.read()?;
        check(response.error_code, response.error_message, || {
            "request the cluster's status".to_owned()
        })?;
        let json = Some(response.corelog_status).filter(|text| !text.is_empty());
        let status = json.map(Status::from_json).transpose();
        status
            .map_err(|reason| Error::new(Kind::Protocol, format!("read the cluster's status: {reason}")))
    }
}
