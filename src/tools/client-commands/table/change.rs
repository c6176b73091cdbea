//! `ottla table rebuild`, `drop` and `expire`.

use std::time::Duration;

use ottla_admin_client::AdminError;
use ottla_admin_client::tables::{self, Expired, TableAction, TableState, TableStatus};
use ottla_cli_common::connect::{Failure, Format};
use ottla_cli_common::consent::Consent;
use ottla_cli_common::notice;
use ottla_cli_common::output::{print_json, print_text};
use ottla_client::Client;
use ottla_notation::position::Position;
use ottla_notation::times::format_time;
use ottla_notation::value::shown;
use ottla_protocol::messages::OttlaTableRequest;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::target::Target;

const STATUS_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(super) struct Args {
    /// Change the table. Without this flag, the command only shows what it would do.
    #[arg(long)]
    apply: bool,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    target: Target,
}

pub(super) fn time(text: &str) -> Result<i64, String> {
    match text.parse()? {
        Position::Time(ms) => Ok(ms),
        _ => Err("expected a time like '2026-01-31 14:00', -90d or @MILLISECONDS".to_owned()),
    }
}

impl Args {
    /// Has the broker check a request, and shows its effect. Returns a client unless it is a dry run.
    async fn review(
        &self,
        request: &OttlaTableRequest,
        effect: impl FnOnce(&TableStatus, &Value) -> String,
    ) -> Result<Option<Client>, Failure> {
        let (consent, Target { table, output }) =
            (self.consent.with_apply(self.apply), &self.target);
        let mut client = consent.connect(&output.connect).await?;
        let check = OttlaTableRequest {
            validate_only: true,
            ..request.clone()
        };
        let checked = tables::call(&mut client, &check).await?;
        let effect = effect(&tables::describe(&mut client, table).await?, &checked);
        let reviewed = consent.review_effects(&mut client, [effect]).await?;
        match consent.dry_run {
            true => reviewed.finish_dry_run(output.format, false).map(|()| None),
            false => Ok(Some(client)),
        }
    }

    fn print(&self, text: &str, mut json: Value) -> Result<(), Failure> {
        json["table"] = self.target.table.as_str().into();
        match self.target.output.format {
            Format::Json => print_json(&json),
            _ => print_text(&format!("{text}\n")),
        }
    }
}

pub(super) async fn rebuild(args: &Args) -> Result<(), Failure> {
    let (table, request) = (
        &args.target.table,
        tables::request(TableAction::Rebuild, &args.target.table),
    );
    let effect = |TableStatus { rows, .. }: &_, _: &Value| {
        format!("replace the {rows} rows of table {table} with the records that its topic has now")
    };
    let Some(mut client) = args.review(&request, effect).await? else {
        return Ok(());
    };
    tables::call::<()>(&mut client, &request).await?;
    let text = format!(
        "Table {table} is being filled again. `ottla table describe {table}` shows its lag."
    );
    args.print(&text, json!({"state": TableState::Starting}))
}

pub(super) async fn drop(args: &Args) -> Result<(), Failure> {
    let (table, request) = (
        &args.target.table,
        tables::request(TableAction::Drop, &args.target.table),
    );
    // Without its own metadata, Ottla has no evidence that the files are its own.
    let mut kept = None;
    let effect = |TableStatus {
                      rows,
                      state,
                      location,
                      ..
                  }: &_,
                  _: &Value| match state {
        TableState::Foreign | TableState::Missing => {
            let location = kept.insert(shown(location));
            format!(
                "forget table {table}, which is {}, and leave the files at {location}",
                state.name()
            )
        }
        _ => format!("delete table {table} with its {rows} rows and all its snapshots"),
    };
    let Some(mut client) = args.review(&request, effect).await? else {
        return Ok(());
    };
    tables::call::<()>(&mut client, &request).await?;
    let deadline = Instant::now() + client.timeout();
    loop {
        let status = match tables::describe(&mut client, table).await {
            Ok(status) if status.state == TableState::Dropping => status,
            Ok(_) | Err(AdminError::NotFound(_)) => break,
            Err(error) => return Err(error.into()),
        };
        if Instant::now() >= deadline {
            let why = status
                .problem
                .map_or_else(String::new, |it| format!(": {}", shown(&it)));
            return Err(Failure::Unavailable(format!(
                "the brokers are still deleting table {table}{why}"
            )));
        }
        sleep(STATUS_INTERVAL).await;
    }
    let text = match &kept {
        Some(location) => format!(
            "Forgot table {table}. No files were deleted: remove those at {location} yourself."
        ),
        None => format!("Dropped table {table}."),
    };
    args.print(
        &text,
        json!({"dropped": true, "deleted_files": kept.is_none()}),
    )
}

pub(super) async fn expire(before_ms: i64, args: &Args) -> Result<(), Failure> {
    let (table, before) = (&args.target.table, format_time(before_ms));
    let request = OttlaTableRequest {
        before_ms,
        ..tables::request(TableAction::Expire, table)
    };
    let effect = |TableStatus { rows, .. }: &_, checked: &Value| {
        format!(
            "remove the rows before {before} from table {table}: up to {} of its {rows}",
            checked["rows"]
        )
    };
    let Some(mut client) = args.review(&request, effect).await? else {
        return Ok(());
    };
    let lag = tables::describe(&mut client, table).await?.lag_offsets;
    if lag > 0 {
        notice!(
            "ottla: warning: the table lacks {lag} offsets, which may bring older rows. Run this again once it has them."
        );
    }
    let mut removed = 0;
    while let Expired {
        rows,
        is_done: false,
    } = tables::call(&mut client, &request).await?
    {
        removed += rows;
    }
    let text = format!(
        "Removed {removed} rows from table {table}. Its earlier snapshots have them until they expire."
    );
    args.print(&text, json!({"removed_rows": removed}))
}
