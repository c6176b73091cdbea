//! `ottla quota ...`: manages client quotas.

use clap::{ArgGroup, Subcommand};
use ottla_admin_client::quotas::{alter, describe, quota, rate};
use ottla_cli_common::connect;
use ottla_cli_common::connect::{Connect, Failure, Format};
use ottla_cli_common::consent::Consent;
use ottla_cli_common::exit::Exit;
use ottla_cli_common::output::{print_json, print_table};
use ottla_notation::value;
use ottla_protocol::messages::alter_client_quotas::{AlterClientQuotasEntry, OpData};
use ottla_protocol::messages::describe_client_quotas::{EntityData, EntryData};
use ottla_state::access::{EntityType, Quota};
use serde_json::{Value, json};

/// The maximum byte rate. The protocol's floating-point values cannot represent larger integers
/// exactly.
const BYTES_MAX: u64 = 1 << 53;

/// Manage quotas for users, client ids and IP addresses.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Exit codes: 0 success, 1 rejected, 2 invalid arguments, 3 no broker responded, \
                  4 no such quota."
)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Set quotas.
    ///
    /// Quotas that are not given keep their values. Each broker enforces a quota independently.
    #[command(
        after_help = "Examples:\n  ottla quota set --principal ann --producer-byte-rate \
                      10_000_000\n  ottla quota set --default-user --consumer-byte-rate \
                      50_000_000 --request-percentage 50\n  ottla quota set --default-ip \
                      --connection-creation-rate 100"
    )]
    Set {
        #[command(flatten)]
        clients: EntityArgs,
        #[command(flatten)]
        rates: RateArgs,
        /// Validate the change without applying it.
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        connect: Connect,
    },
    /// Delete the quotas of exactly this entity.
    #[command(
        after_help = "Examples:\n  ottla quota delete --principal ann\n  ottla quota delete \
                      --default-user --only request_percentage"
    )]
    Delete {
        #[command(flatten)]
        clients: EntityArgs,
        /// Delete only this quota, named as in `ottla quota list`. May be repeated.
        #[arg(long, value_name = "QUOTA", value_parser = quota)]
        only: Vec<Quota>,
        #[command(flatten)]
        consent: Consent,
        #[command(flatten)]
        connect: Connect,
    },
    /// List quotas, optionally filtered by entity.
    #[command(
        after_help = "Examples:\n  ottla quota list\n  ottla quota list --principal ann --format \
                      json"
    )]
    List {
        #[command(flatten)]
        clients: EntityArgs,
        /// The output format.
        #[arg(long, value_enum, default_value_t)]
        format: Format,
        #[command(flatten)]
        connect: Connect,
    },
}

#[derive(Debug, clap::Args)]
#[command(group(ArgGroup::new("address").args(["ip", "default_ip"])
    .conflicts_with_all(["principal", "default_user", "client_id", "default_client_id"])))]
struct EntityArgs {
    /// The user that the quotas apply to. To choose the user to authenticate as, use --user.
    #[arg(long, value_name = "USER", value_parser = value::user, conflicts_with = "default_user")]
    principal: Option<String>,
    /// The default for users without a quota of their own.
    #[arg(long)]
    default_user: bool,
    /// The client id that the quotas apply to. With a user, only that user's clients are affected.
    #[arg(long, value_name = "ID", value_parser = value::group, conflicts_with = "default_client_id")]
    client_id: Option<String>,
    /// The default for client ids without a quota of their own.
    #[arg(long)]
    default_client_id: bool,
    /// The IP address that the quotas apply to.
    #[arg(long, value_name = "ADDRESS", value_parser = value::ip)]
    ip: Option<std::net::IpAddr>,
    /// The default for IP addresses without a quota of their own.
    #[arg(long)]
    default_ip: bool,
}

impl EntityArgs {
    fn parts(&self) -> Vec<EntityData> {
        let all = [
            (EntityType::User, self.principal.clone(), self.default_user),
            (
                EntityType::ClientId,
                self.client_id.clone(),
                self.default_client_id,
            ),
            (
                EntityType::Ip,
                self.ip.map(|address| address.to_string()),
                self.default_ip,
            ),
        ];
        let named = all
            .into_iter()
            .filter(|(_, name, is_default)| name.is_some() || *is_default);
        named
            .map(|(kind, name, _)| EntityData {
                entity_type: kind.name().into(),
                entity_name: name.map(Into::into),
            })
            .collect()
    }

    fn entity(&self) -> Result<Vec<EntityData>, Failure> {
        let missing =
            "specify an entity: --principal, --client-id or --ip, or one of the --default flags";
        Some(self.parts())
            .filter(|parts| !parts.is_empty())
            .ok_or_else(|| Failure::Usage(missing.to_owned()))
    }
}

