//! Shared code for the group handlers: finds a group's coordinator and submits work to it.

use std::collections::HashMap;

use ottla_base::ids::{BASE64_URL, PartitionId, TopicId};
use ottla_base::namespace::local;
use ottla_coordinator::{GroupRound, MetadataStatus};
use ottla_protocol::api::ApiKey;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::value::Text;
use ottla_state::access::Operation;
use ottla_state::groups::{GroupResponse, Ticket};
use ottla_state::metadata::CoordinatorKind;
use ottla_state::tenants::Limit;
use rand::RngExt;
use uuid::Uuid;

use crate::call::Call;
use crate::tenant_usage;

/// The maximum length of a group instance id, and the length to which client ids are truncated.
/// Kafka clients allow 249 characters.
pub(super) const NAME_BYTES_MAX: usize = 255;

/// A per-request cache that maps topic ids to names, so that each id is looked up only once.
#[derive(Default)]
pub(super) struct TopicNameCache(HashMap<TopicId, Option<Text>>);

impl TopicNameCache {
    /// Returns the topic's name, if the topic exists.
    pub(super) fn of(&mut self, call: &Call, id: TopicId) -> Option<Text> {
        self.0
            .entry(id)
            .or_insert_with(|| call.readable_name(id))
            .clone()
    }
}

/// Returns whether this broker's topic metadata is recent enough to use. If `is_known` returns
/// false, catches up with the controller first. A coordinator that just moved to this broker may
/// hold offsets for a topic that the broker does not know yet.
pub(super) async fn knows_topics(call: &Call, is_known: impl Fn() -> bool) -> bool {
    is_known() || call.context.controller.catch_up().await
}

/// Checks whether the topics that this broker knows may have been deleted and re-created.
///
/// # Errors
/// Fails if the check would have to call another broker, and this is not the group's coordinator.
pub(super) async fn check_metadata(call: &Call, group: &str) -> Result<MetadataStatus, ErrorCode> {
    let context = &call.context;
    let check = context.coordinators.metadata_check();
    if check.has_passed() {
        return Ok(MetadataStatus::Current);
    }
    // The clients of a broker that is cut off must not wait for its calls to time out.
    if !context.controller.leads() {
        let replica = context.replicas.get(use_partition_of(call, group)?);
        replica
            .and_then(|it| it.term())
            .ok_or(ErrorCode::NOT_COORDINATOR)?;
    }
    Ok(Box::pin(check.status(&context.controller, &context.node)).await)
}

