//! Plans the users and ACLs of `ottla apply`.

use std::collections::{BTreeMap, BTreeSet};

use ottla_admin_client::tenants::{self, Tenant};
use ottla_admin_client::{rules, users};
use ottla_base::namespace::DEFAULT_TENANT;
use ottla_client::{Client, ClientError, Connection, Login};
use ottla_config::Mechanism;
use ottla_protocol::messages::SaslHandshakeRequest;
use ottla_security::ADMIN;
use ottla_state::access::Acl;

use crate::migrate::describe_acl;
use crate::plan::{Action, Plan, Verb};

pub(super) async fn plan_users(
    client: &mut Client,
    wanted: &BTreeMap<String, String>,
    prunes: bool,
    plan: &mut Plan,
) -> Result<(), ClientError> {
    let present = users::describe(client, None).await?;
    let present = BTreeSet::from_iter(present.iter().map(|it| it.user.to_string()));
    let mechanisms = Box::pin(password_mechanisms(client)).await?;
    let tenant = own_tenant(client).await?;
    let login = |name: &str| {
        tenant
            .as_ref()
            .map_or(name.to_owned(), |it| format!("{name}@{}", it.name))
    };
    for (name, password) in wanted {
        let (verb, detail) = match present.contains(name) {
            false if name == ADMIN && tenant.is_none() => {
                let why = "its password belongs in the brokers' security.admin_password";
                plan.refuse(&format!("user {name}"), why.to_owned());
                continue;
            }
            false => (Verb::Create, ""),
            true => match Box::pin(accepts(client, &mechanisms, &login(name), password)).await? {
                Some(true) => continue,
                Some(false) => (Verb::Change, "password"),
                None => (
                    Verb::Refresh,
                    "only a connection with a password can compare passwords",
                ),
            },
        };
        let action = Action::SetPassword(name.clone(), password.clone());
        plan.add(verb, &format!("user {name}"), detail.to_owned(), action);
    }
    // Only the operator could let a tenant's admin back in.
    let is_kept = |name: &String| {
        wanted.contains_key(name) || tenant.as_ref().is_some_and(|it| it.admins.contains(name))
    };
    for name in present.iter().filter(|it| prunes && !is_kept(it)) {
        plan.losses
            .push(format!("delete user {name}, which locks out its clients"));
        plan.add(
            Verb::Delete,
            &format!("user {name}"),
            String::new(),
            Action::DeleteUser(name.clone()),
        );
    }
    Ok(())
}

/// Returns the mechanisms with which a password must work. Each has its own stored credential, and an
/// interrupted run may have set only one.
async fn password_mechanisms(client: &mut Client) -> Result<Vec<Mechanism>, ClientError> {
    let address = client.any().await?.broker().to_owned();
    let mut endpoint = client.endpoint(&address);
    let Some(own) = endpoint.credentials.login.take() else {
        return Ok(Vec::new());
    };
    let request = SaslHandshakeRequest {
        mechanism: own.mechanism.name().into(),
    };
    let mut connection = Connection::open(&endpoint, client.timeout()).await?;
    let offered = connection
        .call(&request, client.timeout())
        .await?
        .mechanisms;
    let mut all = vec![
        Mechanism::Plain,
        Mechanism::ScramSha256,
        Mechanism::ScramSha512,
    ];
    all.retain(|mechanism| offered.iter().any(|it| &**it == mechanism.name()));
    Ok(all)
}

/// Returns whether the password works, because brokers do not reveal it. That needs a SASL listener.
async fn accepts(
    client: &mut Client,
    mechanisms: &[Mechanism],
    user: &str,
    password: &str,
) -> Result<Option<bool>, ClientError> {
    let address = client.any().await?.broker().to_owned();
    let mut endpoint = client.endpoint(&address);
    let Some(own) = (endpoint.credentials.login.take()).filter(|_| !mechanisms.is_empty()) else {
        return Ok(None);
    };
    for mechanism in mechanisms {
        endpoint.credentials.login = Some(Login {
            mechanism: *mechanism,
            user: user.to_owned(),
            secret: password.to_owned(),
            ..own.clone()
        });
        match Connection::open(&endpoint, client.timeout()).await {
            Err(ClientError::Denied { .. }) => return Ok(Some(false)),
            opened => drop(opened?),
        }
    }
    Ok(Some(true))
}

pub(super) async fn plan_acls(
    client: &mut Client,
    wanted: &BTreeSet<Acl>,
    prunes: bool,
    plan: &mut Plan,
) -> Result<(), ClientError> {
    let present = BTreeSet::from_iter(rules::fetch(client).await?);
    let name = |acl| format!("ACL {}", describe_acl(&rules::creation(acl)));
    for acl in wanted.difference(&present) {
        plan.create_acl(rules::creation(acl));
    }
    for acl in present.difference(wanted).filter(|_| prunes) {
        plan.losses.push(format!("delete {}", name(acl)));
        plan.add(
            Verb::Delete,
            &name(acl),
            String::new(),
            Action::DeleteAcl(acl.clone()),
        );
    }
    Ok(())
}

/// Returns the client's tenant, unless that is the default one.
async fn own_tenant(client: &mut Client) -> Result<Option<Tenant>, ClientError> {
    match tenants::own(client).await {
        Ok(name) if name != DEFAULT_TENANT => Ok(tenants::list(client).await?.pop()),
        Ok(_) | Err(ClientError::Version { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}
