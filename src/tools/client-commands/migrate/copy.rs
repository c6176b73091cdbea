//! `ottla migrate copy`.

mod access;
mod groups;
mod results;
mod topics;

use clap::ValueEnum;
use ottla_cli_common::connect::{Connect, Failure, Format};
use ottla_cli_common::login::Login;
use ottla_cli_common::output::{print_json, print_text};
use ottla_notation::value;
use results::{Kind, Outcome, Results};

use super::inventory::{Inventory, Part};
use super::source::{self, SourceFlags};

/// Copy topic definitions, group configs, ACLs and quotas from another cluster.
///
/// Creates what the target lacks, and never changes or deletes what it has, so the command can be
/// repeated. It copies no records, group offsets, users or schemas. Either cluster can be Apache
/// Kafka or Ottla, and the source is not changed.
///
/// A topic keeps its partition count and its effective configs: where the clusters' defaults
/// differ, the source's value is set on the topic. --brokers and the TLS and authentication flags
/// apply only to the target.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla migrate copy --source kafka-1 --brokers ottla-1 --dry-run\n  \
                  ottla migrate copy --source-profile kafka.properties --profile \
                  ottla.properties\n  ottla migrate copy --source kafka-1 --only topics --topics \
                  orders --replication-factor 3\n\nExit codes: 0 success, 1 something could not be \
                  read or created, 2 invalid arguments, 3 no broker responded."
)]
pub struct Args {
    #[command(flatten)]
    source: SourceFlags,
    /// Copy only these kinds of definitions.
    #[arg(long, value_name = "KIND,...", value_delimiter = ',', value_parser = ottla_cli_common::arguments::keyword::<Kind>())]
    only: Vec<Kind>,
    /// Of the topics, copy only these (default: all except internal ones).
    #[arg(short, long, value_name = "TOPIC,...", alias = "topic", value_delimiter = ',', value_parser = value::topic)]
    topics: Vec<String>,
    /// The number of replicas per partition (default: the source's, capped at the number of
    /// brokers).
    #[arg(short, long, value_name = "COUNT", value_parser = value::number(1, i16::MAX))]
    replication_factor: Option<i16>,
    /// Topic and group configs to omit.
    #[arg(long, value_name = "KEY,...", value_delimiter = ',', value_parser = value::name)]
    skip_config: Vec<String>,
    /// Report what would be created, without changing anything.
    #[arg(long)]
    dry_run: bool,
    /// The output format. JSON lists every name.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    connect: Connect,
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let anonymous = Login::for_other_cluster(None);
    let mut source = args.source.client(anonymous, args.connect.timeout).await?;
    let mut target = args.connect.client().await?;
    let inventory = source::read(&mut source).await?;
    let target_id = target.metadata(Some(&[]), false).await?.cluster_id;
    if target_id.is_some() && target_id.as_deref() == inventory.cluster_id.as_deref() {
        return Err(Failure::Usage(
            "the source and the target are the same cluster: name the target with --brokers or \
             --profile"
                .to_owned(),
        ));
    }

    let options = topics::Options {
        names: &args.topics,
        replication_factor: args.replication_factor,
        skip_config: &args.skip_config,
    };
    let (target, dry_run) = (&mut target, args.dry_run);
    let mut results = Results::default();
    // Quotas come last, because they could throttle this command.
    for kind in Kind::value_variants() {
        if !args.only.is_empty() && !args.only.contains(kind) {
            continue;
        }
        report_unread(args, *kind, &inventory, &mut results);
        let results = &mut results;
        let planned = match kind {
            Kind::Topics => topics::plan(target, &inventory, &options, results).await,
            Kind::GroupConfigs => {
                groups::plan(target, &inventory, &args.skip_config, results).await
            }
            Kind::Acls => access::plan_acls(target, &inventory, results).await,
            Kind::Quotas => access::plan_quotas(target, &inventory, results).await,
        };
        let mut report = |answer| results.add_answer(*kind, answer);
        let copied = match planned {
            Ok(plan) => plan.define_all(target, dry_run, &mut report).await,
            Err(error) => Err(error),
        };
        if let Err(error) = copied {
            results.add(*kind, Outcome::Failed, format!("in the target: {error}"));
        }
    }

    let printed = match args.format {
        Format::Table => print_text(&results.text(dry_run)),
        Format::Json => print_json(&results.json(dry_run)),
    };
    if results.has_failures() {
        return Err(Failure::Rejected(
            "not everything can be copied: fix the causes, and run the command again".to_owned(),
        ));
    }
    printed
}

/// Records as failures the parts of the source that this kind needs and that could not be read.
fn report_unread(args: &Args, kind: Kind, inventory: &Inventory, results: &mut Results) {
    let parts: &[Part] = match kind {
        // A named topic that cannot be read is reported by its name.
        Kind::Topics if !args.topics.is_empty() => &[],
        Kind::Topics => &[Part::Topics, Part::TopicConfigs],
        Kind::GroupConfigs => &[Part::GroupConfigs],
        Kind::Acls => &[Part::Acls],
        Kind::Quotas => &[Part::Quotas],
    };
    for (unread, names) in inventory
        .unread
        .iter()
        .filter(|(it, _)| parts.contains(&it.part))
    {
        let (part, permission) = unread.part.name_and_permission();
        let mut reason = format!("cannot read all {part} of the source: {}", unread.reason);
        if unread.is_denied {
            reason += &format!("; it needs {permission}");
        }
        results
            .add(kind, Outcome::Failed, reason)
            .extend(names.iter().cloned());
    }
}
