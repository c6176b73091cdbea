//! `ottla bench ...`: measures any broker that speaks the Kafka protocol.
//!
//! The load generator shares the machine with the broker, so it does little itself: it builds records in place,
//! allocates nothing for a record, and has one task per connection. Each record is distinct and does not compress.
//! Batches get their CRC during the run, and those read are checked. Megabytes are 10^6 bytes of batches with headers.

mod blocking;
mod consume;
mod disk;
mod echo;
mod end_to_end;
mod frame;
mod groups;
mod latency;
mod meter;
mod noise;
mod process;
mod produce;
mod schedule;
mod setup;
mod transactions;

use clap::Subcommand;

use super::connect;
use super::exit::Exit;

/// Measure a broker, or its disk.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Any Kafka broker can be measured. MB are 10^6 bytes of record batches; CPU time is user and system."
)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Produce(produce::Args),
    Consume(consume::Args),
    Latency(latency::Args),
    Echo(echo::Args),
    Disk(disk::Args),
    Groups(groups::Args),
    Transactions(transactions::Args),
}

/// Runs `ottla bench ...`.
pub fn run(args: &Args) -> Exit {
    connect::finish(match &args.command {
        Command::Produce(args) => produce::run(args),
        Command::Consume(args) => consume::run(args),
        Command::Latency(args) => latency::run(args),
        Command::Echo(args) => echo::run(args),
        Command::Disk(args) => disk::run(args),
        Command::Groups(args) => groups::run(args),
        Command::Transactions(args) => transactions::run(args),
    })
}
