//! `ottla cluster restore`.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::ArgGroup;
use ottla_admin_client::restores::{Restore, RestoreProgress, RestoreReport};
use ottla_admin_client::storage_operation::StorageOperation;
use ottla_admin_client::storage_status::{Ownership, ProblemWatcher, fetch_ownership};
use ottla_base::printable::shown;
use ottla_cli_common::connect::{Connect, Failure, Format};
use ottla_cli_common::consent::Consent;
use ottla_cli_common::notice;
use ottla_cli_common::output::{print_json, print_table, print_text};
use ottla_client::Client;
use ottla_config::lenient;
use ottla_notation::position::Position;
use ottla_notation::times::format_time;
use ottla_notation::value;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::admin::{restore_state, storage_scope};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::operation_output::{check_problems, print_progress};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A store may deny access for this long while credentials or policies change.
const BLOCKED_TIME_MAX: Duration = Duration::from_secs(10);
/// How often the progress is printed, and the brokers are asked for their problems.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// Restore the cluster or a topic from the object store.
///
/// Without --topic, restores the topics, configs, users, ACLs, schemas and group offsets into a new
/// cluster whose storage.url names the backup. With --topic, creates a copy of one topic, or brings
/// back a deleted topic.
///
/// The command waits until every partition is restored, and reports how far each one reaches. The
/// restore continues if the command is interrupted. Run the same command again to resume waiting,
/// or without --take-over to see the report.
#[derive(Debug, clap::Args)]
#[command(
    group = ArgGroup::new("target").multiple(true),
    after_help = "Examples:\n  ottla cluster restore\n  ottla cluster restore --take-over\n  \
                  ottla cluster restore --topic orders --as orders-restored --until '2026-01-31 \
                  14:00'\n  ottla cluster restore --topic orders --deleted\n  ottla cluster \
                  restore --backup -2h\n\nExit codes: 0 success, 1 rejected or the restore is \
                  incomplete, 2 invalid arguments, 3 no broker responded, 4 the topic does not \
                  exist."
)]
pub struct Args {
    /// Make this cluster the owner of the prefix, so that the previous owner stops writing to it.
    /// Without this flag the restored cluster only reads the prefix, which is safe for a drill.
    /// Also resumes the uploads of a cluster that was recovered from older data.
    #[arg(long, conflicts_with_all = ["topic", "name", "until", "deleted"])]
    take_over: bool,
    /// The topic to copy.
    #[arg(long, value_name = "TOPIC", requires = "target", value_parser = value::topic)]
    topic: Option<String>,
    /// The name of the copy, which must be a new topic.
    #[arg(long = "as", value_name = "NEW", group = "target", requires = "topic", value_parser = value::topic)]
    name: Option<String>,
    /// Restore the deleted topic with the name in --topic. It keeps that name unless --as is given.
    #[arg(long, group = "target", requires = "topic")]
    deleted: bool,
    /// Copy only the records before this time: @MILLISECONDS, a time ago like -1h, or a time like
    /// '2026-01-31 14:00', which is in UTC unless it ends with an offset like +01:00.
    #[arg(long, value_name = "TIME", requires = "topic", value_parser = until, allow_hyphen_values = true)]
    until: Option<i64>,
    /// Restore what had been uploaded by this time, instead of the newest backup. The syntax is
    /// that of --until. `ottla cluster backup --list` shows the restore points.
    #[arg(long, value_name = "TIME", value_parser = until, allow_hyphen_values = true)]
    backup: Option<i64>,
    /// Succeed even if part of the backup is missing or damaged. With --take-over, the lost offsets
    /// are skipped permanently.
    #[arg(long)]
    accept_loss: bool,
    /// Show the effects of --take-over, without reading the backup or changing anything.
    #[arg(long)]
    dry_run: bool,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    connect: Connect,
}

