//! Fetches a broker's metrics history for the last hour.

use ottla_metrics::report::{BrokerReport, LAG_KEY, LagSample, REPORT_KEY, Rates, SlowRequest};
use ottla_protocol::api::ApiKey;
use ottla_protocol::messages::describe_configs::DescribeConfigsResource;
use ottla_protocol::messages::{
    DescribeConfigsRequest, OttlaDescribeBrokerRequest, OttlaDescribeGroupLagRequest,
};
use serde::de::DeserializeOwned;

use crate::cluster::Client;
use crate::error::ClientError;

/// The resource type of brokers in DescribeConfigs.
const BROKER: i8 = 4;

impl Client {
    /// Returns a broker's metrics report, or `None` if the broker is an older Ottla version or
    /// Apache Kafka.
    ///
    /// # Errors
    /// Fails if the broker does not respond or returns an error. The client needs the
    /// DescribeConfigs permission on the cluster.
    pub async fn report(&mut self, broker: i32) -> Result<Option<BrokerReport>, ClientError> {
        if !self.supports(broker, ApiKey::OttlaDescribeBroker).await? {
            return self.fetch_history(broker, REPORT_KEY).await;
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
            return Ok(self
                .fetch_history(broker, &format!("{LAG_KEY}{group}"))
                .await?
                .unwrap_or_default());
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

    /// Returns whether a broker supports an API. Apache Kafka and the 0.1.0 releases do not have
    /// the admin API.
    ///
    /// # Errors
    /// Fails if the broker is unreachable.
    pub async fn supports(&mut self, broker: i32, api: ApiKey) -> Result<bool, ClientError> {
        Ok(self.broker(broker).await?.version(api).is_ok())
    }

    /// Reads the history of a 0.1.0 broker, which returns it as JSON in a pseudo-config.
    async fn fetch_history<T: DeserializeOwned>(
        &mut self,
        broker: i32,
        key: &str,
    ) -> Result<Option<T>, ClientError> {
        let resource = DescribeConfigsResource {
            resource_type: BROKER,
            resource_name: broker.to_string().into(),
            configuration_keys: Some(vec![key.into()]),
        };
        let request = DescribeConfigsRequest {
            resources: vec![resource],
            ..Default::default()
        };

        let mut json = String::new();
        for result in self.call_broker(broker, &request).await?.results {
            ClientError::check(
                &history_of(broker),
                result.error_code,
                result.error_message.as_deref(),
            )?;
            json.extend(
                result
                    .configs
                    .iter()
                    .filter(|it| *it.name == *key)
                    .filter_map(|it| it.value.as_deref()),
            );
        }
        Ok(serde_json::from_str(&json).ok())
    }
}

fn history_of(broker: i32) -> String {
    format!("fetching the metrics history of broker {broker}")
}
