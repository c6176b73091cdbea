//! `ottla acl why`: reproduces a broker's authorization decision from the ACLs and configuration
//! that the broker reports.

use std::net::{IpAddr, Ipv4Addr};

use ottla_admin_client::cluster_status::BROKER_RESOURCE;
use ottla_admin_client::cluster_version::fetch_cluster_versions;
use ottla_admin_client::rules;
use ottla_admin_client::rules::ALL;
use ottla_cli_common::acl_flags::Resources;
use ottla_cli_common::connect::{Connect, Failure, Format};
use ottla_cli_common::output::{print_json, print_text};
use ottla_client::{Client, ClientError};
use ottla_notation::value;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::extension::{ENFORCE, SUPER_USERS};
use ottla_protocol::messages::DescribeConfigsRequest;
use ottla_protocol::messages::describe_configs::DescribeConfigsResource;
use ottla_state::access;
use ottla_state::access::{Acl, Acls, Operation, Permission, ResourceType};
use serde_json::{Value, json};

/// Explain whether a user is allowed an operation, and which ACL decides.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla acl why --user ann --topic orders --operation read\n  ottla \
                  acl why --principal ann --group billing --operation read --host 10.1.2.3 --user \
                  admin --password-file admin.password\n\nWithout --principal, the user given \
                  with --user is checked, and the command authenticates with the profile's \
                  credentials unless a password is also given.\nThe command requires Describe and \
                  DescribeConfigs on the cluster. The exit code is 0 whether the operation is \
                  allowed or denied."
)]
pub struct Args {
    /// The user to check. Defaults to --user.
    #[arg(long, value_name = "USER", value_parser = value::user)]
    principal: Option<String>,
    #[command(flatten)]
    resources: Resources,
    /// The operations to check, such as Read, Write, Create, Delete, Alter, Describe,
    /// DescribeConfigs or AlterConfigs.
    #[arg(long, required = true, num_args = 1.., value_delimiter = ',', value_parser = rules::operation)]
    operation: Vec<Operation>,
    /// The client address. If omitted, host-specific ACLs are listed but not evaluated.
    #[arg(long, value_name = "ADDRESS", value_parser = value::ip)]
    host: Option<IpAddr>,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    connect: Connect,
}

/// The ACLs and settings that determine a broker's authorization decision for one principal.
struct AuthorizerState {
    acls: Vec<Acl>,
    is_enforced: bool,
    is_super: bool,
}

struct AccessRequest<'a> {
    principal: &'a str,
    host: Option<IpAddr>,
    operation: Operation,
    kind: ResourceType,
    name: &'a str,
}