fn until(text: &str) -> Result<i64, String> {
    let text = lenient::unquoted(text);
    match text.parse::<Position>() {
        Ok(Position::Time(time)) => Ok(time),
        Err(why) if text.starts_with('@') && why.starts_with('@') => Err(why),
        _ => Err(
            "expected @MILLISECONDS, or a time in UTC like '2026-01-31 14:00', or -1h".to_owned(),
        ),
    }
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let restore = match (&args.topic, &args.name) {
        (Some(source), Some(name)) if source == name && !args.deleted => {
            let why = "--as must name a new topic: a restore never overwrites a topic; to bring \
                       back a deleted topic, pass --deleted";
            return Err(Failure::Usage(why.to_owned()));
        }
        (Some(source), name) => Restore::Copy {
            source: source.clone(),
            name: name.as_ref().unwrap_or(source).clone(),
            until_ms: args.until,
            is_deleted: args.deleted,
        },
        _ => Restore::Cluster {
            take_over: args.take_over,
        },
    };

    let consent = Consent::given(args.dry_run);
    let mut client = match args.take_over {
        true => consent.connect(&args.connect).await?,
        false => args.connect.client().await?,
    };
    let mut effects = Vec::new();
    if args.take_over {
        effects.push("take over the prefix, which ends the previous owner's backups".to_owned());
        if args.accept_loss {
            effects.push("permanently skip the offsets that the backup lacks".to_owned());
        }
    }
    let reviewed = consent.review_effects(&mut client, effects).await?;
    if args.dry_run {
        if let Ownership::Unknown(why) = fetch_ownership(&mut client).await {
            return Err(Failure::Rejected(why));
        }
        return reviewed.finish_dry_run(args.format, false);
    }

    if args.take_over && !args.accept_loss {
        check_restored_records(&mut client, &restore).await?;
    }
    if args.take_over {
        notice!("ottla: a take-over waits until the previous owner has stopped writing");
    }
    let started = Instant::now();
    let start = restore
        .start(&mut client, args.backup, args.accept_loss, print_progress)
        .await?;
    for note in start.notes.iter().chain(&start.problems) {
        print_progress(note);
    }

    if let Some(time) = args.backup.map(format_time) {
        print_progress(&format!(
            "to resume after an interruption, pass --backup '{time}'"
        ));
    }
    let report = wait(&mut client, &restore, started).await;
    let report = report.inspect_err(|failure| {
        let is_cluster = matches!(restore, Restore::Cluster { .. });
        if is_cluster && failure.is_unauthorized() {
            notice!(
                "ottla: the restore continues, but it has restored the ACLs: run the \
                 command again as an administrator of the restored cluster"
            );
        }
    })?;
    let mut problems = [start.problems, report.problems()].concat();
    let mut incomplete =
        BTreeSet::from_iter(report.incomplete_topics().into_iter().map(str::to_owned));
    // The previous owner may have deleted tiered records until it was fenced.
    if args.take_over && !start.is_new && !report.partitions.is_empty() {
        let verify = StorageOperation::Verify {
            is_deep: false,
            accepts_loss: false,
        };
        match verify
            .run(&mut client, None, &[storage_scope::RECORDS], print_progress)
            .await
        {
            Ok(mut verified) => {
                verified
                    .results
                    .retain(|it| it.problem.is_some() && !incomplete.contains(&*it.topic));
                incomplete.extend(verified.results.iter().map(|it| it.topic.to_string()));
                problems.extend(verified.problems());
            }
            Err(error) => print_progress(&format!("the backup is not verified: {error}")),
        }
    }
    let ownership = match &restore {
        Restore::Cluster { .. } => Some(fetch_ownership(&mut client).await),
        Restore::Copy { .. } => None,
    };
    let printed = print(&report, &problems, ownership.as_ref(), args.format);

    if let Restore::Copy { name, .. } = &restore {
        check_copy(&report, name).map_err(Failure::Rejected)?;
    }
    if !args.accept_loss {
        let what = "the restore is incomplete, and --accept-loss is not set";
        check_problems(what, &problems)?;
    } else if args.take_over {
        skip_lost_offsets(&mut client, &incomplete).await?;
    }
    printed
}

/// Fails if the store has lost tiered records that a drill serves. Only the partitions' leaders know
/// their objects, which the owner's newest heads may no longer list.
async fn check_restored_records(client: &mut Client, restore: &Restore) -> Result<(), Failure> {
    let RestoreProgress { finished, total } = restore.progress(client).await?;
    if total == 0 || finished < total {
        return Ok(());
    }
    if let Ownership::Owned | Ownership::Unclaimed | Ownership::Fenced { owner: None, .. } =
        fetch_ownership(client).await
    {
        return Ok(());
    }
    let search = StorageOperation::FindLostRecords;
    let found = search.run(client, None, &[storage_scope::RECORDS], print_progress);
    let mut found = match found.await {
        Err(error) if error.code() == Some(ErrorCode::UNSUPPORTED_VERSION) => return Ok(()),
        found => found?,
    };
    // A failed check is no loss, and must not lead to --accept-loss. The records are verified again.
    found.results.retain(|it| !it.notes.is_empty());
    let what = "the tiered records of this cluster are incomplete, so nothing was changed; take \
                over on a new cluster, put the objects back, or add --accept-loss";
    check_problems(what, &found.problems())
}