/// Runs `work` on the group's coordinator. If `alone` is set, `work` runs only after all earlier
/// changes are committed.
///
/// # Errors
/// Fails if this broker is not the group's coordinator or the coordinator cannot commit.
pub(super) async fn call_coordinator(
    call: &Call,
    group: &str,
    alone: bool,
    work: impl FnOnce(&mut GroupRound<'_>, Ticket) + Send + 'static,
) -> Result<GroupResponse, ErrorCode> {
    let id = use_partition_of(call, group)?;
    admit(call, id, group).await?;
    call_partition_coordinator(call, id, alone, work).await
}

/// Runs `work` on the group's coordinator, and returns its result once it is committed.
///
/// # Errors
/// Fails as [`call_coordinator`] does.
pub(super) async fn inspect<T: Send + 'static>(
    call: &Call,
    group: &str,
    work: impl FnOnce(&mut GroupRound<'_>) -> T + Send + 'static,
) -> Result<T, ErrorCode> {
    let id = use_partition_of(call, group)?;
    admit(call, id, group).await?;
    Ok(call.context.coordinators.inspect(id, work).await?)
}

/// Refuses a request that would create a group beyond the limit of the client's tenant.
async fn admit(call: &Call, coordinator: PartitionId, group: &str) -> Result<(), ErrorCode> {
    let Some((state, settings)) = call.session.tenant().zip(call.tenant.as_ref()) else {
        return Ok(());
    };
    let may_create = matches!(
        call.header.api,
        ApiKey::JoinGroup
            | ApiKey::ConsumerGroupHeartbeat
            | ApiKey::ShareGroupHeartbeat
            | ApiKey::StreamsGroupHeartbeat
            | ApiKey::OffsetCommit
            | ApiKey::TxnOffsetCommit
            | ApiKey::AlterShareGroupOffsets
    );
    if !may_create || call.session.admitted_group.lock().as_deref() == Some(group) {
        return Ok(());
    }
    Box::pin(async {
        let id = Text::from(group);
        let exists = call
            .context
            .coordinators
            .inspect(coordinator, move |round| round.shard.has(&id));
        if !exists.await? {
            let added = tenant_usage::add_id(&call.context, state, settings, Limit::Groups).await;
            added.map_err(|why| call.refuse_over_limit(&why))?;
        }
        *call.session.admitted_group.lock() = Some(group.into());
        Ok(())
    })
    .await
}

/// Returns the message for an error of a coordinator call, if the code alone does not explain it.
pub(super) fn explain(call: &Call, code: ErrorCode) -> Option<String> {
    let tenant = call
        .tenant
        .as_ref()
        .filter(|_| code == ErrorCode::POLICY_VIOLATION)?;
    tenant.check(Limit::Groups, u64::MAX).err()
}

fn use_partition_of(call: &Call, group: &str) -> Result<PartitionId, ErrorCode> {
    let id = call
        .context
        .controller
        .read(|controller| controller.coordinator_for(CoordinatorKind::Group, group))
        .ok_or(ErrorCode::NOT_COORDINATOR)?;
    if let Some(replica) = call.context.replicas.get(id) {
        replica.mark_in_use(tokio::time::Instant::now());
    }
    Ok(id)
}

/// Runs [`call_coordinator`] for a request that only group members send. Requires `Read` permission
/// on the group and a non-empty group id.
///
/// # Errors
/// Returns the errors of [`call_coordinator`], an authorization error, or
/// [`ErrorCode::INVALID_GROUP_ID`].
pub(super) async fn call_coordinator_as_member(
    call: &Call,
    group: &str,
    work: impl FnOnce(&mut GroupRound<'_>, Ticket) + Send + 'static,
) -> Result<GroupResponse, ErrorCode> {
    call.check_group(Operation::Read, group)?;
    if local(group).is_empty() {
        Err(ErrorCode::INVALID_GROUP_ID)
    } else {
        call_coordinator(call, group, false, work).await
    }
}

/// Runs `work` like [`call_coordinator`], on the coordinator of the offsets partition `id`.
///
/// # Errors
/// Fails if this broker is not the partition's coordinator or the coordinator cannot commit.
pub(super) async fn call_partition_coordinator(
    call: &Call,
    id: PartitionId,
    alone: bool,
    work: impl FnOnce(&mut GroupRound<'_>, Ticket) + Send + 'static,
) -> Result<GroupResponse, ErrorCode> {
    Ok(call
        .context
        .coordinators
        .call(id, alone, Box::new(work))
        .await?)
}

/// Extracts the error code from a coordinator response that consists only of an error code.
pub(super) fn code(asked: Result<GroupResponse, ErrorCode>) -> ErrorCode {
    match asked {
        Ok(GroupResponse::Code(code)) | Err(code) => code,
        Ok(other) => panic!("expected an error code from the coordinator, got {other:?}"),
    }
}

/// Returns a random UUID for a new member's id.
pub(super) fn new_uuid(call: &Call) -> Uuid {
    let bytes = call.context.random.lock().random();
    uuid::Builder::from_random_bytes(bytes).into_uuid()
}

/// Returns a new member id in the format of Kafka's classic protocol: the instance id or client id,
/// followed by the UUID.
pub(super) fn classic_id(uuid: Uuid, client_id: &str, instance_id: Option<&str>) -> Text {
    format!("{}-{uuid}", truncate_name(instance_id.unwrap_or(client_id))).into()
}

/// Returns a new member id in the format of Kafka's consumer protocol: the UUID in URL-safe Base64,
/// never starting with a hyphen.
pub(super) fn consumer_id(uuid: Uuid) -> Text {
    let bits = uuid.as_u128() & (u128::MAX >> 1);
    let shifted = (0..21).map(|at| bits >> (122 - 6 * at)).chain([bits << 4]);
    let digit = |six: u128| char::from(BASE64_URL[usize::try_from(six & 63).expect("six bits")]);
    shifted.map(digit).collect::<String>().into()
}

/// Truncates a client id to [`NAME_BYTES_MAX`], because the id is stored in every record of the
/// client's group.
pub(super) fn truncate_name(name: &str) -> &str {
    let ends = name.char_indices().map(|(at, c)| at + c.len_utf8());
    let end = ends
        .take_while(|end| *end <= NAME_BYTES_MAX)
        .last()
        .unwrap_or(0);
    &name[..end]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_id_is_the_base64_encoding_of_its_uuid() {
        let id = |uuid: u128| consumer_id(Uuid::from_u128(uuid)).to_string();
        assert_eq!(
            id(0x0010_8310_5187_2092_8b30_d38f_4114_9351),
            "ABCDEFGHIJKLMNOPQRSTUQ"
        );
        assert_eq!(
            id(u128::MAX),
            "f____________________w",
            "the top bit is cleared"
        );
    }

    #[test]
    fn long_names_are_truncated_at_a_character_boundary() {
        assert_eq!(truncate_name("consumer-1"), "consumer-1");
        assert_eq!(truncate_name(&"x".repeat(40_000)).len(), NAME_BYTES_MAX);
        assert_eq!(truncate_name(&"ö".repeat(200)).len(), NAME_BYTES_MAX - 1);
    }
}
