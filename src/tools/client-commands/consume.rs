//! `ottla consume`: fetches partitions by offset, validates the batches and prints the records.

mod args;
mod assignor;
mod decoder;
mod member;
mod output;
mod queue;
mod queue_end;
mod reader;
mod selection;
mod template;
mod topics;

pub use args::Args;
use decoder::Decoder;
use member::Member;
use ottla_cli_common::connect::Failure;
use ottla_cli_common::exit::Exit;
use ottla_cli_common::output::check_stdout_is_open;
use ottla_cli_common::output::stream::ignore_closed;
use ottla_cli_common::{connect, notice};
use ottla_client::Client;
use output::Output;
use reader::Reader;
use topics::Topics;

use crate::stop::StopSignals;

/// Runs `ottla consume`.
pub fn run(args: &Args) -> Exit {
    connect::run(consume(args))
}

/// Connects to the cluster. `--key` is easily mistaken for the key of a record, as in `produce`.
async fn connect_client(args: &Args) -> Result<Client, Failure> {
    match args.connect.client().await {
        Err(Failure::Usage(why)) if args.connect.login.has_key_without_cert() => {
            Err(Failure::Usage(format!(
                "--key is the TLS private key; to find records by their key, use --match-key KEY \
                 ({why})"
            )))
        }
        connected => connected,
    }
}

async fn consume(args: &Args) -> Result<(), Failure> {
    let selection = args.selection().map_err(Failure::Usage)?;
    let filter = args.record_filter()?;
    let usage = |why: &str| Err(Failure::Usage(why.to_owned()));
    let only_topic = selection.only_topic().map(str::to_owned);
    if args.queue.is_some() && only_topic.is_none() {
        return usage("--queue takes one topic");
    } else if args.queue.is_some() && selection.lists_partitions() {
        return usage("partitions cannot be specified with --queue: the group assigns them");
    } else if args.group.is_some() && selection.lists_partitions() {
        return usage("partitions cannot be specified with --group: the group assigns them");
    } else if filter.is_set() && (args.group.is_some() || args.queue.is_some()) {
        return usage(
            "--filter, --grep and --match-key cannot be used with --group or --queue: the group \
             would lose the records that are skipped. Search the topic without a group",
        );
    } else if args.num == Some(0) {
        return Ok(());
    }
    args.check_format()?;
    if args.group.is_some() || args.queue.is_some() {
        check_stdout_is_open().map_err(Failure::stdout)?;
    }

    let decoder = Decoder::new(args, filter.is_set())?;
    let mut client = connect_client(args).await?;
    client.set_reads_committed(args.read_committed);
    let out = Output::start().map_err(Failure::stdout)?;
    if let (Some(group), Some(topic)) = (&args.queue, &only_topic) {
        return queue::run(args, client, (group, topic), decoder, out).await;
    }

    let mut topics = Topics::new(selection);
    topics.refresh(&mut client, args.start()).await?;
    if topics.names().is_empty() {
        let why = "no topic matches the pattern, which must match the whole name";
        if args.exit_at_end {
            return Err(Failure::NotFound(why.to_owned()));
        }
        notice!("ottla: {why}; waiting for one to be created");
    }

    let mut reader = Reader::new(args, client, topics, decoder, filter, out);
    let Some(group) = &args.group else {
        return reader.run().await;
    };

    let mut stop = StopSignals::new()?;
    let mut reader = reader.for_member(Member::new(group));
    let outcome = tokio::select! {
        biased;
        () = stop.requested() => Ok(()),
        outcome = reader.run() => outcome,
    };
    let parted = tokio::select! {
        biased;
        () = stop.requested() => Err(Failure::Interrupted),
        parted = reader.leave_group() => parted,
    };
    ignore_closed(outcome).and(parted)
}