/// Skips the offsets that the store lacks, at which consumers would otherwise be stuck.
async fn skip_lost_offsets(client: &mut Client, topics: &BTreeSet<String>) -> Result<(), Failure> {
    let operation = StorageOperation::Verify {
        is_deep: false,
        accepts_loss: true,
    };
    let scopes = [storage_scope::RECORDS, storage_scope::OFFSETS];
    let mut problems = Vec::new();
    for topic in topics {
        match operation
            .run(client, Some(topic), &scopes, print_progress)
            .await
        {
            Ok(verified) => {
                for [partition, text] in verified.rows() {
                    print_progress(&format!("{partition}: {text}"));
                }
                problems.extend(verified.problems());
            }
            Err(error) => problems.push(error.to_string()),
        }
    }
    let what = "the cluster is restored, but run `ottla cluster verify --accept-loss`, because \
                skipping the lost offsets failed";
    check_problems(what, &problems)
}

/// Waits until every partition is restored, or one is blocked. Continues after retriable errors.
async fn wait(
    client: &mut Client,
    restore: &Restore,
    started: Instant,
) -> Result<RestoreReport, Failure> {
    let (mut printed_at, mut watcher) = (Instant::now(), ProblemWatcher::default());
    let mut unblocked_at = Instant::now();
    loop {
        let progress = match restore.progress(client).await {
            Ok(progress) if progress.finished == progress.total => {
                return Ok(restore.report(client).await?);
            }
            Err(error) if !error.is_unreachable() => return Err(error.into()),
            progress => progress,
        };
        let blockers = restore.blockers(client, started).await;
        if blockers.is_empty() {
            unblocked_at = Instant::now();
        } else if unblocked_at.elapsed() >= BLOCKED_TIME_MAX {
            let what = "the restore is blocked; fix the cause, and run the command again";
            check_problems(what, &blockers)?;
        }
        if printed_at.elapsed() >= PROGRESS_INTERVAL {
            match progress {
                Ok(RestoreProgress { finished, total }) => {
                    notice!("ottla: restored {finished} of {total} partitions");
                    for problem in watcher.fetch_new(client).await {
                        print_progress(&problem);
                    }
                }
                Err(error) => notice!("ottla: {error}"),
            }
            printed_at = Instant::now();
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Prints the report. `ownership` is `None` for a copy.
fn print(
    report: &RestoreReport,
    problems: &[String],
    ownership: Option<&Ownership>,
    format: Format,
) -> Result<(), Failure> {
    if format == Format::Json {
        let mut json = report.json();
        json["problems"] = json!(problems);
        if let Some(ownership) = ownership {
            json["is_owner"] = json!(ownership.is_owner());
        }
        return print_json(&json);
    }

    let rows = report.rows();
    if !rows.is_empty() {
        print_table(
            [
                "TOPIC",
                "PARTITION",
                "START",
                "END",
                "NEWEST (UTC)",
                "OUTCOME",
            ],
            &rows,
        )?;
        print_text("\n")?;
    }
    for problem in problems {
        print_text(&format!("Incomplete: {}\n", shown(problem)))?;
    }
    print_text(&summary(report, ownership))
}

fn summary(report: &RestoreReport, ownership: Option<&Ownership>) -> String {
    let (restored, all) = (
        report.count(restore_state::RESTORED),
        report.partitions.len(),
    );
    // A complete restore usually has such partitions: the unused ones of `__consumer_offsets`.
    let without_backup = report.count(restore_state::NO_BACKUP);
    let mut text = match (all - without_backup, without_backup) {
        (0, 0) => String::new(),
        (_, 0) => format!("Restored {restored} of {all} partitions.\n"),
        (backed_up, _) => format!(
            "Restored {restored} of {backed_up} backed-up partitions. Partitions without a backup \
             ({without_backup}) start empty.\n"
        ),
    };
    let empty = report.topics_without_backup();
    if !empty.is_empty() {
        let names = shown(&empty.join(", "));
        text +=
            &format!("These topics were not backed up, and have no restored records: {names}\n");
    }
    match ownership {
        None => {}
        Some(Ownership::Owned) => text += "This cluster owns the prefix and writes to it.\n",
        Some(Ownership::Unknown(why)) => {
            text += &format!("The owner of the prefix is unknown: {}\n", shown(why));
        }
        Some(Ownership::OwnedBy(_) | Ownership::Fenced { .. } | Ownership::Unclaimed) => {
            text += "This cluster only reads the prefix: it backs up nothing, and the owner may \
                     delete the tiered records that it serves. To replace the previous cluster, \
                     run `ottla cluster restore --take-over`.\n";
        }
    }
    text
}

/// Fails if the copy lacks what the user asked for. In a cluster restore, topics without a backup
/// are normal.
fn check_copy(report: &RestoreReport, name: &str) -> Result<(), String> {
    if report.count(restore_state::COMPACTED) > 0 {
        Err(format!(
            "{name} is incomplete: compaction has removed records from before --until; delete the \
             copy, and choose a later time"
        ))
    } else if !report.topics_without_backup().is_empty() {
        Err(format!(
            "{name} is empty: the store has no backup of the source topic yet; delete the copy, and \
             run `ottla cluster storage`"
        ))
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use clap::error::ErrorKind;
    use ottla_protocol::messages::admin::PartitionRestore;

    use super::*;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        args: Args,
    }

    fn report(states: &[(&str, i8)]) -> RestoreReport {
        let partition = |(topic, state): &(&str, i8)| PartitionRestore {
            topic: (*topic).into(),
            state: *state,
            ..Default::default()
        };
        RestoreReport {
            partitions: states.iter().map(partition).collect(),
            losses: Default::default(),
        }
    }

    #[test]
    fn an_incomplete_copy_command_never_restores_the_cluster() {
        let parse = |line: &str| {
            let parsed = Line::try_parse_from(format!("restore {line}").split(' '));
            parsed.map(|it| it.args.until).map_err(|error| error.kind())
        };
        for line in [
            "--topic a",
            "--deleted",
            "--as b",
            "--until @5",
            "--as b --until @5",
        ] {
            assert_eq!(
                parse(line),
                Err(ErrorKind::MissingRequiredArgument),
                "{line}"
            );
        }
        for line in ["--topic a --as b", "--deleted", "--as b", "--until @5"] {
            let line = format!("--take-over {line}");
            assert_eq!(parse(&line), Err(ErrorKind::ArgumentConflict), "{line}");
        }
        assert_eq!(parse("--topic a --as b --until @5"), Ok(Some(5)));
        assert_eq!(parse("--topic a --deleted"), Ok(None));
        assert_eq!(parse("--topic a --deleted --as b --backup -1h"), Ok(None));
    }

    #[test]
    fn an_incomplete_partition_is_a_problem_even_without_a_reason() {
        let mut report = report(&[
            ("a", restore_state::INCOMPLETE),
            ("b", restore_state::INCOMPLETE),
            ("c", restore_state::NO_BACKUP),
        ]);
        report.losses.insert(("a".into(), 0), "no head".into());
        assert_eq!(report.incomplete_topics(), ["a", "b"]);
        assert_eq!(
            report.problems(),
            ["a-0: no head", "b-0: the store lacks part of its backup"]
        );
    }

    #[test]
    fn until_is_a_time_and_never_an_offset() {
        for text in [
            "@1700000000000",
            "2023-11-14 22:13:20",
            "'2023-11-14T22:13:20Z'",
            "2023-11-14T23:13:20+01:00",
        ] {
            assert_eq!(until(text), Ok(1_700_000_000_000), "{text}");
        }
        for text in ["47", "end", "-5", "@-5", "", "2023-11-14 22:13 CET"] {
            assert!(until(text).unwrap_err().starts_with("expected @"), "{text}");
        }
        let seconds = until("@1700000000").unwrap_err();
        assert!(seconds.contains("expected milliseconds"), "{seconds}");
    }

    #[test]
    fn the_summary_of_a_drill_says_that_the_cluster_only_reads() {
        let report = report(&[
            ("logs", restore_state::NO_BACKUP),
            ("orders", restore_state::RESTORED),
        ]);
        let drill = summary(&report, Some(&Ownership::OwnedBy("old".to_owned())));
        let lines: Vec<&str> = drill.lines().collect();
        assert!(lines[0].starts_with("Restored 1 of 1 "), "{drill}");
        assert!(lines[1].ends_with("no restored records: logs"), "{drill}");
        assert!(lines[2].starts_with("This cluster only reads the prefix"));
        assert!(!summary(&report, Some(&Ownership::Owned)).contains("only reads"));
    }

    #[test]
    fn only_partitions_with_a_backup_count_toward_the_total() {
        let text = |state| {
            summary(
                &report(&[("a", restore_state::RESTORED), ("a", state)]),
                None,
            )
        };
        assert_eq!(
            text(restore_state::NO_BACKUP),
            "Restored 1 of 1 backed-up partitions. Partitions without a backup (1) start empty.\n"
        );
        assert_eq!(
            text(restore_state::INCOMPLETE),
            "Restored 1 of 2 partitions.\n"
        );
    }

    #[test]
    fn a_copy_fails_if_it_is_compacted_or_has_no_backup_at_all() {
        let check = |states: [i8; 2]| check_copy(&report(&states.map(|it| ("b", it))), "b");
        let (restored, none) = (restore_state::RESTORED, restore_state::NO_BACKUP);
        assert_eq!(check([restored, none]), Ok(()));
        assert!(check([none, none]).unwrap_err().starts_with("b is empty"));
        let compacted = check([restored, restore_state::COMPACTED]).unwrap_err();
        assert!(compacted.starts_with("b is incomplete"));
    }
}
