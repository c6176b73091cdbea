//! `ottla tenant`: creates, lists, alters and deletes tenants.

use std::path::PathBuf;

use clap::Subcommand;
use ottla_admin_client::tenants::{self, Tenant, amount, parse_limit, size};
use ottla_admin_client::topic_backup::prepare_deletion;
use ottla_cli_common::connect::{self, Connect, Failure, Format};
use ottla_cli_common::consent::Consent;
use ottla_cli_common::exit::Exit;
use ottla_cli_common::notice;
use ottla_cli_common::output::{
    check_stdout_is_open, print_json, print_product, print_table, print_text,
};
use ottla_client::{Client, ClientError, all_tenants};
use ottla_notation::value;
use ottla_notation::value::shown;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::OttlaTenantRequest;
use ottla_protocol::messages::tenant::{TenantFigure, action};
use ottla_state::tenants::Limit;
use serde_json::json;

use crate::user::{new_password, read_password};

/// Manage tenants: teams that each have a cluster of their own within this one
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Exit codes: 0 success, 1 rejected, 2 invalid arguments, 3 no broker responded, 4 no such tenant."
)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Create a tenant with one admin, who authenticates as ADMIN@NAME
    #[command(after_help = "Example:\n  ottla tenant create acme --admin ann --storage 100GiB > ann.password", mut_arg("admin", |it| it.required(true)))]
    Create(ChangeArgs),
    /// Change a tenant's limits or admins
    #[command(
        after_help = "Examples:\n  ottla tenant alter acme --storage 1TiB --partitions unlimited\n  ottla tenant alter acme --admin bob --remove-admin ann > bob.password"
    )]
    Alter {
        #[command(flatten)]
        change: ChangeArgs,
        /// Make this admin an ordinary user of the tenant
        #[arg(long, value_name = "USER", value_parser = value::user)]
        remove_admin: Vec<String>,
    },
    /// Delete a tenant with its topics, views, tables, groups, schemas, users, ACLs and quotas
    #[command(after_help = "Example:\n  ottla tenant delete acme --dry-run")]
    Delete {
        /// The tenant
        #[arg(value_parser = value::name)]
        name: String,
        /// Succeed if the tenant does not exist
        #[arg(long)]
        if_exists: bool,
        #[command(flatten)]
        consent: Consent,
        #[command(flatten)]
        connect: Connect,
    },
    /// List the tenants with what they use
    #[command(after_help = "Examples:\n  ottla tenant list\n  ottla tenant list --format json")]
    List {
        /// The output format
        #[arg(long, value_enum, default_value_t)]
        format: Format,
        #[command(flatten)]
        connect: Connect,
    },
    /// Show a tenant's admins, and its usage beside its limits
    #[command(after_help = "Example:\n  ottla tenant describe acme")]
    Describe {
        /// The tenant
        #[arg(value_parser = value::name)]
        name: String,
        /// The output format
        #[arg(long, value_enum, default_value_t)]
        format: Format,
        #[command(flatten)]
        connect: Connect,
    },
}

#[derive(Debug, clap::Args)]
struct ChangeArgs {
    /// The tenant: lowercase letters, digits and hyphens
    #[arg(value_parser = value::name)]
    name: String,
    /// Make this user an admin of the tenant, with a new password
    #[arg(long, value_name = "USER", value_parser = value::user)]
    admin: Option<String>,
    /// Read the admin's password from this file, or from stdin for -. Otherwise a random one is printed
    #[arg(long, value_name = "FILE", requires = "admin")]
    new_password_file: Option<PathBuf>,
    /// Set no password, for an admin who signs in with a certificate, Kerberos or OAuth
    #[arg(long, requires = "admin", conflicts_with = "new_password_file")]
    no_password: bool,
    /// The most bytes in its topics, counting one replica. A new tenant has no limit
    #[arg(long, value_name = "SIZE", value_parser = |text: &str| parse_limit(Limit::Storage, text))]
    storage: Option<TenantFigure>,
    /// The most partitions. A new tenant has 1000
    #[arg(long, value_name = "N", value_parser = |text: &str| parse_limit(Limit::Partitions, text))]
    partitions: Option<TenantFigure>,
    /// The most groups. A new tenant has 1000
    #[arg(long, value_name = "N", value_parser = |text: &str| parse_limit(Limit::Groups, text))]
    groups: Option<TenantFigure>,
    /// The most transactional ids. A new tenant has 10000
    #[arg(long, value_name = "N", value_parser = |text: &str| parse_limit(Limit::TransactionalIds, text))]
    transactional_ids: Option<TenantFigure>,
    /// The most schema versions. A new tenant has 1000
    #[arg(long, value_name = "N", value_parser = |text: &str| parse_limit(Limit::Schemas, text))]
    schemas: Option<TenantFigure>,
    /// The most connections to each broker. A new tenant has 1000
    #[arg(long, value_name = "N", value_parser = |text: &str| parse_limit(Limit::Connections, text))]
    connections: Option<TenantFigure>,
    /// The bytes per second that it may produce to each broker. A new tenant has no limit
    #[arg(long, value_name = "SIZE", value_parser = |text: &str| parse_limit(Limit::ProduceRate, text))]
    produce_rate: Option<TenantFigure>,
    /// The bytes per second that it may fetch from each broker. A new tenant has no limit
    #[arg(long, value_name = "SIZE", value_parser = |text: &str| parse_limit(Limit::FetchRate, text))]
    fetch_rate: Option<TenantFigure>,
    /// The percentage of one core that its requests may take on each broker. A new tenant has no limit
    #[arg(long, value_name = "N", value_parser = |text: &str| parse_limit(Limit::RequestPercentage, text))]
    request_percentage: Option<TenantFigure>,
    #[command(flatten)]
    connect: Connect,
}

