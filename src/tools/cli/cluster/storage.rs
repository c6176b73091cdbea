//! `ottla cluster storage`.

use ottla_admin_client::backups::keep_deleted_text;
use ottla_admin_client::cluster_status::describe;
use ottla_admin_client::storage_status::{
    Ownership, StorageStatus, describe_any, fetch_ownership, fetch_storage, restorable_text,
};
use ottla_base::printable::shown;
use ottla_cli_common::connect::{Connect, Failure, Format};
use ottla_cli_common::output::{print_json, print_table, print_text};
use serde_json::json;

/// Show the status of the object store.
///
/// Shows the store's location and owner, the time up to which the cluster can be restored, the
/// tasks that are failing, and what each broker has yet to upload.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla cluster storage\n  ottla cluster storage --format \
                  json\n\nExit codes: 0 up to date, 1 uploads are overdue, a task is failing, the \
                  backup is damaged, a backed-up partition has no leader, or the cluster owns no \
                  store, 2 invalid arguments, 3 no broker responded."
)]
pub struct Args {
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    connect: Connect,
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let mut client = args.connect.client().await?;
    // Report a denial as the command's error, and not once for each broker.
    describe_any(&mut client).await?;

    let brokers = describe(&mut client).await?.brokers;
    let running = brokers.iter().filter(|broker| !broker.is_fenced);
    let running: Vec<i32> = running.map(|broker| broker.broker_id).collect();
    let status = fetch_storage(&mut client, &running, args.connect.timeout).await;
    if status.location().is_none() && status.unknown.is_empty() {
        let why = "the cluster has no object store: set storage.url on every broker";
        return Err(Failure::Rejected(why.to_owned()));
    }

    let ownership = fetch_ownership(&mut client).await;
    match args.format {
        Format::Table => print(&status, &ownership)?,
        Format::Json => {
            let mut report = status.json();
            report["is_owner"] = json!(ownership.is_owner());
            report["other_owner"] = match &ownership {
                Ownership::OwnedBy(cluster) => json!(cluster),
                Ownership::Fenced { owner, .. } => json!(owner),
                _ => json!(null),
            };
            print_json(&report)?;
        }
    }
    if status.is_up_to_date() && ownership == Ownership::Owned {
        Ok(())
    } else {
        let why = "the object store is not up to date";
        Err(Failure::Rejected(why.to_owned()))
    }
}

fn summary(status: &StorageStatus, ownership: &Ownership) -> String {
    let owner = ownership.text();
    let location = shown(status.location().unwrap_or("unknown"));
    let mut text = format!("Location  {location}\nOwner     {}\n", shown(&owner));
    if !status.brokers.is_empty() {
        text += &format!("Backup    {}\n", restorable_text(status.restorable_ms()));
        text += &format!(
            "Deleted   {}\n",
            keep_deleted_text(status.keep_deleted_ms())
        );
    }
    if let count @ 1.. = status.unknown_objects() {
        let noun = if count == 1 { "object" } else { "objects" };
        text +=
            &format!("Unknown   {count} {noun}; see `ottla cluster erase --unknown --dry-run`\n");
    }
    for problem in status.problems() {
        text += &format!("Problem   {}\n", shown(&problem));
    }
    text + "\n"
}

fn print(status: &StorageStatus, ownership: &Ownership) -> Result<(), Failure> {
    print_text(&summary(status, ownership))?;
    print_table(
        ["BROKER", "PARTITIONS", "TIERED", "PENDING", "OVERDUE"],
        &status.broker_rows(),
    )?;

    let (rows, overdue) = (status.overdue_rows(), status.overdue_partitions());
    if rows.is_empty() {
        return Ok(());
    }
    print_text(&format!(
        "\nOverdue uploads: showing {} of {overdue}\n",
        rows.len()
    ))?;
    print_table(
        [
            "TOPIC",
            "PARTITION",
            "LEADER",
            "PENDING",
            "OVERDUE",
            "REASON",
        ],
        &rows,
    )
}

#[cfg(test)]
mod tests {
    use ottla_protocol::messages::OttlaStorageResponse;

    use super::*;

    #[test]
    fn the_summary_names_another_owner_and_escapes_text_from_the_store() {
        let broker = OttlaStorageResponse {
            location: Some("s3://b/p".into()),
            problems: vec!["backup: \x1b[2K".into()],
            has_metadata: true,
            ..Default::default()
        };
        let status = StorageStatus {
            brokers: [(1, broker)].into(),
            ..Default::default()
        };
        assert_eq!(
            summary(&status, &Ownership::OwnedBy("a\nb".to_owned())),
            "Location  s3://b/p\nOwner     cluster a\\nb; this cluster only reads the \
             prefix\nBackup    the restorable time is unknown\nDeleted   not kept \
             (storage.keep_deleted is not set)\nProblem   broker 1: backup: \\u{1b}[2K\n\n"
        );
    }
}
