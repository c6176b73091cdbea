//! Fetches a broker's metrics history for the last hour.

use serde::de::DeserializeOwned;

use super::cluster::Client;
use super::error::ClientError;
use crate::metrics::report::{LAG_KEY, LagSample, REPORT_KEY, BrokerReport};
use crate::protocol::messages::DescribeConfigsRequest;
use crate::protocol::messages::describe_configs::DescribeConfigsResource;

/// The resource type of brokers in DescribeConfigs.
const BROKER: i8 = 4;

impl Client {
    /// Returns a broker's metrics report, or `None` if the broker is an older Ottla version or Apache Kafka.
    ///
    /// # Errors
    /// Fails if the broker does not respond or returns an error. The client needs the DescribeConfigs permission on the cluster.
    pub async fn report(&mut self, broker: i32) -> Result<Option<BrokerReport>, ClientError> {
        self.fetch_history(broker, REPORT_KEY).await
    }

    /// Returns the lag samples that a broker recorded while it was the group's coordinator.
    ///
    /// # Errors
    /// Fails under the same conditions as [`Client::report`].
    pub async fn lag_history(&mut self, broker: i32, group: &str) -> Result<Vec<LagSample>, ClientError> {
        Ok(self.fetch_history(broker, &format!("{LAG_KEY}{group}")).await?.unwrap_or_default())
    }

    async fn fetch_history<T: DeserializeOwned>(&mut self, broker: i32, key: &str) -> Result<Option<T>, ClientError> {
        let resource = DescribeConfigsResource {
            resource_type: BROKER,
            resource_name: broker.to_string().into(),
            configuration_keys: Some(vec![key.into()]),
        };
        let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };

        let mut json = String::new();
        for result in self.call_broker(broker, &request).await?.results {
            let what = format!("fetching the metrics history of broker {broker}");
            ClientError::check(&what, result.error_code, result.error_message.as_deref())?;
            json.extend(result.configs.iter().filter(|it| *it.name == *key).filter_map(|it| it.value.as_deref()));
        }
        Ok(serde_json::from_str(&json).ok())
    }
}