/// Runs the command.
#[must_use]
pub fn run(args: &Args) -> Exit {
    connect::run(async {
        match &args.command {
            Command::Create(args) => change(args, action::CREATE, &[]).await,
            Command::Alter {
                change: args,
                remove_admin,
            } => change(args, action::ALTER, remove_admin).await,
            Command::Delete {
                name,
                if_exists,
                consent,
                connect,
            } => delete(name, *if_exists, *consent, connect).await,
            Command::List { format, connect } => list(*format, connect).await,
            Command::Describe {
                name,
                format,
                connect,
            } => describe(name, *format, connect).await,
        }
    })
}

/// Prints the broker's warnings, and turns its refusal into its message.
pub(crate) fn outcome<T>(result: Result<(Vec<T>, Vec<String>), ClientError>) -> Result<T, Failure> {
    let (found, warnings) = result.map_err(|error| match error {
        ClientError::Refused {
            code: ErrorCode::RESOURCE_NOT_FOUND | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            message: Some(why),
            ..
        } => Failure::NotFound(why),
        ClientError::Refused {
            code:
                ErrorCode::POLICY_VIOLATION
                | ErrorCode::INVALID_REQUEST
                | ErrorCode::TOPIC_ALREADY_EXISTS,
            message: Some(why),
            ..
        } => Failure::Rejected(why),
        other => other.into(),
    })?;
    warnings
        .iter()
        .for_each(|it| notice!("ottla: warning: {}", shown(it)));
    found.into_iter().next().ok_or_else(|| {
        Failure::NotFound("it does not exist, or you may not describe it".to_owned())
    })
}

async fn find(client: &mut Client, name: &str) -> Result<Tenant, Failure> {
    let request = OttlaTenantRequest {
        action: action::DESCRIBE,
        name: name.into(),
        ..Default::default()
    };
    outcome(tenants::call(client, &request).await)
}

async fn change(args: &ChangeArgs, action: i8, removed_admins: &[String]) -> Result<(), Failure> {
    let limits = [
        &args.storage,
        &args.partitions,
        &args.groups,
        &args.transactional_ids,
        &args.schemas,
        &args.connections,
        &args.produce_rate,
        &args.fetch_rate,
        &args.request_percentage,
    ];
    let mut request = OttlaTenantRequest {
        action,
        name: args.name.as_str().into(),
        added_admins: args.admin.iter().map(|it| it.as_str().into()).collect(),
        removed_admins: removed_admins.iter().map(|it| it.as_str().into()).collect(),
        limits: limits.into_iter().flatten().cloned().collect(),
        ..Default::default()
    };
    if args.admin.is_none() && removed_admins.is_empty() && request.limits.is_empty() {
        return Err(Failure::Usage(
            "nothing to change: give a limit, --admin or --remove-admin".to_owned(),
        ));
    }
    let mut generated = None;
    if let Some(admin) = args.admin.as_ref().filter(|_| !args.no_password) {
        let password = match &args.new_password_file {
            Some(file) => read_password(file)?,
            None => {
                check_stdout_is_open().map_err(|why| {
                    Failure::Rejected(format!("cannot print to standard output: {why}"))
                })?;
                generated.insert(new_password()).clone()
            }
        };
        request
            .credentials
            .extend(tenants::credentials(admin, &password));
    }

    let tenant =
        outcome(tenants::call(&mut args.connect.client_for_change().await?, &request).await)?;
    if let Some(admin) = &args.admin {
        notice!(
            "ottla: the admin authenticates as {}@{}",
            shown(admin),
            tenant.name
        );
    }
    generated.map_or(Ok(()), |it| print_product(&format!("{it}\n"))).map_err(|why| {
        Failure::Rejected(format!("the password was set but not printed, so set it again with `ottla tenant alter --admin`: {why}"))
    })
}

