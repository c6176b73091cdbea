//! Fetches a broker's metrics history for the last hour.

use ottla_metrics::report::{BrokerReport, LagSample, Rates, SlowRequest};
use ottla_protocol::api::ApiKey;
use ottla_protocol::messages::{OttlaDescribeBrokerRequest, OttlaDescribeGroupLagRequest};

use crate::cluster::Client;
use crate::error::ClientError;

impl Client {
    /// Returns a broker's metrics report, or `None` if the broker is Apache Kafka.
    ///
    /// # Errors
    /// Fails if the broker does not respond or returns an error. The client needs the
    /// DescribeConfigs permission on the cluster.
    pub async fn report(&mut self, broker: i32) -> Result<Option<BrokerReport>, ClientError> {
        if !self.supports(broker, ApiKey::OttlaDescribeBroker).await? {
            return Ok(None);
        }
        let response = self
            .call_broker(
                broker,
                &OttlaDescribeBrokerRequest {
                    include_history: true,
                },
            )
            .await?;
        ClientError::check(
            &history_of(broker),
            response.error_code,
            response.error_message.as_deref(),
        )?;
        let rates = response.rates.iter().map(|rates| Rates {
            time_ms: rates.time_ms,
            produced_bytes: rates.produced_bytes,
            fetched_bytes: rates.fetched_bytes,
            requests: rates.requests,
        });
        let slow = response.slow_requests.iter().map(|slow| SlowRequest {
            time_ms: slow.time_ms,
            api: slow.api.to_string(),
            took_ms: slow.duration_ms.unsigned_abs(),
            address: slow.address.to_string(),
            principal: slow.principal.to_string(),
        });
        Ok(Some(BrokerReport {
            version: response.version.to_string(),
            time_ms: response.time_ms,
            started_ms: response.started_ms,
            rates: rates.collect(),
            slow: slow.collect(),
        }))
    }

    /// Returns the lag samples that a broker recorded while it was the group's coordinator.
    ///
    /// # Errors
    /// Fails under the same conditions as [`Client::report`].
    pub async fn lag_history(
        &mut self,
        broker: i32,
        group: &str,
    ) -> Result<Vec<LagSample>, ClientError> {
        if !self.supports(broker, ApiKey::OttlaDescribeGroupLag).await? {
            return Ok(Vec::new());
        }
        let response = self
            .call_broker(
                broker,
                &OttlaDescribeGroupLagRequest {
                    group_id: group.into(),
                },
            )
            .await?;
        ClientError::check(
            &history_of(broker),
            response.error_code,
            response.error_message.as_deref(),
        )?;
        let samples = response.samples.iter().map(|sample| LagSample {
            time_ms: sample.time_ms,
            lag: sample.lag.unsigned_abs(),
            partitions: sample.partitions.unsigned_abs(),
        });
        Ok(samples.collect())
    }

    /// Returns whether a broker supports an API. Apache Kafka does not have the admin API.
    ///
    /// # Errors
    /// Fails if the broker is unreachable.
    pub async fn supports(&mut self, broker: i32, api: ApiKey) -> Result<bool, ClientError> {
        Ok(self.broker(broker).await?.version(api).is_ok())
    }
}

fn history_of(broker: i32) -> String {
    format!("fetching the metrics history of broker {broker}")
}
