//! Creates the source's ACLs and quotas in the target.

use std::collections::{BTreeMap, BTreeSet};

use ottla_admin_client::acls::{create_acls, describe_acls};
use ottla_admin_client::impact::abbreviated;
use ottla_admin_client::links::topics::fence_of;
use ottla_admin_client::{links, quotas, rules};
use ottla_base::printable::shown;
use ottla_cli_common::notice;
use ottla_client::{Client, ClientError};
use ottla_protocol::messages::AlterClientQuotasRequest;
use ottla_protocol::messages::alter_client_quotas::{AlterClientQuotasEntry, OpData};
use ottla_protocol::messages::create_acls::AclCreation;
use ottla_protocol::messages::describe_client_quotas::EntityData;
use ottla_protocol::value::Text;

use super::results::{Kind, Outcome, Results};
use crate::migrate::compatibility::{has_host_name, why_rejected};
use crate::migrate::inventory::{Inventory, describe_acl, describe_entity};

const ENTRIES_PER_REQUEST: usize = 1000;

fn acl_key(acl: &AclCreation) -> ([i8; 4], [&Text; 3]) {
    let codes = [
        acl.resource_type,
        acl.resource_pattern_type,
        acl.operation,
        acl.permission_type,
    ];
    (codes, [&acl.resource_name, &acl.principal, &acl.host])
}

fn entity_key(entity: &[EntityData]) -> BTreeMap<&Text, Option<&Text>> {
    entity
        .iter()
        .map(|it| (&it.entity_type, it.entity_name.as_ref()))
        .collect()
}

/// Returns whether `ottla link promote --fence` creates such an ACL. A user's own can be identical.
fn may_be_fence(acl: &AclCreation) -> bool {
    let fence = rules::creation(&fence_of(&acl.resource_name));
    &*acl.resource_name != "*" && acl_key(acl) == acl_key(&fence)
}

/// Returns the topics that the target's links have promoted from the source.
async fn promoted_topics(target: &mut Client, source: &Inventory) -> BTreeSet<String> {
    let mut topics = BTreeSet::new();
    // Kafka has no links. If they cannot be read, every Deny ACL is copied, which is the safe side.
    for link in Box::pin(links::describe(target)).await.unwrap_or_default() {
        if source.cluster_id.as_deref() == Some(link.source_cluster.as_str()) {
            let promoted = link
                .mirrors
                .into_iter()
                .filter(|it| !it.promoted_at.is_empty());
            topics.extend(promoted.map(|it| it.topic).chain(link.retired));
        }
    }
    topics
}

pub(super) async fn copy_acls(
    target: &mut Client,
    source: &Inventory,
    dry_run: bool,
    results: &mut Results,
) -> Result<(), ClientError> {
    if source.acls.is_empty() {
        return Ok(());
    }
    let present = describe_acls(target).await?;
    let present: BTreeSet<_> = present.iter().map(acl_key).collect();
    let promoted = if source.acls.iter().any(may_be_fence) {
        promoted_topics(target, source).await
    } else {
        BTreeSet::new()
    };
    let mut denied = Vec::new();
    let mut missing = Vec::new();
    for acl in &source.acls {
        let names = if present.contains(&acl_key(acl)) {
            results.add(Kind::Acls, Outcome::Unchanged, "")
        } else if has_host_name(acl) {
            results.add(
                Kind::Acls,
                Outcome::Skipped,
                "a host name never matches a client",
            )
        } else if let Some(reason) = why_rejected(acl) {
            results.add(Kind::Acls, Outcome::Failed, reason)
        } else if may_be_fence(acl) && promoted.contains(&*acl.resource_name) {
            let reason = "a link has promoted the topic, so this ACL counts as its fence; if it is \
                          your own, create it with `ottla acl deny`";
            results.add(Kind::Acls, Outcome::Skipped, reason)
        } else {
            if may_be_fence(acl) {
                denied.push(acl.resource_name.to_string());
            }
            if !dry_run {
                missing.push(acl.clone());
                continue;
            }
            results.add(Kind::Acls, Outcome::Created, "")
        };
        names.insert(describe_acl(acl));
    }
    if !denied.is_empty() {
        let topics = abbreviated(denied.iter());
        notice!(
            "ottla: warning: the ACLs to copy deny all users Write on {}; if `ottla link promote \
             --fence` created them, delete them in the target after the copy",
            shown(&topics)
        );
    }

    for (acl, it) in create_acls(target, missing).await? {
        let message = it.error_message.as_deref();
        results.add_response(Kind::Acls, describe_acl(&acl), it.error_code, message);
    }
    Ok(())
}

pub(super) async fn copy_quotas(
    target: &mut Client,
    source: &Inventory,
    dry_run: bool,
    results: &mut Results,
) -> Result<(), ClientError> {
    if source.quotas.is_empty() {
        return Ok(());
    }
    let present = quotas::describe(target, &[]).await?;
    let present: BTreeMap<_, _> = present
        .iter()
        .map(|it| (entity_key(&it.entity), &it.values))
        .collect();
    let mut entries = Vec::new();
    for quota in &source.quotas {
        let (own, mut ops) = (present.get(&entity_key(&quota.entity)), Vec::new());
        for wanted in &quota.values {
            let (outcome, reason) =
                match own.and_then(|own| own.iter().find(|it| it.key == wanted.key)) {
                    Some(own) if own == wanted => (Outcome::Unchanged, String::new()),
                    Some(_) => (
                        Outcome::Different,
                        format!("the target keeps its own {}", wanted.key),
                    ),
                    None => {
                        ops.push(OpData {
                            key: wanted.key.clone(),
                            value: wanted.value,
                            remove: false,
                        });
                        continue;
                    }
                };
            results
                .add(Kind::Quotas, outcome, reason)
                .insert(describe_entity(&quota.entity));
        }
        if !ops.is_empty() {
            let entity = quota.entity.clone();
            entries.push(AlterClientQuotasEntry { entity, ops });
        }
    }

    for entries in entries.chunks(ENTRIES_PER_REQUEST) {
        let request = AlterClientQuotasRequest {
            entries: entries.to_vec(),
            validate_only: dry_run,
        };
        for it in target.call_controller(&request).await?.entries {
            let entity = describe_entity(&it.entity);
            results.add_response(
                Kind::Quotas,
                entity,
                it.error_code,
                it.error_message.as_deref(),
            );
        }
    }
    Ok(())
}