async fn delete(
    name: &str,
    if_exists: bool,
    consent: Consent,
    connect: &Connect,
) -> Result<(), Failure> {
    all_tenants::ask();
    let mut client = consent.connect(connect).await?;
    let tenant = match find(&mut client, name).await {
        Err(Failure::NotFound(_)) if if_exists => return Ok(()),
        found => found?,
    };
    // The namespace keeps a slow confirmation from deleting a new tenant of the same name.
    let mut request = OttlaTenantRequest {
        action: action::DELETE,
        name: name.into(),
        namespace: tenant.namespace.as_str().into(),
        validate_only: true,
        ..Default::default()
    };
    outcome(tenants::call(&mut client, &request).await)?;
    let effects = tenant.deletion_effects(&tenants::views(&mut client).await?);
    consent.review_effects(&mut client, effects).await?;
    if consent.dry_run {
        return Ok(());
    }
    back_up_topics(&mut client, &tenant.namespace).await?;
    request.validate_only = false;
    outcome(tenants::call(&mut client, &request).await).map(drop)
}

/// Uploads the newest records of a tenant that is about to be deleted.
pub(crate) async fn back_up_topics(client: &mut Client, namespace: &str) -> Result<(), Failure> {
    all_tenants::asking(Box::pin(async {
        let mut client = client.duplicate().await?;
        for topic in client.metadata(None, false).await?.topics {
            if let Some(name) = topic.name.filter(|it| it.starts_with(namespace)) {
                let notes = prepare_deletion(&mut client, &name).await;
                notes
                    .iter()
                    .filter(|it| it.starts_with("warning"))
                    .for_each(|it| notice!("ottla: {}", shown(it)));
            }
        }
        Ok(())
    }))
    .await
}

fn note_if_partial(tenants: &[Tenant]) {
    if tenants.iter().any(|it| it.is_partial) {
        notice!("ottla: warning: a broker did not respond, so the usage is incomplete");
    }
}

async fn list(format: Format, connect: &Connect) -> Result<(), Failure> {
    let all = tenants::list(&mut connect.client().await?).await?;
    note_if_partial(&all);
    if format == Format::Json {
        return print_json(&json!({ "tenants": all }));
    }
    let row = |it: &Tenant| {
        let of_limit = |limit: Limit| {
            let used = amount(limit, Some(it.used(limit.name())));
            it.limits.get(limit.name()).map_or(used.clone(), |most| {
                format!("{used} of {}", amount(limit, Some(*most)))
            })
        };
        [
            it.name.clone(),
            of_limit(Limit::Storage),
            of_limit(Limit::Partitions),
            of_limit(Limit::Groups),
            it.used(Limit::Connections.name()).to_string(),
            size(it.used("produced-bytes")),
            size(it.used("fetched-bytes")),
        ]
    };
    let header = [
        "TENANT",
        "STORED",
        "PARTITIONS",
        "GROUPS",
        "CONNECTIONS",
        "PRODUCED",
        "FETCHED",
    ];
    print_table(header, &Vec::from_iter(all.iter().map(row)))
}

async fn describe(name: &str, format: Format, connect: &Connect) -> Result<(), Failure> {
    let tenant = find(&mut connect.client().await?, name).await?;
    note_if_partial(std::slice::from_ref(&tenant));
    if format == Format::Json {
        return print_json(&json!(tenant));
    }
    let (admins, namespace) = (shown(&tenant.admins.join(", ")), &tenant.namespace);
    print_text(&format!(
        "Admins: {admins}\nPrefix of its stored names: {namespace}\n\n"
    ))?;
    let row = |limit: &Limit| {
        let used = tenant
            .usage
            .get(limit.name())
            .map_or("-".to_owned(), |it| amount(*limit, Some(*it)));
        [
            limit.to_string(),
            used,
            amount(*limit, tenant.limits.get(limit.name()).copied()),
        ]
    };
    print_table(
        ["RESOURCE", "USED", "LIMIT"],
        &Vec::from_iter(Limit::ALL.iter().map(row)),
    )
}
