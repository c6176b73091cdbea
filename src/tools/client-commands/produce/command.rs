//! Sets up `ottla produce` or its dry run, and reports the result.

use std::io::{self, BufWriter};

use bytes::Bytes;
use ottla_admin_client::serdes::{Encoding, Part};
use ottla_cli_common::connect::{self, Failure, Format};
use ottla_cli_common::consent::Consent;
use ottla_cli_common::exit::Exit;
use ottla_cli_common::notice;
use ottla_cli_common::output::{print_json, print_table};
use ottla_client::Client;
use ottla_client::partitioner::Partitioner;
use ottla_client::sender::Sender;
use ottla_notation::escape::unescape;
use ottla_protocol::compression::Compression;
use ottla_record_input::Converter;
use serde_json::json;

use super::args::Args;
use super::batcher::Batcher;
use super::denial::Access;
use super::files::{SizeLimit, ValueFile};
use super::input::{Input, LineFormat};
use super::loader::RecordLoader;
use super::sink::{PreviewSink, TopicSink};
use super::target::{batch_limit, check_kept_partition, find_or_create};
use super::times::TimestampWarnings;

/// Runs `ottla produce`.
pub fn run(args: &Args) -> Exit {
    connect::run(produce(args))
}

pub(super) async fn produce(args: &Args) -> Result<(), Failure> {
    let separator = args
        .key_separator
        .as_deref()
        .map(|it| separator(it, args.raw))
        .transpose()?;
    if args.transactional_id.is_some() && args.acks != -1 {
        return Err(Failure::Usage(
            "--transactional-id needs --acks all".to_owned(),
        ));
    }
    args.shape.check(args.schemas.has_schema())?;
    let files = args.file.iter().map(|path| ValueFile::new(path));
    let files = files.collect::<Result<Vec<_>, _>>()?;
    if args.shape.dry_run {
        return Box::pin(dry_run(args, separator, files)).await;
    }

    let input = Input::new()?;
    let profile = args.connect.profile()?;
    let client = args.connect.client_with_profile(&profile).await?;
    let access = Access {
        user: args.connect.login.user_name(&profile),
        topic: &args.topic,
    };
    let explain = |failure: Failure| access.explain("write to", failure);
    let (mut client, mut converter) =
        Box::pin(
            args.schemas
                .converter(client, &args.topic, &args.shape, args.connect.timeout),
        )
        .await?;
    let key = common_key(args, &mut converter)?;
    Box::pin(confirm_encoding(args, &files, &mut client, &mut converter)).await?;
    let highest = if args.shape.is_structured() {
        input.check(&args.shape, &converter)?
    } else {
        if files.is_empty() {
            input.check_lines(&LineFormat::of(args, &converter, separator.as_deref()))?;
        }
        None
    };
    let only = args.partition.as_ref().map(std::slice::from_ref);
    let topic = find_or_create(&mut client, &access, only).await?;
    let has_times = args.shape.json && !args.shape.new_timestamps;
    let times = if has_times {
        TimestampWarnings::of(&mut client, &args.topic).await
    } else {
        TimestampWarnings::default()
    };
    let partitioner = Partitioner::new(&topic, args.partition)?;
    highest.map_or(Ok(()), |partition| {
        check_kept_partition(&partitioner, &args.topic, partition)
    })?;

    let limit_bytes = batch_limit(&mut client, &args.topic).await;
    let may_shrink =
        args.compression != Compression::None || converter.encoder(Part::Value).is_some();
    let file_limit = SizeLimit::new(limit_bytes, may_shrink);
    files.iter().try_for_each(|file| file.check(file_limit))?;

    let mut sender = Sender::new(client, topic, args.acks);
    if let Some(id) = &args.transactional_id {
        sender
            .become_transactional(id, args.transaction_timeout, true)
            .await?;
    } else if args.acks == -1 && !args.no_idempotence {
        let initialized = sender.become_idempotent().await;
        initialized.map_err(|error| explain(error.into()))?;
    }

    let sink = TopicSink {
        args,
        partitioner,
        batcher: Batcher::new(sender, args.batch_bytes as usize).limited_to(limit_bytes),
    };
    let mut load = RecordLoader::new(args, separator, converter, sink);
    (load.files, load.file_limit, load.key, load.times) = (files, file_limit, key, times);
    if args.file.is_empty() {
        load.progress = input.progress("producing");
    }

    if args.transactional_id.is_some() {
        Box::pin(load.transact()).await.map_err(explain)?;
        return report(args, &load.sink.batcher.sender);
    }
    let result = Box::pin(load.read_all()).await.map_err(explain);
    load.progress.erase();
    let report = report(args, &load.sink.batcher.sender);
    result.and(report)
}