impl AccessRequest<'_> {
    fn deciding_acl(&self, among: impl IntoIterator<Item = Acl>) -> Option<Acl> {
        let mut acls = Acls::default();
        among.into_iter().for_each(|acl| _ = acls.insert(acl));
        let client = access::Client {
            principal: self.principal,
            address: self.host.unwrap_or(Ipv4Addr::UNSPECIFIED.into()),
        };
        acls.deciding_acl(client, self.operation, self.kind, self.name)
            .cloned()
    }

    /// Evaluates the request and returns the decision as text and as JSON.
    fn evaluate(&self, rights: &AuthorizerState) -> (String, Value) {
        let Self {
            principal,
            operation,
            kind,
            name,
            ..
        } = self;
        let (counted, by_host): (Vec<&Acl>, Vec<&Acl>) = rights
            .acls
            .iter()
            .partition(|it| self.host.is_some() || it.host == ALL);
        let rule = self
            .deciding_acl(counted.into_iter().cloned())
            .filter(|_| !rights.is_super);
        let (allows, reason, why) = match &rule {
            _ if rights.is_super => (true, "super_user", format!("{principal} is a super user")),
            Some(acl) => (
                acl.permission == Permission::Allow,
                "acl",
                format!("the ACL `{acl}` applies"),
            ),
            None => (false, "no_acl", "no ACL allows it".to_owned()),
        };

        let verdict = |allows| if allows { "allowed" } else { "denied" };
        let (is_allowed, reason, why) = match rights.is_enforced {
            true => (allows, reason, why),
            false => {
                let why = format!(
                    "ACLs are not enforced. After `ottla acl enforce` it would be {}: {why}",
                    verdict(allows)
                );
                (true, "not_enforced", why)
            }
        };

        let may = if is_allowed { "may" } else { "may not" };
        let mut text = format!(
            "{}: {principal} {may} {operation} {kind} {name:?}: {why}\n",
            verdict(is_allowed)
        );
        let could_decide = |acl: &&Acl| {
            self.deciding_acl([Acl {
                host: ALL.to_owned(),
                ..(*acl).clone()
            }])
            .is_some()
        };
        let by_host: Vec<&Acl> = by_host
            .into_iter()
            .filter(|_| !rights.is_super)
            .filter(could_decide)
            .collect();
        text.extend(
            by_host
                .iter()
                .map(|acl| format!("  not evaluated without --host: `{acl}`\n")),
        );
        let told = json!({
            "principal": principal, "operation": operation.name(), "resource_type": kind.name(), "name": name,
            "allowed": is_allowed, "reason": reason, "acl": rule.as_ref().map(rules::to_json),
            "not_evaluated": by_host.into_iter().map(rules::to_json).collect::<Vec<_>>(),
        });
        (text, told)
    }
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let (resources, mut connect) = (args.resources.require_any()?, args.connect.clone());
    let profile = connect.profile()?;
    let user = args
        .principal
        .clone()
        .or_else(|| connect.login.take_subject(&profile));
    let user = user.ok_or_else(|| {
        Failure::Usage("specify the user to check with --user or --principal".to_owned())
    })?;
    let principal = &format!("User:{user}");
    let rights =
        fetch_authorizer_state(&mut connect.client_with_profile(&profile).await?, principal)
            .await?;

    let mut answers = Vec::new();
    for (kind, name) in resources {
        let question = |&operation| AccessRequest {
            principal,
            host: args.host,
            operation,
            kind,
            name,
        };
        answers.extend(
            args.operation
                .iter()
                .map(question)
                .map(|question| question.evaluate(&rights)),
        );
    }
    let (texts, told): (String, Vec<Value>) = answers.into_iter().unzip();
    match args.format {
        Format::Json => print_json(&json!({ "decisions": told })),
        Format::Table => print_text(&texts),
    }
}

async fn fetch_authorizer_state(
    client: &mut Client,
    principal: &str,
) -> Result<AuthorizerState, ClientError> {
    let acls = match rules::fetch(client).await {
        Err(error) if error.code() == Some(ErrorCode::SECURITY_DISABLED) => {
            return Ok(AuthorizerState {
                acls: Vec::new(),
                is_enforced: false,
                is_super: false,
            });
        }
        acls => acls?,
    };

    let broker = client.brokers().keys().next().copied().unwrap_or_default();
    let resource = |name: String, key: &str| DescribeConfigsResource {
        resource_type: BROKER_RESOURCE,
        resource_name: name.into(),
        configuration_keys: Some(vec![key.into()]),
    };
    let resources = vec![
        resource(String::new(), ENFORCE),
        resource(broker.to_string(), SUPER_USERS),
    ];
    let results = client
        .call_broker(
            broker,
            &DescribeConfigsRequest {
                resources,
                ..Default::default()
            },
        )
        .await?
        .results;
    for result in &results {
        ClientError::check(
            "reading the brokers' configuration",
            result.error_code,
            result.error_message.as_deref(),
        )?;
    }

    let value = |key: &str| {
        results
            .iter()
            .flat_map(|it| &it.configs)
            .find(|it| it.name == key)
            .and_then(|it| it.value.as_deref())
    };
    // Apache Kafka has no enforcement setting: a Kafka broker that can list ACLs also enforces
    // them.
    let is_enforced =
        value(ENFORCE) == Some("true") || fetch_cluster_versions(client).await?.is_none();
    let is_super = value(SUPER_USERS)
        .is_some_and(|users| users.split(';').any(|user| user.trim() == principal));
    Ok(AuthorizerState {
        acls,
        is_enforced,
        is_super,
    })
}