#[derive(Debug, clap::Args)]
#[group(required = true, multiple = true)]
struct RateArgs {
    /// The maximum bytes produced per second.
    #[arg(long, value_name = "BYTES", value_parser = ottla_notation::quantity::size(1, BYTES_MAX))]
    producer_byte_rate: Option<u64>,
    /// The maximum bytes fetched per second.
    #[arg(long, value_name = "BYTES", value_parser = ottla_notation::quantity::size(1, BYTES_MAX))]
    consumer_byte_rate: Option<u64>,
    /// The maximum request processing time, as a percentage of one core.
    #[arg(long, value_name = "PERCENT", value_parser = rate)]
    request_percentage: Option<f64>,
    /// The maximum number of partitions created or deleted per second.
    #[arg(long, value_name = "PARTITIONS", value_parser = rate)]
    controller_mutation_rate: Option<f64>,
    /// The maximum number of new connections per second from one IP address.
    #[arg(long, value_name = "CONNECTIONS", value_parser = value::number(1, i32::MAX))]
    connection_creation_rate: Option<i32>,
}

impl RateArgs {
    fn changes(&self) -> Vec<OpData> {
        let all = [
            (
                Quota::ProducedBytes,
                self.producer_byte_rate.map(|bytes| bytes as f64),
            ),
            (
                Quota::FetchedBytes,
                self.consumer_byte_rate.map(|bytes| bytes as f64),
            ),
            (Quota::RequestTime, self.request_percentage),
            (Quota::Mutations, self.controller_mutation_rate),
            (
                Quota::Connections,
                self.connection_creation_rate.map(f64::from),
            ),
        ];
        let change = |(quota, rate): (Quota, Option<f64>)| {
            Some(OpData {
                key: quota.name().into(),
                value: rate?,
                remove: false,
            })
        };
        all.into_iter().filter_map(change).collect()
    }
}

/// Runs `ottla quota ...`.
pub fn run(args: &Args) -> Exit {
    connect::run(async {
        match &args.command {
            Command::Set {
                clients,
                rates,
                dry_run,
                connect,
            } => {
                let entry = AlterClientQuotasEntry {
                    entity: clients.entity()?,
                    ops: rates.changes(),
                };
                Ok(alter(
                    &mut connect.client().await?,
                    entry,
                    *dry_run,
                    "setting quotas",
                )
                .await?)
            }
            Command::Delete {
                clients,
                only,
                consent,
                connect,
            } => delete(clients.entity()?, only, *consent, connect).await,
            Command::List {
                clients,
                format,
                connect,
            } => list(&clients.parts(), *format, connect).await,
        }
    })
}

async fn delete(
    entity: Vec<EntityData>,
    only: &[Quota],
    consent: Consent,
    connect: &Connect,
) -> Result<(), Failure> {
    let mut client = consent.connect(connect).await?;
    let found = describe(&mut client, &entity).await?;
    let set = found
        .into_iter()
        .filter(|entry| entry.entity.len() == entity.len())
        .flat_map(|entry| entry.values);
    let named =
        set.filter(|set| only.is_empty() || only.iter().any(|quota| set.key == quota.name()));
    let part = |it: &EntityData| {
        format!(
            "{} {}",
            it.entity_type,
            it.entity_name.as_deref().unwrap_or("(default)")
        )
    };
    let owner = Vec::from_iter(entity.iter().map(part)).join(", ");
    let effects: Vec<String> = named
        .clone()
        .map(|set| format!("delete the quota {}={} of {owner}", set.key, set.value))
        .collect();
    let ops: Vec<OpData> = named
        .map(|set| OpData {
            key: set.key,
            value: 0.0,
            remove: true,
        })
        .collect();
    if ops.is_empty() {
        return Err(Failure::NotFound(
            "no such quota is set for exactly this entity".to_owned(),
        ));
    }
    consent.review_effects(&mut client, effects).await?;
    Ok(alter(
        &mut client,
        AlterClientQuotasEntry { entity, ops },
        consent.dry_run,
        "deleting quotas",
    )
    .await?)
}

async fn list(parts: &[EntityData], format: Format, connect: &Connect) -> Result<(), Failure> {
    let found = describe(&mut connect.client().await?, parts).await?;
    if format == Format::Json {
        let entry = |entry: &EntryData| {
            let entity = entry.entity.iter().map(|part| {
                (
                    part.entity_type.to_string(),
                    json!(part.entity_name.as_deref()),
                )
            });
            let rates = entry
                .values
                .iter()
                .map(|set| (set.key.to_string(), json!(set.value)));
            json!({"entity": Value::Object(entity.collect()), "rates": Value::Object(rates.collect())})
        };
        return print_json(&json!({ "quotas": found.iter().map(entry).collect::<Vec<_>>() }));
    }

    let mut rows = Vec::new();
    for entry in &found {
        let cell = |kind: EntityType| match entry
            .entity
            .iter()
            .find(|part| part.entity_type == kind.name())
        {
            Some(part) => part
                .entity_name
                .as_deref()
                .map_or_else(|| "(default)".to_owned(), value::shown),
            None => "-".to_owned(),
        };
        rows.extend(entry.values.iter().map(|set| {
            [
                cell(EntityType::User),
                cell(EntityType::ClientId),
                cell(EntityType::Ip),
                set.key.to_string(),
                set.value.to_string(),
            ]
        }));
    }
    rows.sort();
    print_table(["USER", "CLIENT-ID", "IP", "QUOTA", "RATE"], &rows)
}