/// On a terminal, asks before writing unencoded data to a topic that has a subject. That must happen
/// before the input is read, so the arguments decide.
async fn confirm_encoding(
    args: &Args,
    files: &[ValueFile],
    client: &mut Client,
    converter: &mut Converter,
) -> Result<(), Failure> {
    let consent = Consent::unless(args.yes);
    if !consent.is_interactive() || args.shape.json {
        return Ok(());
    }
    let has_keys = args.key.is_some()
        || args.key_separator.is_some()
        || converter.options().key_field.is_some();
    let has_values = match files {
        [] => !args.tombstone,
        _ => files.iter().any(ValueFile::is_unencoded),
    };
    let mut effects = Vec::new();
    for (part, is_written) in [(Part::Key, has_keys), (Part::Value, has_values)] {
        let encoding = converter
            .encoder(part)
            .map_or(Encoding::Plain, |it| Encoding::Id(it.id));
        if is_written
            && !args.header.iter().any(|it| it.0 == part.header())
            && let Some(warning) = converter.take_schema_warning(part, encoding)
        {
            effects.push(format!("write to topic {}; {warning}", args.topic));
        }
    }
    if !effects.is_empty() {
        consent.review_effects(client, effects).await?;
    }
    Ok(())
}

/// Prints the records. It reads the schemas, but neither looks up nor creates the topic.
async fn dry_run(
    args: &Args,
    separator: Option<Vec<u8>>,
    files: Vec<ValueFile>,
) -> Result<(), Failure> {
    let mut converter = if args.schemas.has_schema() {
        let client = args.connect.client().await?;
        let fetching =
            args.schemas
                .converter(client, &args.topic, &args.shape, args.connect.timeout);
        Box::pin(fetching).await?.1
    } else {
        Converter::new(args.shape.options(), None, None)
    };
    let key = common_key(args, &mut converter)?;
    let sink = PreviewSink {
        converter: converter.clone(),
        out: BufWriter::new(io::stdout()),
    };
    let mut load = RecordLoader::new(args, separator, converter, sink);
    (load.files, load.key) = (files, key);
    let outcome = load.read_all().await;
    if outcome.as_ref().is_err_and(|it| it.exit() == Exit::Done) {
        notice!("ottla: the output was closed, so any remaining input was not checked");
    }
    outcome
}

/// Encodes the key of `--key`.
fn common_key(args: &Args, converter: &mut Converter) -> Result<Option<Bytes>, Failure> {
    let key = args.key.clone().map(|key| converter.text_key(key.into()));
    for note in converter.notes.finish() {
        notice!("ottla: --key: {note}");
    }
    key.transpose()
        .map_err(|why| Failure::Usage(format!("--key: {why}")))
}

fn report(args: &Args, sender: &Sender) -> Result<(), Failure> {
    let records = sender.records();
    let rows = sender.written().iter();
    if args.format == Format::Json {
        let partitions: Vec<_> = rows
            .map(|(partition, written)| {
                json!({"partition": partition, "records": written.records, "first_offset": written.first_offset,
                       "last_offset": written.last_offset})
            })
            .collect();
        return print_json(
            &json!({"topic": args.topic, "records": records, "partitions": partitions}),
        );
    }
    let offset = |offset: Option<i64>| offset.map_or("-".to_owned(), |offset| offset.to_string());
    let rows: Vec<_> = rows
        .map(|(partition, written)| {
            let (first, last) = (offset(written.first_offset), offset(written.last_offset));
            [
                partition.to_string(),
                written.records.to_string(),
                first,
                last,
            ]
        })
        .collect();
    print_table(
        ["PARTITION", "RECORDS", "FIRST-OFFSET", "LAST-OFFSET"],
        &rows,
    )
}

fn separator(text: &str, is_raw: bool) -> Result<Vec<u8>, Failure> {
    let separator = unescape(text);
    let problem = match &separator {
        empty if empty.is_empty() => "must not be empty",
        ended if ended.contains(&b'\n') => "must not contain a line feed: each line is a record",
        ended if !is_raw && ended.contains(&b'\r') => {
            "must not contain a CR, which ends a line: pass --raw"
        }
        // It would be matched against the decoded text, and could split a character.
        bytes if !is_raw && str::from_utf8(bytes).is_err() => {
            "must be text: type the character, or pass --raw"
        }
        _ => return Ok(separator),
    };
    Err(Failure::Usage(format!("--key-separator {problem}")))
}
