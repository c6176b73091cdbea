//! `ottla bench groups commit|heartbeat|join`: sends requests as fast as the coordinators respond.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use ottla_cli_common::connect::{Connect, Failure};
use ottla_client::{Connection, Endpoint};
use ottla_notation::value;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::wire::Request;
use serde_json::json;

use super::assignment::{GroupAssignment, assign_groups, check_offsets};
use super::member::{self, Member, commit_error};
use crate::meter::{Meter, TimingArgs, histogram, record, watch};
use crate::produce::seed;
use crate::setup::{TopicArgs, runtime, start, threads};

/// The session timeout. It is long because a member sends only one request per pass over all
/// groups.
const SESSION: Duration = Duration::from_secs(300);

/// The number of members that join concurrently.
const CONCURRENT_JOINS: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Workload {
    Commit,
    Heartbeat,
    Join,
}

impl Workload {
    fn name(self) -> &'static str {
        match self {
            Self::Commit => "commit",
            Self::Heartbeat => "heartbeat",
            Self::Join => "join",
        }
    }
}

/// The flags of the commit, heartbeat and join benchmarks.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    topic: TopicArgs,
    /// The number of groups, each with one member.
    #[arg(long, default_value_t = 256, value_parser = value::number(1, 1_000_000_u32))]
    groups: u32,
    /// The number of connections. Each serves its assigned groups round-robin.
    #[arg(long, default_value_t = 16, value_parser = value::number(1, 10_000_u32))]
    connections: u32,
    /// The number of in-flight requests per connection, each for a different group. Ignored for
    /// joins.
    #[arg(long, default_value_t = 1, value_parser = value::number(1, 10_000_u32))]
    in_flight: u32,
    /// The number of offsets per commit.
    #[arg(long, default_value_t = 1, value_parser = value::number(1, 10_000_u32))]
    offsets: u32,
    /// The number of load generator threads.
    #[arg(long, value_parser = value::number(1, usize::MAX))]
    threads: Option<usize>,
    #[command(flatten)]
    timing: TimingArgs,
    #[command(flatten)]
    connect: Connect,
}

struct Job {
    share: GroupAssignment,
    members: Vec<Member>,
    load: Workload,
    in_flight: usize,
    offsets: i64,
    patience: Duration,
    meter: Arc<Meter>,
}

pub(super) fn run(load: Workload, args: &Args) -> Result<(), Failure> {
    check_offsets(args.offsets, &args.topic)?;
    if !args.topic.confirm(&args.connect)? {
        return Ok(());
    }

    // Use new groups for each run, so that state left by earlier runs does not affect the result.
    let prefix = format!("bench-{:x}", seed());
    let shares = runtime()?.block_on(async {
        let mut client = args.connect.client().await?;
        let topic = member::Topic::of(&args.topic.ready(&mut client).await?);
        let mut entered = Vec::new();
        for share in assign_groups(&mut client, &prefix, args.groups, args.connections).await? {
            let members: Vec<Member> = share
                .groups
                .iter()
                .map(|(_, group)| Member::new(group, &topic, SESSION))
                .collect();
            entered.push((share, members));
        }
        // Join before the measurement starts, because a broker delays the first rebalance of a
        // group.
        if load != Workload::Join {
            join_members(&mut entered, args.connect.timeout).await?;
        }
        Ok::<_, Failure>(entered)
    })?;

    let meter = Arc::new(Meter::default());
    let job = |(share, members)| Job {
        share,
        members,
        load,
        in_flight: args.in_flight as usize,
        offsets: args.offsets.into(),
        patience: args.connect.timeout,
        meter: Arc::clone(&meter),
    };
    let jobs: Vec<Job> = shares.into_iter().map(job).collect();
    let (connections, threads) = (jobs.len(), threads(args.threads, jobs.len()));
    let workers = start(threads, jobs, drive)?;

    let measured = watch(&meter, workers, &args.timing, &args.connect)?;
    let settings = json!({
        "groups": args.groups, "connections": connections, "in_flight": args.in_flight, "offsets": args.offsets,
        "threads": threads,
    });
    measured.print(load.name(), &settings, args.timing.format)
}

/// Joins all members to their groups concurrently, each over a temporary connection. The benchmark
/// itself can use other connections.
async fn join_members(
    shares: &mut [(GroupAssignment, Vec<Member>)],
    patience: Duration,
) -> Result<(), Failure> {
    let mut all: Vec<(Endpoint, &mut Member)> = Vec::new();
    for (share, members) in shares {
        all.extend(
            members
                .iter_mut()
                .map(|member| (share.broker.clone(), member)),
        );
    }
    for some in all.chunks_mut(CONCURRENT_JOINS) {
        let entering = some.iter_mut().map(|(broker, member)| async move {
            let mut connection = Connection::open(broker, patience).await?;
            member.join_and_sync(&mut connection, patience).await
        });
        futures::future::try_join_all(entering).await?;
    }
    Ok(())
}

async fn drive(mut job: Job) -> Result<Histogram<u64>, Failure> {
    let mut connection = Connection::open(&job.share.broker, job.patience).await?;
    let mut members = std::mem::take(&mut job.members);
    if job.load == Workload::Join {
        return joins(&job, &mut connection, members).await;
    }

    let mut at = 0;
    let mut next = || {
        at += 1;
        (
            &members[(at - 1) % members.len()],
            i64::try_from(at).unwrap_or(0),
        )
    };
    let times = if job.load == Workload::Commit {
        let request = || {
            let (member, turn) = next();
            member.commit((0..job.offsets).map(|partition| turn + partition))
        };
        pipelined(&job, &mut connection, request, commit_error).await?
    } else {
        pipelined(
            &job,
            &mut connection,
            || next().0.heartbeat(),
            |response| response.error_code,
        )
        .await?
    };

    for member in &mut members {
        member.leave(&mut connection, job.patience).await?;
    }
    Ok(times)
}

/// Keeps `in_flight` requests in flight until the meter stops.
async fn pipelined<R: Request>(
    job: &Job,
    connection: &mut Connection,
    mut request: impl FnMut() -> R,
    code: impl Fn(&R::Response) -> ErrorCode,
) -> Result<Histogram<u64>, Failure> {
    let (mut times, mut sent) = (histogram(), VecDeque::with_capacity(job.in_flight));
    loop {
        let goes_on = job.meter.is_running();
        if goes_on {
            sent.push_back(Instant::now());
            connection.send(&request()).await?;
        }
        if goes_on && sent.len() < job.in_flight {
            continue;
        }

        // After the meter stops, drain all pending responses, so that the next benchmark starts on
        // an idle broker.
        let Some(began) = sent.pop_front() else {
            return Ok(times);
        };
        let response = connection.receive::<R>(job.patience).await?;
        let code = code(&response);
        if code.is_error() {
            return Err(connection
                .refused(&format!("{:?}", R::API), code, None)
                .into());
        }
        if job.meter.is_measuring() {
            record(&mut times, began.elapsed());
        }
        job.meter.count(0, 0);
    }
}

async fn joins(
    job: &Job,
    connection: &mut Connection,
    mut members: Vec<Member>,
) -> Result<Histogram<u64>, Failure> {
    let mut times = histogram();
    for at in (0..members.len()).cycle() {
        if !job.meter.is_running() {
            break;
        }
        let member = &mut members[at];
        let began = Instant::now();
        member.join_and_sync(connection, job.patience).await?;
        if job.meter.is_measuring() {
            record(&mut times, began.elapsed());
        }
        member.leave(connection, job.patience).await?;
        job.meter.count(0, 0);
    }
    Ok(times)
}
