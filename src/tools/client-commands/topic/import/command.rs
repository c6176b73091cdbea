//! Runs an import: all validation comes first, then each topic is written, verified and given its
//! final configs.

use std::collections::BTreeMap;
use std::time::Duration;

use indicatif::HumanDuration;
use ottla_admin_client::impact;
use ottla_admin_client::serdes::{Part, RecordParts, TopicSubjects};
use ottla_cli_common::connect::{Failure, Format};
use ottla_cli_common::notice;
use ottla_cli_common::output::{print_json, print_table};
use ottla_client::Client;
use ottla_client::sender::Sender;
use ottla_notation::units::now_ms;
use serde_json::{Value, json};

use super::args::Args;
use super::configs::Plan;
use super::contents::{self, SelectedTopics, TopicContents, records};
use super::fingerprint::{self, first_difference};
use super::groups;
use super::target::{Target, import_error};
use crate::produce::Batcher;
use crate::progress::Progress;
use crate::stop::StopSignals;
use crate::topic::archive::{Entry, ExportHeader, Group, GroupOffset, Reader, Source};

/// The number of records between yields to the runtime, so that signals are handled while records
/// are being skipped.
const RECORDS_PER_YIELD: u64 = 4096;

/// The target and config plan of each selected topic, in export order.
type Plans = Vec<(Target, Plan)>;

pub(in crate::topic) async fn run(args: &Args) -> Result<(), Failure> {
    let source = Source::open(&args.file)?;
    let head = source.read(&Progress::hidden())?.head;
    let mut chosen = choose(args, &head)?;
    if args.check {
        contents::read(&source, &head, &mut chosen)?;
        return report(args, &chosen);
    }

    let mut client = args.consent.connect(&args.connect).await?;
    let plans = Box::pin(prepare(&mut client, args, (&source, &head), &mut chosen)).await?;
    let assess = async |client: &mut Client| {
        let mut impact = impact::of_effects(client, Vec::new()).await;
        // A resumed import replaces only its own temporary configs.
        for (target, plan) in plans.iter().filter(|it| it.0.exists && !args.resume) {
            impact.merge(target.impact(client, plan).await);
        }
        impact
    };
    args.consent.review(&mut client, assess).await?;
    if !args.consent.dry_run {
        let mut stop = StopSignals::new()?;
        let imported = tokio::select! {
            biased;
            () = stop.requested() => Err(Failure::Stopped),
            imported = Box::pin(import(client, args, (&source, &head), &chosen, &plans)) => imported,
        };
        if imported.is_err() {
            notice!(
                "ottla: the import is not complete: run the same command with --resume, or delete \
                 the imported topics. Until then, they may keep their temporary import configs, \
                 with retention disabled"
            );
        }
        imported?;
    }
    report(args, &chosen)
}

fn choose(args: &Args, head: &ExportHeader) -> Result<SelectedTopics, Failure> {
    let names: Vec<&str> = head
        .topics
        .iter()
        .map(|topic| topic.name.as_str())
        .collect();
    if let Some(missing) = args
        .topics
        .iter()
        .find(|name| !names.contains(&name.as_str()))
    {
        return Err(Failure::NotFound(format!(
            "the export has no topic {missing}; use --check to list its topics"
        )));
    }

    let mut groups: BTreeMap<&str, Vec<Group>> = BTreeMap::new();
    for group in head.groups.iter().filter(|_| !args.no_groups) {
        groups.entry(&group.topic).or_default().push(group.clone());
    }
    let mut chosen = SelectedTopics::new();
    for (at, topic) in head.topics.iter().enumerate() {
        if args.topics.is_empty() || args.topics.contains(&topic.name) {
            let name = args.new_name.clone().unwrap_or_else(|| topic.name.clone());
            let groups = groups.remove(topic.name.as_str()).unwrap_or_default();
            chosen.insert(at, TopicContents::new(topic.clone(), name, groups));
        }
    }
    if args.new_name.is_some() && chosen.len() != 1 {
        return Err(Failure::Usage(format!(
            "--as requires one topic, not {}: select it with --topic",
            chosen.len()
        )));
    }
    Ok(chosen)
}

