//! Creates the internal topics of the group and transaction coordinators when a client first needs
//! them.

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::create_topics::{CreatableTopic, CreatableTopicConfig};
use ottla_protocol::value::Text;
use ottla_state::metadata::CoordinatorKind;
use tokio::time::{Duration, Instant};

use super::create_topics;
use crate::call::Call;
use crate::configs::{COORDINATOR_PARTITIONS, COORDINATOR_TOPIC_CONFIGS};

/// How long a request waits for the topic to be created before it fails with a retriable error.
const CREATE_TIME_MAX: Duration = Duration::from_secs(5);

/// Creates the topic if it does not exist, and waits until its partitions have leaders.
pub(super) async fn create(call: &Call, kind: CoordinatorKind) -> Result<(), ErrorCode> {
    let name = kind.topic();
    if call.context.controller.topic_id(name).is_some() {
        return Ok(());
    }
    let configs = COORDINATOR_TOPIC_CONFIGS.map(|(name, value)| CreatableTopicConfig {
        name: Text::from_static(name),
        value: Some(Text::from_static(value)),
    });
    let topic = CreatableTopic {
        name: Text::from_static(name),
        num_partitions: COORDINATOR_PARTITIONS,
        replication_factor: -1,
        configs: configs.into(),
        ..Default::default()
    };
    let made = create_topics::create_and_wait(
        call,
        topic,
        create_topics::Creation::Requested,
        Instant::now() + CREATE_TIME_MAX,
    )
    .await;
    made.map_err(|_| ErrorCode::COORDINATOR_NOT_AVAILABLE)
}
