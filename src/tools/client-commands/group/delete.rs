//! `ottla group delete`.

use ottla_admin_client::group_offsets::active_members;
use ottla_admin_client::impact;
use ottla_admin_client::queues::describe_queue;
use ottla_cli_common::connect::{Connect, Failure, Format};
use ottla_cli_common::consent::Consent;
use ottla_cli_common::outcome::{Outcome, check};
use ottla_cli_common::output::print_json;
use ottla_client::Client;
use ottla_notation::value;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::{DeleteGroupsRequest, DeleteGroupsResponse};
use serde_json::json;

use crate::hints::suggest_groups;

/// Delete empty groups and their committed offsets.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla group delete billing\n  ottla group delete billing audit \
                  --if-exists"
)]
pub struct Args {
    /// The groups.
    #[arg(required = true, value_name = "GROUP", value_parser = value::group)]
    groups: Vec<String>,
    /// Do not fail if a group does not exist.
    #[arg(long)]
    if_exists: bool,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    connect: Connect,
}

/// Returns whether a consumer group or queue is known to have members.
async fn has_members(client: &mut Client, group: &str) -> bool {
    matches!(active_members(client, group).await, Ok(Some(_)))
        || matches!(describe_queue(client, group).await, Ok(it) if it.members > 0)
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let mut client = args.consent.connect(&args.connect).await?;
    let groups: Vec<&str> = args.groups.iter().map(String::as_str).collect();
    let assess = async |client: &mut Client| impact::of_group_deletion(client, &groups).await;
    let mut reviewed = args.consent.review(&mut client, assess).await?;
    if args.consent.dry_run {
        for group in &groups {
            if has_members(&mut client, group).await {
                reviewed.impact.refusal = Some(format!("group {group} has members"));
                break;
            }
        }
        return reviewed.finish_dry_run(args.format, args.if_exists);
    }

    let (mut outcomes, mut values) = (Vec::new(), Vec::new());
    let mut missing = Vec::new();
    for name in &args.groups {
        let mut coordinator = client.coordinator(name).await?;
        let request = DeleteGroupsRequest {
            groups_names: vec![name.as_str().into()],
        };
        let code_of = |response: &DeleteGroupsResponse| Some(response.results.first()?.error_code);
        let response = client
            .call_coordinator(name, &mut coordinator, &request, code_of)
            .await?;
        let code = code_of(&response).unwrap_or(ErrorCode::UNKNOWN_SERVER_ERROR);
        values.push(json!({"group": name, "deleted": !code.is_error(), "error": code.is_error().then(|| code.name())}));
        let is_fine = args.if_exists && code == ErrorCode::GROUP_ID_NOT_FOUND;
        if code == ErrorCode::GROUP_ID_NOT_FOUND && !is_fine {
            if args.groups.len() == 1 {
                return Err(Failure::NoGroup(name.clone()));
            }
            missing.push(name.clone());
        }
        outcomes.push(Outcome::new(
            name,
            if is_fine { ErrorCode::NONE } else { code },
            None,
        ));
    }
    if args.format == Format::Json {
        print_json(&json!({ "groups": values }))?;
    }
    let checked = check("deleting group", &outcomes);
    suggest_groups(&mut client, &missing).await;
    checked
}
