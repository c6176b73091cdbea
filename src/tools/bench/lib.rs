//! `ottla bench ...`: benchmarks any broker that speaks the Kafka protocol.
//!
//! The load generator shares the machine with the broker, so it is kept cheap: it builds records in
//! place, allocates nothing per record, and uses one task per connection. Every record is distinct
//! and incompressible. CRCs are computed for produced batches during the run, and verified for
//! fetched batches. A megabyte is 10^6 bytes of record batches, including their headers.

mod blocking;
mod consume;
mod disk;
mod echo;
mod end_to_end;
mod fetch_session;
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
use ottla_cli_common::connect;
use ottla_cli_common::exit::Exit;

/// Benchmark a broker or its disk.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Works with any Kafka broker. One MB is 10^6 bytes of record batches. CPU time \
                  is user plus system time."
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
