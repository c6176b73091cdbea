//! Copies the source's ACLs, in an order that never grants more than either state does.

use std::collections::BTreeSet;

use ottla_admin_client::acls::describe_acls;
use ottla_admin_client::impact::{abbreviated, counted};
use ottla_admin_client::links::topics::{FENCE_WARNING, fence_of};
use ottla_admin_client::links::{LinkStatus, MirrorState};
use ottla_client::Client;
use ottla_protocol::error_code::ErrorCode;
use ottla_server::handlers::create_acls;
use ottla_state::access::{AccessChange, Acl, ENTRIES_MAX, Permission, ResourceType};
use ottla_state::links::{Link, LinkChange};
use ottla_state::metadata::{ClusterMetadata, Record};

use crate::environment::{Environment, MirroredTopic, check_unchanged, selector};
use crate::error::{Error, Result, abridged};
use crate::source_links::SourceLinks;

const CHANGES_PER_ENTRY: usize = 200;

/// Returns the source's ACLs, and warnings about the unsupported ones.
pub(crate) async fn read(client: &mut Client) -> Result<(BTreeSet<Acl>, Vec<String>)> {
    let listed = match describe_acls(client).await {
        Err(error) if error.code() == Some(ErrorCode::SECURITY_DISABLED) => Vec::new(),
        Err(error) if error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => {
            return Err(Error::refused(
                "the source does not list its ACLs: allow the link's user to Describe the cluster, or use --sync-acls false",
            ));
        }
        listed => listed?,
    };
    let (mut acls, mut warnings) = (BTreeSet::new(), Vec::new());
    for wire in &listed {
        let unsupported = |why| {
            format!(
                "an ACL of {} on {} cannot be copied ({why})",
                wire.principal, wire.resource_name
            )
        };
        match create_acls::acl(wire).map_err(unsupported) {
            Ok(acl) => _ = acls.insert(acl),
            Err(why) if wire.permission_type == Permission::Allow.code() => warnings.push(why),
            // Kafka compares it with the client's IP address, so it denies nothing.
            Err(why) if ottla_admin_client::rules::host(&wire.host).is_err() => warnings.push(why),
            Err(why) => {
                return Err(Error::refused(format!(
                    "{why}, and the others would grant too much without that DENY: replace it, or use --sync-acls false"
                )));
            }
        }
    }
    Ok((acls, warnings))
}

fn is_fence(acl: &Acl) -> bool {
    acl.name != "*" && *acl == fence_of(&acl.name)
}

/// The names of a link's topics.
#[derive(Default)]
struct Topics {
    promoted: BTreeSet<String>,
}

impl Topics {
    fn covers_promoted(&self, acl: &Acl) -> bool {
        let candidates = self
            .promoted
            .range(acl.name.clone()..)
            .next()
            .into_iter()
            .chain(self.promoted.first());
        acl.resource_type == ResourceType::Topic && { candidates }
            .any(|it| acl.matches_resource(it))
    }

    /// After a promotion, clients that have moved must keep their permissions, whatever is done to
    /// keep them from the source.
    fn may_change(&self, acl: &Acl, is_added: bool) -> bool {
        let restricts = is_added == (acl.permission == Permission::Deny);
        match acl.resource_type {
            _ if is_added && is_fence(acl) => false,
            ResourceType::Topic => !self.covers_promoted(acl),
            _ => self.promoted.is_empty() || (is_added && !restricts),
        }
    }

    /// Returns the ACLs to add (`true`) and to remove, with the restrictions first.
    fn plan(
        &self,
        source: &BTreeSet<Acl>,
        owned: &BTreeSet<Acl>,
        is_present: impl Fn(&Acl) -> bool,
    ) -> Vec<(Acl, bool)> {
        let added = source
            .iter()
            .filter(|it| !is_present(it))
            // Once this cluster is in use, a copied grant that is missing was revoked on purpose.
            .filter(|it| {
                self.promoted.is_empty() || it.permission == Permission::Deny || !owned.contains(it)
            })
            .map(|it| (it.clone(), true));
        let removed = owned
            .difference(source)
            .filter(|_| !source.is_empty())
            .map(|it| (it.clone(), false));
        let mut changes = Vec::from_iter(
            added
                .chain(removed)
                .filter(|(acl, is_added)| self.may_change(acl, *is_added)),
        );
        changes.sort_by_key(|(acl, is_added)| *is_added != (acl.permission == Permission::Deny));
        changes
    }
}

