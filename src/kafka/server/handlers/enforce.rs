//! Turns ACL enforcement on or off. Clients see the setting as a cluster-wide broker config.

use ottla_config::Mechanism;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::extension::ENFORCE;
use ottla_security::ADMIN;
use ottla_state::access::{Access, AccessChange, CLUSTER_NAME, Client, Operation, ResourceType};

use super::access;
use super::access::invalid;
use super::alter::{Outcome, denied};
use crate::call::Call;

/// Turns ACL enforcement on or off. `value` must be `true` or `false`.
pub(super) async fn set(call: &Call, value: &str, validate_only: bool) -> Outcome {
    call.check_cluster(Operation::Alter).map_err(denied)?;
    let is_on = value
        .trim()
        .to_lowercase()
        .parse()
        .map_err(|_| invalid(format!("{ENFORCE} must be true or false.")))?;
    let decide = |access: &Access| {
        if is_on && call.namespace().is_empty() && !has_administrator(call, access) {
            let why = "Enforcing ACLs would leave no user able to change them. Authenticate as a \
                       super user or as a user with Alter on the cluster. To get a super user, \
                       add a SASL listener and set security.admin_password.";
            return Err((ErrorCode::POLICY_VIOLATION, why.to_owned()));
        }
        let changes = (!validate_only && access.is_enforced != is_on)
            .then_some(AccessChange::Enforced(is_on));
        Ok((changes.into_iter().collect(), ()))
    };
    access::commit_access_changes(call, decide).await
}

/// Returns whether ACLs could still be changed once they are enforced, either by this client or by
/// a password user connecting from this client's address.
fn has_administrator(call: &Call, access: &Access) -> bool {
    let (security, caller) = (&call.context.security, &call.session.principal);
    let may_alter = |principal: &ottla_security::Principal| {
        let client = Client {
            principal: principal.name(),
            ..call.client()
        };
        principal.is_super
            || access.acls.allows(
                client,
                Operation::Alter,
                ResourceType::Cluster,
                CLUSTER_NAME,
            )
    };
    let takes_passwords = call
        .context
        .listeners
        .iter()
        .any(|listener| listener.config.protocol.has_sasl())
        && security
            .mechanisms
            .iter()
            .any(|mechanism| !matches!(mechanism, Mechanism::OauthBearer | Mechanism::Gssapi));
    let has_user = || {
        security.has_password_of(ADMIN)
            || access
                .users
                .keys()
                .any(|it| may_alter(&security.principal(it)))
    };
    (!caller.is_anonymous() && may_alter(caller)) || (takes_passwords && has_user())
}