/// Validates the target cluster and the whole export without changing anything. The cheap checks
/// run first.
async fn prepare(
    client: &mut Client,
    args: &Args,
    (source, head): (&Source, &ExportHeader),
    chosen: &mut SelectedTopics,
) -> Result<Plans, Failure> {
    let mut targets = Vec::new();
    for contents in chosen.values() {
        let target = Target::inspect(client, args, contents).await?;
        // Validate the configs early. The plan is recomputed once the record sizes are known.
        target.plan(client, args, contents).await?;
        targets.push(target);
    }
    groups::check(client, chosen).await?;

    for (contents, _) in chosen
        .values_mut()
        .zip(&targets)
        .filter(|(_, target)| args.resume && target.exists)
    {
        contents.present = fingerprint::of_topic(client, &contents.name).await?;
    }
    contents::read(source, head, chosen)?;

    let mut plans = Plans::new();
    for (contents, target) in chosen.values().zip(targets) {
        if let Some(partition) = first_difference(&contents.present, &contents.beginning) {
            let problem = format!(
                "the records in partition {partition} are not a prefix of the export: delete the \
                 topic and import it again, or exclude it with --topic"
            );
            return Err(import_error(&contents.name, problem));
        }
        let plan = target.plan(client, args, contents).await?;
        check_expiry(args, contents, &plan)?;
        plan.notes
            .iter()
            .for_each(|note| notice!("ottla: topic {} {note}", contents.name));
        plans.push((target, plan));
    }
    Ok(plans)
}

/// Fails if the export contains records older than the topic's retention. Records keep their
/// timestamps, so retention would delete them within minutes.
fn check_expiry(args: &Args, contents: &TopicContents, plan: &Plan) -> Result<(), Failure> {
    let (Some(oldest), Some(retention)) = (contents.oldest_timestamp, plan.retention_ms) else {
        return Ok(());
    };
    let age = now_ms().saturating_sub(oldest);
    if age <= retention || args.allow_expiry {
        return Ok(());
    }
    let [age, kept] =
        [age, retention].map(|ms| HumanDuration(Duration::from_millis(ms.unsigned_abs())));
    let problem = format!(
        "its oldest record is {age} old, and retention.ms={retention} keeps records for {kept}: \
         pass --config retention.ms=-1 to keep all records, or --allow-expiry to let the broker \
         delete the old ones"
    );
    Err(import_error(&contents.name, problem))
}

async fn import(
    mut client: Client,
    args: &Args,
    (source, head): (&Source, &ExportHeader),
    chosen: &SelectedTopics,
    plans: &Plans,
) -> Result<(), Failure> {
    let progress = source.progress("importing");
    let mut reader = source.read_again(head, &progress)?;
    let mut next = reader.next()?;
    for ((at, contents), (target, plan)) in chosen.iter().zip(plans) {
        let topic = target.open(&mut client, plan).await?;
        let subjects = TopicSubjects::find(&mut client, &contents.name).await;
        let mut sender = Sender::new(client, topic, -1);
        sender.become_idempotent().await?;
        let mut batcher = Batcher::new(sender, plan.batch_bytes);
        write(
            &mut batcher,
            (&mut reader, &mut next),
            *at,
            contents,
            subjects,
        )
        .await?;
        client = batcher.sender.into_client();
    }
    drop((reader, progress));

    // An import commits group offsets only after it has written all records. If the earlier run did
    // not get that far, an existing offset comes from a consumer that started too early, possibly
    // at the log end, and must be overwritten.
    let keeps_later = args.resume
        && chosen
            .values()
            .all(|it| records(&it.present) == records(&it.whole));
    for contents in chosen.values() {
        let written = fingerprint::of_topic(&mut client, &contents.name).await?;
        if let Some(partition) = first_difference(&written, &contents.whole) {
            let problem = format!(
                "partition {partition} differs from the export, possibly because another producer \
                 is writing to it: stop that producer, delete the topic and import it again"
            );
            return Err(import_error(&contents.name, problem));
        }
        groups::commit(&mut client, contents, keeps_later).await?;
    }

    // Enable retention and compaction last: once they have removed records, an interrupted import
    // cannot be resumed.
    for (target, plan) in plans {
        target.close(&mut client, plan).await?;
    }
    Ok(())
}