/// Returns why ACLs cannot be copied beside this link of the source, which leads back here.
pub(crate) fn conflict_with(back: &LinkStatus) -> Option<String> {
    let has_mirrors = back
        .mirrors
        .iter()
        .any(|it| it.progress.state != MirrorState::Promoted);
    (has_mirrors && back.settings.sync_acls == Some(true)).then(|| {
        format!(
            "ACLs are not synced, because the source's link {} has mirrors and syncs ACLs too; set --sync-acls false on the link of the cluster that is in use",
            back.name
        )
    })
}

pub(crate) async fn sync(
    environment: &Environment,
    link: &Link,
    client: &mut Client,
) -> Result<Vec<String>> {
    let runtime = environment.runtime(&link.name);
    let _alone = runtime.acl_sync.lock().await;
    let (source, mut warnings) = read(client).await?;
    // With a copy in each direction, a revoked ACL would come back.
    let (links, mirrors) = (
        SourceLinks::read(client).await?,
        environment.mirrors(&link.name, |_| true),
    );
    let back = links
        .back_to(environment)
        .find(|it| it.settings.sync_acls == Some(true));
    if let Some(back) = back {
        if !mirrors.is_empty() && !mirrors.iter().any(MirroredTopic::follows_source) {
            return Ok(Vec::new());
        }
        if let Some(why) = conflict_with(back) {
            return Ok(vec![why]);
        }
        let only_here = environment.read(|it| {
            it.access_in(&link.namespace)
                .acls
                .iter()
                .filter(|acl| {
                    !source.contains(acl)
                        && it.links().owners_in(&link.namespace, acl).next().is_none()
                })
                .count()
        });
        warnings.extend(
            (only_here > 0).then(|| {
                format!("{only_here} ACLs exist here but not at the source; delete any that were revoked there")
            }),
        );
    }
    let mut topics = Topics::default();
    topics.promoted.extend(link.retired.iter().cloned());
    let promoted = mirrors.into_iter().filter(|it| !it.follows_source());
    topics.promoted.extend(promoted.map(|it| it.name));
    let is_selected = selector(link)?;
    let fences = source
        .iter()
        .filter(|it| is_fence(it) && is_selected(&it.name) && !topics.covers_promoted(it));
    let fenced: Vec<String> = fences.map(|it| it.name.clone()).collect();
    if !fenced.is_empty() {
        warnings.push(format!(
            "the source denies all users Write on {} ({}); such an ACL {FENCE_WARNING}",
            counted(fenced.len(), "topic"),
            abbreviated(fenced.iter())
        ));
    }
    let owned: BTreeSet<Acl> =
        environment.read(|it| it.links().acls_of(&link.name).cloned().collect());
    if source.is_empty() && !owned.is_empty() {
        warnings.push("the source lists no ACLs, so the copied ones are kept".to_owned());
    }

    // An ACL that several links have stays until the last one removes it.
    let is_shared = |metadata: &ClusterMetadata, acl: &Acl| {
        metadata
            .links()
            .owners_in(&link.namespace, acl)
            .any(|it| it != link.name)
    };
    // After a reversal, the link takes over the ACLs that the source once copied from here.
    let is_present = |acl: &Acl| {
        environment.read(|it| {
            it.access_in(&link.namespace).acls.contains(acl)
                && (owned.contains(acl) || !(is_shared(it, acl) || back.is_some()))
        })
    };
    let changes = topics.plan(&source, &owned, is_present);
    let withheld = Topics::default()
        .plan(&source, &owned, is_present)
        .len()
        .saturating_sub(changes.len());
    warnings.extend(
        (withheld > 0)
            .then(|| format!("{withheld} of the source's ACL changes are not copied, because they could affect the clients of promoted topics")),
    );
    for changes in changes.chunks(CHANGES_PER_ENTRY) {
        environment
            .commit(&|metadata| {
                check_unchanged(metadata, link)?;
                if metadata.access_in(&link.namespace).acls.count()
                    + changes.iter().filter(|it| it.1).count()
                    > ENTRIES_MAX
                {
                    return Err(Error::refused(format!(
                        "there can be at most {ENTRIES_MAX} ACLs"
                    )));
                }
                let records = changes.iter().flat_map(|(acl, is_added)| {
                    let change = if *is_added {
                        AccessChange::AclAdded
                    } else {
                        AccessChange::AclRemoved
                    };
                    let access = (*is_added || !is_shared(metadata, acl))
                        .then(|| Record::access_in(&link.namespace, change(acl.clone())));
                    access.into_iter().chain([Record::Link(LinkChange::Acl(
                        link.name.clone(),
                        acl.clone().into(),
                        *is_added,
                    ))])
                });
                Ok(records.collect())
            })
            .await?;
    }
    warnings.extend(missing_users(environment, link, &source));
    Ok(warnings)
}

