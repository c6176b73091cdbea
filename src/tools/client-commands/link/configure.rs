//! `ottla link create`, `alter`, `pause` and `resume`.

use ottla_admin_client::impact::counted;
use ottla_admin_client::links::{Action, Settings};
use ottla_cli_common::connect::Failure;
use ottla_cli_common::consent::Consent;
use ottla_config::lenient;
use ottla_notation::{quantity, value};

use super::common::{Target, pattern};

/// A lower rate is most likely a number without its unit.
const RATE_MIN: u64 = 10_000;

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The topics to mirror, now and when they appear. Must match whole names. May be repeated.
    #[arg(long, value_name = "REGEX", value_parser = pattern)]
    topics: Option<Vec<String>>,
    /// The topics to leave out. May be repeated.
    #[arg(long, value_name = "REGEX", value_parser = pattern)]
    exclude: Option<Vec<String>>,
    /// The groups whose offsets are synced. A new link syncs all. May be repeated.
    #[arg(long, value_name = "REGEX", value_parser = pattern)]
    groups: Option<Vec<String>>,
    /// How much each broker may fetch per second, or 0 for no limit, as in a new link.
    #[arg(long, value_name = "SIZE", value_parser = quantity::size(0_u64, 1 << 40))]
    rate: Option<u64>,
    /// Whether changes of topic configs are synced, as in a new link.
    #[arg(long, value_name = "BOOL", value_parser = boolean)]
    sync_configs: Option<bool>,
    /// Whether group offsets are synced, as in a new link.
    #[arg(long, value_name = "BOOL", value_parser = boolean)]
    sync_offsets: Option<bool>,
    /// Whether ACLs are synced, as in a new link.
    #[arg(long, value_name = "BOOL", value_parser = boolean)]
    sync_acls: Option<bool>,
    /// Whether schemas are synced, as in a new link whose profile has schema.registry.url.
    #[arg(long, value_name = "BOOL", value_parser = boolean)]
    sync_schemas: Option<bool>,
    /// Whether group configs are synced, as in a new link.
    #[arg(long, value_name = "BOOL", value_parser = boolean)]
    sync_group_configs: Option<bool>,
    /// Whether quotas are synced, as in a new link.
    #[arg(long, value_name = "BOOL", value_parser = boolean)]
    sync_quotas: Option<bool>,
    /// Whether synced offsets are removed once the source no longer has them, as in a new link.
    #[arg(long, value_name = "BOOL", value_parser = boolean)]
    expire_offsets: Option<bool>,
    /// For how long group offsets wait for a mirror that is behind, or 0 for no limit. A new link waits 60.
    #[arg(long, value_name = "SECONDS", value_parser = value::number(0_u32, 86_400))]
    offset_wait: Option<u32>,
    /// Mirror into this tenant instead of the default one. It cannot be changed later
    #[arg(long, value_name = "TENANT", value_parser = value::name)]
    tenant: Option<String>,
    /// Check the source and list the new mirrors, but change nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    target: Target,
}

fn boolean(text: &str) -> Result<bool, std::str::ParseBoolError> {
    lenient::unquoted(text).to_ascii_lowercase().parse()
}

pub(super) async fn run(args: &Args, is_new: bool) -> Result<(), Failure> {
    if let Some(rate @ 1..RATE_MIN) = args.rate {
        return Err(Failure::Usage(format!(
            "--rate is {rate} bytes per second, but must be at least 10kB: add a unit, as in 50MB"
        )));
    }
    let Args {
        target, dry_run, ..
    } = args;
    let settings = Settings {
        topics: args.topics.clone(),
        exclude: args.exclude.clone(),
        groups: args.groups.clone(),
        rate: args.rate,
        sync_configs: args.sync_configs,
        sync_offsets: args.sync_offsets,
        sync_acls: args.sync_acls,
        sync_schemas: args.sync_schemas,
        sync_group_configs: args.sync_group_configs,
        sync_quotas: args.sync_quotas,
        expire_offsets: args.expire_offsets,
        offset_wait_seconds: args.offset_wait,
        tenant: args.tenant.clone(),
    };
    let mut client = Consent::given(*dry_run).connect(&target.connect).await?;
    let action = if is_new {
        Action::Create(settings)
    } else {
        Action::Alter(settings)
    };
    let outcome = target.change(&mut client, action, *dry_run).await?;
    let verb = match (is_new, dry_run) {
        (true, true) => "Would create",
        (true, false) => "Created",
        (false, true) => "Would change",
        (false, false) => "Changed",
    };
    let mirrors = match outcome.topics.len() {
        0 => ".".to_owned(),
        count => format!(", with {}:", counted(count, "new mirror")),
    };
    target.print(
        &format!("{verb} link {}{mirrors}", target.link),
        &outcome,
        *dry_run,
    )
}

pub(super) async fn switch(target: &Target, action: Action, verb: &str) -> Result<(), Failure> {
    let mut client = Consent::given(false).connect(&target.connect).await?;
    let outcome = target.change(&mut client, action, false).await?;
    target.print(&format!("{verb} link {}.", target.link), &outcome, false)
}
