//! Sends definitions in batches, with requests that Apache Kafka has too.

use ottla_admin_client::acls::create_acls;
use ottla_client::{Client, ClientError};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::alter_client_quotas::AlterClientQuotasEntry;
use ottla_protocol::messages::create_acls::AclCreation;
use ottla_protocol::messages::create_topics::{CreatableTopic, CreatableTopicResult};
use ottla_protocol::messages::incremental_alter_configs::AlterConfigsResource;
use ottla_protocol::messages::{
    AlterClientQuotasRequest, CreateTopicsRequest, IncrementalAlterConfigsRequest,
};
use ottla_protocol::value::Text;

use crate::migrate::{describe_acl, describe_entity};

/// The number of metadata records after which a request is complete. Kafka allows 10,000.
const RECORDS_PER_REQUEST: usize = 1000;

pub(crate) enum Definition {
    Topic(CreatableTopic),
    Configs(AlterConfigsResource),
    Acl(AclCreation),
    Quotas(AlterClientQuotasEntry),
}

/// The brokers' answer to one definition.
pub(crate) struct Answer {
    pub(crate) name: String,
    pub(crate) code: ErrorCode,
    pub(crate) message: Option<Text>,
}

pub(super) async fn send(
    client: &mut Client,
    definitions: &[&Definition],
    validate_only: bool,
    report: &mut dyn FnMut(Answer),
) -> Result<(), ClientError> {
    let (mut topics, mut configs, mut acls, mut quotas) =
        (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for definition in definitions {
        match definition {
            Definition::Topic(it) => topics.push(it.clone()),
            Definition::Configs(it) => configs.push(it.clone()),
            Definition::Acl(it) => acls.push(it.clone()),
            Definition::Quotas(it) => quotas.push(it.clone()),
        }
    }
    let mut report = |name, code, message| {
        report(Answer {
            name,
            code,
            message,
        })
    };

    let records = |it: &CreatableTopic| {
        1 + usize::try_from(it.num_partitions).unwrap_or(1) + it.configs.len()
    };
    for topics in batches(topics, records) {
        for it in create_topics(client, topics, validate_only).await? {
            report(it.name.to_string(), it.error_code, it.error_message);
        }
    }
    for resources in batches(configs, |it| it.configs.len()) {
        let request = IncrementalAlterConfigsRequest {
            resources,
            validate_only,
        };
        for it in client.call_controller(&request).await?.responses {
            report(
                it.resource_name.to_string(),
                it.error_code,
                it.error_message,
            );
        }
    }
    if validate_only {
        // CreateAcls cannot be validated.
        for acl in &acls {
            report(describe_acl(acl), ErrorCode::NONE, None);
        }
    } else {
        for (acl, it) in create_acls(client, acls).await? {
            report(describe_acl(&acl), it.error_code, it.error_message);
        }
    }
    for entries in batches(quotas, |it| it.ops.len()) {
        let request = AlterClientQuotasRequest {
            entries,
            validate_only,
        };
        for it in client.call_controller(&request).await?.entries {
            report(describe_entity(&it.entity), it.error_code, it.error_message);
        }
    }
    Ok(())
}

/// Splits `items` into requests. An item that exceeds the limit is sent alone.
fn batches<T>(items: Vec<T>, records: impl Fn(&T) -> usize) -> Vec<Vec<T>> {
    let (mut batches, mut total) = (Vec::<Vec<T>>::new(), 0);
    for item in items {
        let size = records(&item);
        total += size;
        match batches.last_mut() {
            Some(batch) if total <= RECORDS_PER_REQUEST => batch.push(item),
            _ => {
                total = size;
                batches.push(vec![item]);
            }
        }
    }
    batches
}

pub(crate) async fn create_topics(
    client: &mut Client,
    topics: Vec<CreatableTopic>,
    validate_only: bool,
) -> Result<Vec<CreatableTopicResult>, ClientError> {
    let request = CreateTopicsRequest {
        topics,
        timeout_ms: i32::try_from(client.timeout().as_millis()).unwrap_or(i32::MAX),
        validate_only,
    };
    Ok(client.call_within_quota(&request).await?.topics)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_exceeds_the_limit_only_with_a_single_item() {
        assert_eq!(
            batches(vec![5000, 400, 600, 1, 999, 1001, 2], |it| *it),
            [
                vec![5000],
                vec![400, 600],
                vec![1, 999],
                vec![1001],
                vec![2]
            ]
        );
    }
}
