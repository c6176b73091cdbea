//! The requests that carry out one step of a plan.

use ottla_admin_client::topic_backup::prepare_deletion;
use ottla_admin_client::topics::delete_topics_by_id;
use ottla_admin_client::{rules, tenants, users};
use ottla_base::ids::TopicId;
use ottla_base::printable::shown;
use ottla_cli_common::connect::Failure;
use ottla_cli_common::notice;
use ottla_client::{Client, ClientError};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::create_partitions::CreatePartitionsTopic;
use ottla_protocol::messages::tenant::action;
use ottla_protocol::messages::{
    CreatePartitionsRequest, DeleteAclsRequest, OttlaTenantRequest, OttlaViewRequest,
};
use ottla_protocol::value::Text;
use ottla_state::access::{Acl, Permission};

use super::definition::{self, Answer, Definition};
use crate::tenant::back_up_topics;

pub(crate) enum Action {
    Define(Definition),
    AddPartitions(String, i32),
    DeleteTopic(String, TopicId),
    SetPassword(String, String),
    DeleteUser(String),
    DeleteAcl(Acl),
    Tenant(OttlaTenantRequest),
    /// The flag tells whether the brokers can validate it before the other steps.
    View(OttlaViewRequest, bool),
}

impl Action {
    /// Orders the steps so that an interrupted run allows nothing that both the old and the new ACLs
    /// deny, and deletes last.
    pub(super) const fn turn(&self) -> u8 {
        match self {
            Self::Define(Definition::Acl(acl))
                if acl.permission_type == Permission::Deny.code() =>
            {
                0
            }
            Self::DeleteAcl(acl) if matches!(acl.permission, Permission::Deny) => 4,
            Self::DeleteAcl(_) => 3,
            Self::DeleteTopic(..) | Self::DeleteUser(_) => 2,
            Self::View(request, _) if request.action == action::DELETE => 0,
            _ => 1,
        }
    }

    pub(super) async fn run(
        &self,
        client: &mut Client,
        validate_only: bool,
    ) -> Result<(), Failure> {
        let results: Vec<(ErrorCode, Option<Text>)> = match self {
            Self::Define(definition) => {
                let mut results = Vec::new();
                let mut report = |it: Answer| results.push((it.code, it.message));
                definition::send(client, &[definition], validate_only, &mut report).await?;
                results
            }
            Self::AddPartitions(name, count) => {
                let request = CreatePartitionsRequest {
                    topics: vec![CreatePartitionsTopic {
                        name: name.as_str().into(),
                        count: *count,
                        assignments: None,
                    }],
                    timeout_ms: i32::try_from(client.timeout().as_millis()).unwrap_or(i32::MAX),
                    validate_only,
                };
                let results = client.call_within_quota(&request).await?.results;
                Vec::from_iter(
                    results
                        .into_iter()
                        .map(|it| (it.error_code, it.error_message)),
                )
            }
            Self::Tenant(request) => {
                if request.action == action::DELETE && !validate_only {
                    back_up_topics(client, &request.namespace).await?;
                }
                let (_, warnings) = tenants::call(
                    client,
                    &OttlaTenantRequest {
                        validate_only,
                        ..request.clone()
                    },
                )
                .await?;
                warnings
                    .iter()
                    .filter(|_| !validate_only)
                    .for_each(|it| notice!("ottla: warning: {}", shown(it)));
                Vec::new()
            }
            Self::View(_, false) if validate_only => Vec::new(),
            Self::View(request, _) => {
                tenants::call_views(
                    client,
                    &OttlaViewRequest {
                        validate_only,
                        ..request.clone()
                    },
                )
                .await?;
                Vec::new()
            }
            // The other requests cannot be validated.
            _ if validate_only => Vec::new(),
            Self::DeleteTopic(name, id) => {
                let ids = [(name.clone(), *id)].into();
                let notes = prepare_deletion(client, name).await;
                let results = delete_topics_by_id(client, &[name], &ids).await?;
                if results.iter().all(|it| !it.error_code.is_error()) {
                    notes.iter().for_each(|it| notice!("ottla: {}", shown(it)));
                }
                Vec::from_iter(
                    results
                        .into_iter()
                        .map(|it| (it.error_code, it.error_message)),
                )
            }
            Self::SetPassword(user, password) => {
                return Ok(users::set_password(client, user, password).await?);
            }
            Self::DeleteUser(user) => return Ok(users::delete_password(client, user, true).await?),
            Self::DeleteAcl(acl) => {
                let filters = vec![rules::exact_filter(acl)];
                let results = client
                    .call_controller(&DeleteAclsRequest { filters })
                    .await?
                    .filter_results;
                Vec::from_iter(
                    results
                        .into_iter()
                        .map(|it| (it.error_code, it.error_message)),
                )
            }
        };
        for (code, message) in results {
            ClientError::check("applying the plan", code, message.as_deref())?;
        }
        Ok(())
    }
}
