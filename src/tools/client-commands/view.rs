//! `ottla view`: creates, lists, accepts and deletes views.

use clap::Subcommand;
use ottla_admin_client::tenants::{self, View};
use ottla_cli_common::connect::{self, Connect, Failure, Format};
use ottla_cli_common::consent::Consent;
use ottla_cli_common::exit::Exit;
use ottla_cli_common::notice;
use ottla_cli_common::output::{print_json, print_table};
use ottla_notation::value;
use ottla_notation::value::shown;
use ottla_protocol::messages::OttlaViewRequest;
use ottla_protocol::messages::tenant::action;
use ottla_schema::filter::Filter;
use serde_json::json;

use crate::tenant::outcome;

/// Manage views: read-only topics that show the matching records of another topic
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Exit codes: 0 success, 1 rejected, 2 invalid arguments, 3 no broker responded, 4 no such view, source or tenant."
)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Create a view, or offer one to another tenant
    #[command(
        after_help = "Examples:\n  ottla view create big-orders --from orders --filter 'total>1000'\n  ottla view create orders-eu --from orders --filter '@header.region=eu' --to-tenant acme"
    )]
    Create {
        #[command(flatten)]
        target: Target,
        /// The topic whose records the view shows
        #[arg(long, value_name = "TOPIC", value_parser = value::topic)]
        from: String,
        /// The condition for a record, as in `ottla consume --filter`. Without it, the view shows all records
        #[arg(long, value_name = "CONDITION", value_parser = filter)]
        filter: Option<String>,
    },
    /// Accept a view that another tenant has offered
    #[command(after_help = "Example:\n  ottla view accept orders-eu --from-tenant shop", mut_arg("from_tenant", |it| it.required(true)))]
    Accept(Target),
    /// Delete a view or an offer. Its source keeps all records
    #[command(
        after_help = "Examples:\n  ottla view delete big-orders\n  ottla view delete orders-eu --to-tenant acme"
    )]
    Delete {
        #[command(flatten)]
        target: Target,
        /// Succeed if the view does not exist
        #[arg(long)]
        if_exists: bool,
        #[command(flatten)]
        consent: Consent,
    },
    /// List the views and offers
    #[command(after_help = "Examples:\n  ottla view list\n  ottla view list --format json")]
    List {
        /// The output format
        #[arg(long, value_enum, default_value_t)]
        format: Format,
        #[command(flatten)]
        connect: Connect,
    },
}

#[derive(Debug, clap::Args)]
struct Target {
    /// The view
    #[arg(value_parser = value::topic)]
    name: String,
    /// The tenant that reads the view, if that is not your own
    #[arg(long, value_name = "TENANT", value_parser = value::name)]
    to_tenant: Option<String>,
    /// The tenant of the view's source, if that is not your own
    #[arg(long, value_name = "TENANT", value_parser = value::name)]
    from_tenant: Option<String>,
    #[command(flatten)]
    connect: Connect,
}

impl Target {
    fn request(&self, action: i8) -> OttlaViewRequest {
        OttlaViewRequest {
            action,
            name: self.name.as_str().into(),
            tenant: self.to_tenant.as_deref().unwrap_or_default().into(),
            source_tenant: self.from_tenant.as_deref().unwrap_or_default().into(),
            ..Default::default()
        }
    }

    async fn send(&self, request: OttlaViewRequest) -> Result<(), Failure> {
        let view = outcome(
            tenants::call_views(&mut self.connect.client_for_change().await?, &request).await,
        )?;
        if view.state == "offered" {
            let View {
                name,
                tenant,
                source_tenant,
                ..
            } = view;
            notice!(
                "ottla: the view is offered; an admin of {tenant} accepts it with `ottla view accept {name} --from-tenant {source_tenant}`"
            );
        }
        Ok(())
    }
}

/// An empty filter, as from an unset variable, must not become a view of everything.
pub(crate) fn filter(text: &str) -> Result<String, String> {
    Filter::parse(text).map(|_| text.to_owned())
}

/// Runs the command.
#[must_use]
pub fn run(args: &Args) -> Exit {
    connect::run(async {
        match &args.command {
            Command::Create {
                target,
                from,
                filter,
            } => {
                let (source, filter) = (
                    from.as_str().into(),
                    filter.as_deref().unwrap_or_default().into(),
                );
                target
                    .send(OttlaViewRequest {
                        source,
                        filter,
                        ..target.request(action::CREATE)
                    })
                    .await
            }
            Command::Accept(target) => target.send(target.request(action::ACCEPT)).await,
            Command::Delete {
                target,
                if_exists,
                consent,
            } => delete(target, *if_exists, *consent).await,
            Command::List { format, connect } => list(*format, connect).await,
        }
    })
}

async fn delete(target: &Target, if_exists: bool, consent: Consent) -> Result<(), Failure> {
    let (mut client, request) = (
        consent.connect(&target.connect).await?,
        target.request(action::DELETE),
    );
    let check = OttlaViewRequest {
        validate_only: true,
        ..request.clone()
    };
    let view = match outcome(tenants::call_views(&mut client, &check).await) {
        Err(Failure::NotFound(_)) if if_exists => return Ok(()),
        found => found?,
    };
    consent
        .review_effects(&mut client, [view.deletion_effect()])
        .await?;
    if consent.dry_run {
        return Ok(());
    }
    outcome(tenants::call_views(&mut client, &request).await).map(drop)
}

async fn list(format: Format, connect: &Connect) -> Result<(), Failure> {
    let all = tenants::views(&mut connect.client().await?).await?;
    if format == Format::Json {
        return print_json(&json!({ "views": all }));
    }
    let row = |it: &View| {
        let or_dash = |text: &Option<String>| shown(text.as_deref().unwrap_or("-"));
        let state = it.problem.as_ref().map_or(it.state.to_owned(), |why| {
            format!("{}: {}", it.state, shown(why))
        });
        [
            shown(&it.name),
            shown(&it.tenant),
            or_dash(&it.source),
            shown(&it.source_tenant),
            or_dash(&it.filter),
            it.hidden_records.to_string(),
            state,
        ]
    };
    let header = [
        "VIEW",
        "TENANT",
        "SOURCE",
        "FROM TENANT",
        "FILTER",
        "HIDDEN",
        "STATE",
    ];
    print_table(header, &Vec::from_iter(all.iter().map(row)))
}