/// Writes the records of one topic that are not in the cluster yet. `next` holds the record that
/// was read ahead.
async fn write(
    batcher: &mut Batcher,
    (reader, next): (&mut Reader, &mut Option<Entry>),
    topic: usize,
    contents: &TopicContents,
    mut subjects: TopicSubjects,
) -> Result<(), Failure> {
    let mut present: BTreeMap<i32, i64> = contents
        .present
        .iter()
        .map(|(index, it)| (*index, it.records))
        .collect();
    let mut turn = 0_u64;
    while let Some(entry) = next.take_if(|entry| entry.topic <= topic) {
        *next = reader.next()?;
        turn += 1;
        if turn.is_multiple_of(RECORDS_PER_YIELD) {
            tokio::task::yield_now().await;
        }
        let Entry {
            partition,
            codec,
            record,
            ..
        } = &entry;
        if entry.topic < topic {
            continue;
        }
        if let Some(left) = present.get_mut(partition).filter(|left| **left > 0) {
            *left -= 1;
            continue;
        }
        warn_of_encoding(&mut subjects, &contents.name, RecordParts::of(record));
        if !batcher.fits(*partition, *codec, record) {
            batcher.flush().await?;
        }
        if batcher.push(*partition, *codec, record) {
            batcher.flush().await?;
        }
    }
    Ok(batcher.flush().await?)
}

fn warn_of_encoding(subjects: &mut TopicSubjects, topic: &str, record: RecordParts) {
    let advice = |_: &str| "an import copies bytes, so encode with `ottla produce`".to_owned();
    for part in Part::BOTH {
        if let Some(encoding) = record.encoding(part)
            && let Some(warning) = subjects.take_warning(part, encoding, advice)
        {
            notice!("ottla: topic {topic}: in some records, {warning}");
        }
    }
}

fn report(args: &Args, chosen: &SelectedTopics) -> Result<(), Failure> {
    let is_done = !args.check && !args.consent.dry_run;
    let written = |it: &TopicContents| {
        if is_done {
            records(&it.whole) - records(&it.present)
        } else {
            0
        }
    };
    if args.format == Format::Json {
        let topic = |it: &TopicContents| {
            json!({"topic": it.name, "partitions": it.exported.partitions, "records": records(&it.whole),
                   "written": written(it), "groups": it.groups.iter().map(|group| offsets(it, group)).collect::<Vec<_>>()})
        };
        return print_json(
            &json!({"imported": is_done, "topics": chosen.values().map(topic).collect::<Vec<_>>()}),
        );
    }
    let row = |it: &TopicContents| {
        let [partitions, records, written] = [
            it.exported.partitions.into(),
            records(&it.whole),
            written(it),
        ]
        .map(|number| number.to_string());
        [
            it.name.clone(),
            partitions,
            records,
            written,
            it.groups.len().to_string(),
        ]
    };
    print_table(
        ["TOPIC", "PARTITIONS", "RECORDS", "WRITTEN", "GROUPS"],
        &chosen.values().map(row).collect::<Vec<_>>(),
    )
}

fn offsets(contents: &TopicContents, group: &Group) -> Value {
    let offset = |it: &GroupOffset| {
        let offset = contents.translate(it.partition, it.offset);
        json!({"partition": it.partition, "exported_offset": it.offset, "offset": offset})
    };
    json!({"group": group.name, "offsets": group.offsets.iter().map(offset).collect::<Vec<_>>()})
}
