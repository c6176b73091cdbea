//! Plans the ACLs and quotas that the target lacks.

use std::collections::BTreeSet;

use ottla_admin_client::acls::describe_acls;
use ottla_admin_client::impact::abbreviated;
use ottla_admin_client::links::topics::fence_of;
use ottla_admin_client::{links, quotas, rules};
use ottla_base::printable::shown;
use ottla_cli_common::notice;
use ottla_client::{Client, ClientError};
use ottla_protocol::messages::create_acls::AclCreation;
use ottla_protocol::value::Text;

use super::results::{Kind, Outcome, Results};
use crate::migrate::compatibility::{has_host_name, why_rejected};
use crate::migrate::inventory::{Inventory, describe_acl, describe_entity};
use crate::plan::{self, Plan};

fn acl_key(acl: &AclCreation) -> ([i8; 4], [&Text; 3]) {
    let codes = [
        acl.resource_type,
        acl.resource_pattern_type,
        acl.operation,
        acl.permission_type,
    ];
    (codes, [&acl.resource_name, &acl.principal, &acl.host])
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

pub(super) async fn plan_acls(
    target: &mut Client,
    source: &Inventory,
    results: &mut Results,
) -> Result<Plan, ClientError> {
    let mut plan = Plan::default();
    if source.acls.is_empty() {
        return Ok(plan);
    }
    let present = describe_acls(target).await?;
    let present: BTreeSet<_> = present.iter().map(acl_key).collect();
    let promoted = if source.acls.iter().any(may_be_fence) {
        promoted_topics(target, source).await
    } else {
        BTreeSet::new()
    };
    let mut denied = Vec::new();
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
            plan.create_acl(acl.clone());
            continue;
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
    Ok(plan)
}

pub(super) async fn plan_quotas(
    target: &mut Client,
    source: &Inventory,
    results: &mut Results,
) -> Result<Plan, ClientError> {
    let mut plan = Plan::default();
    if source.quotas.is_empty() {
        return Ok(plan);
    }
    let present = plan::quotas::from_entries(&quotas::describe(target, &[]).await?);
    let mut wanted = plan::quotas::from_entries(&source.quotas);
    for (entity, rates) in &mut wanted {
        for (key, own) in present.get(entity).into_iter().flatten() {
            let (outcome, reason) = match rates.remove(key) {
                None => continue,
                Some(rate) if rate.total_cmp(own).is_eq() => (Outcome::Unchanged, String::new()),
                Some(_) => (
                    Outcome::Different,
                    format!("the target keeps its own {key}"),
                ),
            };
            let name = describe_entity(&plan::quotas::parts(entity));
            results.add(Kind::Quotas, outcome, reason).insert(name);
        }
    }
    plan::quotas::plan(&present, &wanted, false, &mut plan);
    Ok(plan)
}
