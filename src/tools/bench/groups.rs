//! `ottla bench groups ...`: measures the performance of group coordinators and the cost of large
//! groups.
//!
//! The members use the classic group protocol and read no records. Kafka handles one request per
//! connection at a time, however many are in flight, so each result reports the number of in-flight
//! requests.

mod assignment;
mod fill;
mod large_group;
mod member;
mod rate;

use clap::Subcommand;
use ottla_cli_common::connect::Failure;

/// Benchmark consumer group coordinators.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla bench groups commit --connections 16 --in-flight 4 \
                  --broker-pid $(pidof ottla)\n  ottla bench groups fill --groups 10000 --offsets \
                  100 && ottla bench groups fill --groups 10000 --offsets 100 --check\n  ottla \
                  bench groups crowd --members 5000 --broker-pid $(pidof ottla)"
)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Measure the throughput of offset commits from group members.
    Commit(rate::Args),
    /// Measure the throughput of heartbeats from group members.
    Heartbeat(rate::Args),
    /// Measure how fast members join groups.
    ///
    /// On each connection, one member at a time joins a group, receives its assignment and leaves.
    /// Latency is measured from the join to the assignment. A broker delays the first rebalance of
    /// a group (`groups.initial_rebalance_delay_ms`), so set that to 0 to measure the broker's
    /// capacity.
    Join(rate::Args),
    Fill(fill::Args),
    Crowd(large_group::Args),
}

pub(super) fn run(args: &Args) -> Result<(), Failure> {
    match &args.command {
        Command::Commit(args) => rate::run(rate::Workload::Commit, args),
        Command::Heartbeat(args) => rate::run(rate::Workload::Heartbeat, args),
        Command::Join(args) => rate::run(rate::Workload::Join, args),
        Command::Fill(args) => fill::run(args),
        Command::Crowd(args) => large_group::run(args),
    }
}
