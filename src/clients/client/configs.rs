//! Fetches the configs of a topic.

use ottla_protocol::messages::DescribeConfigsRequest;
use ottla_protocol::messages::describe_configs::{
    DescribeConfigsResource, DescribeConfigsResourceResult,
};

use crate::cluster::Client;
use crate::error::ClientError;

/// The resource type of topics in Kafka's config APIs.
pub const TOPIC_RESOURCE: i8 = 2;
/// The source of a config that is set on the topic itself (KIP-226).
pub const SOURCE_TOPIC: i8 = 1;

impl Client {
    /// Returns all effective configs of a topic, sorted by name. Queries `broker`, or any broker if
    /// it is `None`.
    ///
    /// # Errors
    /// Fails if the broker does not respond or returns an error.
    pub async fn topic_configs(
        &mut self,
        broker: Option<i32>,
        name: &str,
    ) -> Result<Vec<DescribeConfigsResourceResult>, ClientError> {
        let request = DescribeConfigsRequest {
            resources: vec![DescribeConfigsResource {
                resource_type: TOPIC_RESOURCE,
                resource_name: name.into(),
                configuration_keys: None,
            }],
            ..DescribeConfigsRequest::default()
        };
        let timeout = self.timeout();
        let connection = match broker {
            Some(id) => self.broker(id).await?,
            None => self.any().await?,
        };

        let mut configs = Vec::new();
        for result in connection.call(&request, timeout).await?.results {
            if result.error_code.is_error() {
                let what = format!("DescribeConfigs of topic {name}");
                return Err(connection.refused(
                    &what,
                    result.error_code,
                    result.error_message.as_deref(),
                ));
            }
            configs.extend(result.configs);
        }
        configs.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(configs)
    }
}
