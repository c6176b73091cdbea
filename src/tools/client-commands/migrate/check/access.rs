//! Checks ACLs, users and quotas.

use ottla_admin_client::impact::counted;
use ottla_security::ADMIN;
use ottla_state::access::{ENTRIES_MAX, EntityType, Quota, is_plain_name};

use super::findings::{Check, Findings};
use crate::migrate::compatibility::{has_host_name, why_rejected};
use crate::migrate::inventory::{Inventory, describe_acl, describe_entity};

pub(super) fn check(inventory: &Inventory, findings: &mut Findings) {
    let counts = [
        (Check::Acls, inventory.acls.len(), "ACLs"),
        (Check::Users, inventory.scram_users.len(), "users"),
        (
            Check::Quotas,
            inventory.quotas.len(),
            "entities with quotas",
        ),
    ];
    for (check, count, what) in counts.into_iter().filter(|it| it.1 > ENTRIES_MAX) {
        let message = format!("Kafka has {count} {what}. Ottla holds at most {ENTRIES_MAX}.");
        findings.blocker(check, message, "Delete or consolidate some of them.");
    }
    check_acls(inventory, findings);
    check_users(inventory, findings);
    check_quotas(inventory, findings);
}

fn check_acls(inventory: &Inventory, findings: &mut Findings) {
    let mut copied = 0;
    for acl in &inventory.acls {
        let items = if has_host_name(acl) {
            let message = "Ottla rejects ACLs whose host is a name. They have no effect in Kafka, \
                           which compares the host with the client's IP address.";
            let fix = "`ottla migrate copy` skips them. If you need them, use IP addresses.";
            findings.difference(Check::Acls, message, fix)
        } else if let Some(reason) = why_rejected(acl) {
            let message = format!("Ottla rejects these ACLs: {reason}.");
            findings.blocker(Check::Acls, message, "Replace or delete them in Kafka.")
        } else if !acl.principal.starts_with("User:") {
            let message =
                "Every principal in Ottla has the type User, so these ACLs match no client.";
            findings.difference(
                Check::Acls,
                message,
                "Add the same ACLs for each of the users.",
            )
        } else {
            copied += 1;
            continue;
        };
        items.insert(describe_acl(acl));
    }
    if copied > 0 {
        let message = format!("{} can be copied unchanged.", counted(copied, "ACL"));
        findings.note(Check::Acls, message, "Run `ottla migrate copy`.");
    }
}

fn check_users(inventory: &Inventory, findings: &mut Findings) {
    for user in &inventory.scram_users {
        let items = if !is_plain_name(user) {
            let message =
                "Ottla rejects user names that are very long or have a control character.";
            findings.blocker(Check::Users, message, "Give these clients other users.")
        } else if user == ADMIN {
            let message =
                format!("In Ottla, {ADMIN} is a super user that the configuration defines.");
            let fix = "Put its password in security.admin_password. If its clients must not be \
                       super users, give them another user.";
            findings.difference(Check::Users, message, fix)
        } else {
            let message = "Kafka does not reveal SCRAM passwords, so users cannot be copied.";
            let fix = "Create each with `ottla user set NAME --new-password-file FILE`, using the \
                       password that its clients have.";
            findings.difference(Check::Users, message, fix)
        };
        items.insert(user.clone());
    }
}

fn check_quotas(inventory: &Inventory, findings: &mut Findings) {
    for quota in &inventory.quotas {
        let has_known_entity = quota.entity.iter().all(|part| {
            EntityType::from_name(&part.entity_type).is_some()
                && part.entity_name.as_deref().is_none_or(is_plain_name)
        });
        let entity = describe_entity(&quota.entity);
        for value in &quota.values {
            if has_known_entity && Quota::from_name(&value.key).is_some() {
                let message = "Ottla enforces the same quotas, but allows a burst of one second \
                               instead of about ten.";
                let fix = "Run `ottla migrate copy`, and raise the quotas of bursty clients.";
                findings
                    .note(Check::Quotas, message, fix)
                    .insert(entity.clone());
            } else {
                let message = "Ottla does not support the type or the entity of these quotas.";
                let fix = "Replace or delete them in Kafka.";
                findings
                    .blocker(Check::Quotas, message, fix)
                    .insert(format!("{entity} {}", value.key));
            }
        }
    }
}
