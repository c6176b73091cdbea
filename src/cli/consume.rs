//! `ottla consume`: fetches partitions by offset, validates the batches and prints the records.

mod args;
mod decoder;
mod member;
mod output;
mod queue;
mod reader;
mod template;

pub use args::Args;
use args::TopicSelection;
use decoder::Decoder;
use member::Member;
use ottla_command::connect;
use ottla_command::connect::Failure;
use ottla_command::exit::Exit;
use output::Output;
use reader::Reader;

use crate::stop::StopSignals;

/// Runs `ottla consume`.
pub fn run(args: &Args) -> Exit {
    connect::run(consume(args))
}

async fn consume(args: &Args) -> Result<(), Failure> {
    let TopicSelection {
        topic: name,
        partitions: chosen,
    } = &args.topic;
    if args.num == Some(0) {
        return Ok(());
    }

    let decoder = Decoder::new(args)?;
    let mut client = args.connect.client().await?;
    client.set_reads_committed(args.read_committed);
    let topic = client.topic(name, false).await?;
    let is_whole = chosen.is_empty();
    let partitions = match is_whole {
        true => topic
            .partitions
            .iter()
            .map(|partition| partition.partition_index)
            .collect(),
        false => chosen.clone(),
    };
    let out = Output::start().map_err(Failure::stdout)?;
    if let Some(group) = &args.queue {
        if !is_whole {
            let why = "partitions cannot be specified with --queue: the group assigns them";
            return Err(Failure::Usage(why.to_owned()));
        }
        return queue::run(args, client, group, decoder, out).await;
    }
    let Some(group) = &args.group else {
        let offsets = args
            .offset
            .resolve(&mut client, &topic, &partitions)
            .await?;
        return Reader::new(args, client, topic, decoder, out)
            .begin_at(offsets)
            .run()
            .await;
    };
    if !is_whole {
        return Err(Failure::Usage(
            "partitions cannot be specified with --group: the group assigns them".to_owned(),
        ));
    }

    let mut stop = StopSignals::new()?;
    let member = Member::new(group, name, partitions);
    let mut reader = Reader::new(args, client, topic, decoder, out).for_member(member);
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
    outcome.and(parted)
}