/// Passwords cannot be read from the source.
pub(crate) fn missing_users(
    environment: &Environment,
    link: &Link,
    acls: &BTreeSet<Acl>,
) -> Option<String> {
    if acls.is_empty()
        && !link.namespace.is_empty()
        && environment.read(|it| it.access_in(&link.namespace).is_enforced)
    {
        return Some("the source has no ACLs, but the tenant enforces them: only its admins can use the mirrors".to_owned());
    }
    if !acls.is_empty() && !environment.read(|it| it.access_in(&link.namespace).is_enforced) {
        return Some("the source has ACLs, but this cluster does not enforce any: every client can read the mirrors".to_owned());
    }
    let mut users = BTreeSet::from_iter(
        acls.iter()
            .filter_map(|it| it.principal.strip_prefix("User:")),
    );
    users.retain(|user| {
        *user != "*"
            && !(link.namespace.is_empty() && environment.context.security.has_password_of(user))
            && !environment.read(|it| it.access_in(&link.namespace).users.contains_key(*user))
    });
    let names = abridged(users.iter().map(ToString::to_string).collect()).join(", ");
    (!users.is_empty())
        .then(|| format!("these users have ACLs but no password here; `ottla user create` those that need one: {names}"))
}

#[cfg(test)]
mod tests {
    use Permission::{Allow, Deny};
    use ottla_state::access::{Operation, Pattern};

    use super::*;

    fn acl(permission: Permission, user: &str, topic: &str) -> Acl {
        Acl {
            resource_type: ResourceType::Topic,
            name: topic.to_owned(),
            pattern: Pattern::Literal,
            principal: format!("User:{user}"),
            host: "*".to_owned(),
            operation: Operation::Write,
            permission,
        }
    }

    fn plan(source: &[Acl], owned: &[Acl]) -> Vec<(Acl, bool)> {
        let topics = Topics {
            promoted: ["moved".to_owned()].into(),
        };
        let set = |acls: &[Acl]| acls.iter().cloned().collect();
        topics.plan(&set(source), &set(owned), |it| owned.contains(it))
    }

    #[test]
    fn restrictions_come_before_grants() {
        let [a, b, c, d] = [(Allow, "a"), (Deny, "b"), (Deny, "c"), (Allow, "d")]
            .map(|(it, user)| acl(it, user, "mirror"));
        let changes = plan(&[a.clone(), b.clone()], &[c.clone(), d.clone()]);
        assert_eq!(changes, [(b, true), (d, false), (a, true), (c, false)]);
    }

    #[test]
    fn a_grant_that_is_revoked_here_after_a_promotion_is_not_copied_again() {
        let all = BTreeSet::from([Acl {
            resource_type: ResourceType::Group,
            ..acl(Allow, "a", "billing")
        }]);
        let topics = Topics {
            promoted: ["moved".to_owned()].into(),
        };
        assert_eq!(topics.plan(&all, &all, |_| false), []);
    }

    #[test]
    fn empty_listings_fences_and_promoted_topics_change_nothing() {
        assert_eq!(plan(&[], &[acl(Allow, "a", "mirror")]), []);
        assert_eq!(plan(&[acl(Deny, "*", "unselected")], &[]), []);
        assert_eq!(
            plan(&[acl(Deny, "a", "moved")], &[acl(Allow, "a", "*")]),
            []
        );
    }
}
