//! `ottla bench groups crowd`: many members join one group, stay for a while, and disconnect
//! without leaving. Meanwhile, the benchmark measures the heartbeat latency of other groups.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use hdrhistogram::Histogram;
use ottla_base::sync::Mutex;
use ottla_cli_common::connect::{Connect, Failure, Format, seconds};
use ottla_cli_common::output::{print_json, print_text};
use ottla_client::{Client, Connection, Endpoint};
use ottla_notation::value;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::DescribeGroupsRequest;
use ottla_protocol::value::Text;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use super::member::{self, Member, is_retriable};
use crate::meter::{histogram, record};
use crate::process as proc;
use crate::setup::{TopicArgs, runtime};

/// The number of connections opened concurrently.
const CONCURRENT_CONNECTS: usize = 128;
/// The heartbeat interval of the large group's members, which is the default of Kafka clients.
const HEARTBEAT: Duration = Duration::from_secs(3);
/// The heartbeat interval of the members whose latency is measured.
const WATCHED_HEARTBEAT: Duration = Duration::from_millis(5);
/// The interval for polling the group's state.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The state of a group without members.
const EMPTY: &str = "Empty";

/// Measure how a very large group affects other groups.
///
/// Many members join one group and then disconnect without leaving. Meanwhile, the heartbeat
/// latency of other groups is measured.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    topic: TopicArgs,
    /// The number of members, each with its own connection.
    #[arg(long, default_value_t = 1000, value_parser = value::number(1, 100_000_u32))]
    members: u32,
    /// How long the members stay after all of them have an assignment.
    #[arg(long, value_name = "SECONDS", default_value = "10", value_parser = seconds)]
    stay: Duration,
    /// The session timeout of the members.
    #[arg(long, value_name = "SECONDS", default_value = "30", value_parser = seconds)]
    session: Duration,
    /// Fail if not all members have an assignment after this time.
    #[arg(long, value_name = "SECONDS", default_value = "300", value_parser = seconds)]
    patience: Duration,
    /// Report the memory of this broker process.
    #[arg(long, value_name = "PID", value_parser = value::number(1, u32::MAX))]
    broker_pid: Option<u32>,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    connect: Connect,
}

pub(super) fn run(args: &Args) -> Result<(), Failure> {
    if !args.topic.confirm(&args.connect)? {
        return Ok(());
    }
    // "Aa" and "BB" have the same Java hash code, so those two groups share a coordinator for any
    // number of coordinators. "Ab" maps to a different coordinator.
    let name = |tail: &str| format!("bench-{:x}-{tail}", crate::produce::seed());
    let base = name("");
    let group = |tail: &str| format!("{base}{tail}");
    let (topic, broker) = runtime()?.block_on(async {
        let mut client = args.connect.client().await?;
        let topic = member::Topic::of(&args.topic.ready(&mut client).await?);
        let broker = coordinator(&mut client, &group("Aa")).await?;
        Ok::<_, Failure>((topic, broker))
    })?;

    let watched = [
        ("same_coordinator", group("BB")),
        ("other_coordinator", group("Ab")),
    ];
    let member = |group: &str| Member::new(group, &topic, args.session);
    let watchers =
        watched.map(|(what, group)| (what, Watcher::start(&broker, member(&group), args.patience)));
    let told = runtime()?.block_on(run_large_group(
        args,
        &broker,
        &member(&group("Aa")),
        &watchers,
    ));

    let mut times = serde_json::Map::new();
    for (what, watcher) in watchers {
        times.insert(what.to_owned(), watcher.finish()?);
    }
    let mut told = told?;
    told["heartbeat_ms"] = Value::Object(times);
    match args.format {
        Format::Json => print_json(&told),
        Format::Table => print_text(&format!("{told:#}\n")),
    }
}

async fn coordinator(client: &mut Client, group: &str) -> Result<Endpoint, Failure> {
    let id = client.coordinator(group).await?;
    Ok(client.endpoint(client.brokers().get(&id).map_or("", String::as_str)))
}

/// The state shared by all members of the large group.
#[derive(Debug, Default)]
struct LargeGroup {
    /// The number of members that have an assignment, by generation.
    settled: Mutex<BTreeMap<i32, u32>>,
    joins: std::sync::atomic::AtomicU64,
    stop: AtomicBool,
}

impl LargeGroup {
    /// Returns the number of members that have an assignment in the latest generation.
    fn settled(&self) -> u32 {
        self.settled
            .lock()
            .last_key_value()
            .map_or(0, |(_, count)| *count)
    }

    fn generations(&self) -> usize {
        self.settled.lock().len()
    }
}

type Watchers = [(&'static str, Watcher); 2];

async fn run_large_group(
    args: &Args,
    broker: &Endpoint,
    member: &Member,
    watchers: &Watchers,
) -> Result<Value, Failure> {
    let memory = || {
        args.broker_pid
            .map(|pid| proc::rss_anon(pid).map(|bytes| bytes / 1_000_000))
    };
    let memory = || {
        memory().transpose().map_err(|source| Failure::Io {
            what: "reading process statistics from /proc",
            source,
        })
    };
    let cpu = || {
        args.broker_pid
            .map(|pid| proc::cpu(pid).map(|cpu| cpu.as_secs_f64()))
    };
    let cpu = || {
        cpu().transpose().map_err(|source| Failure::Io {
            what: "reading process statistics from /proc",
            source,
        })
    };
    let phase = |name: &'static str| watchers.iter().for_each(|(_, watcher)| watcher.phase(name));

    phase("before");
    sleep(Duration::from_secs(5)).await;
    let before = memory()?;
    phase("connecting");
    let connections = connect(args, broker).await?;
    let connected = memory()?;

    phase("joining");
    let (began, cpu_before) = (Instant::now(), cpu()?);
    let crowd = Arc::new(LargeGroup::default());
    let mut tasks = JoinSet::new();
    for connection in connections {
        tasks.spawn(run_member(
            connection,
            member.clone(),
            Arc::clone(&crowd),
            args.patience,
        ));
    }
    while crowd.settled() < args.members {
        if began.elapsed() > args.patience {
            let problem = format!(
                "{} of {} members have an assignment",
                crowd.settled(),
                args.members
            );
            return Err(Failure::Data {
                what: format!("group {}", member.group),
                problem,
            });
        }
        if let Some(ended) = tasks.try_join_next() {
            ended.map_err(|error| Failure::Usage(format!("a member's task ended: {error}")))??;
        }
        sleep(POLL_INTERVAL).await;
    }
    let join_seconds = began.elapsed().as_secs_f64();
    let (joined, cpu_joined) = (memory()?, cpu()?);

    phase("staying");
    sleep(args.stay).await;
    let (stayed, cpu_stayed) = (memory()?, cpu()?);

    phase("vanishing");
    crowd.stop.store(true, Ordering::Relaxed);
    // The members are dropped without a LeaveGroup.
    tasks.shutdown().await;
    let began = Instant::now();
    until_empty(args, broker, &member.group).await?;
    let vanish_seconds = began.elapsed().as_secs_f64();
    let cpu_vanished = cpu()?;

    phase("after");
    sleep(Duration::from_secs(5)).await;
    let between = |from: Option<f64>, to: Option<f64>| from.zip(to).map(|(from, to)| to - from);
    Ok(json!({
        "members": args.members, "join_seconds": join_seconds, "joins": crowd.joins.load(Ordering::Relaxed),
        "generations": crowd.generations(), "empty_after_seconds": vanish_seconds,
        "broker_rss_anon_mb": {
            "before": before, "connected": connected, "joined": joined, "stayed": stayed, "after": memory()?,
        },
        "broker_cpu_s": {
            "joining": between(cpu_before, cpu_joined), "staying": between(cpu_joined, cpu_stayed),
            "vanishing": between(cpu_stayed, cpu_vanished),
        },
    }))
}

async fn connect(args: &Args, broker: &Endpoint) -> Result<Vec<Connection>, Failure> {
    let mut connections = Vec::with_capacity(args.members as usize);
    while connections.len() < args.members as usize {
        let count = CONCURRENT_CONNECTS.min(args.members as usize - connections.len());
        let opened = futures::future::join_all(
            (0..count).map(|_| Connection::open(broker, args.connect.timeout)),
        );
        for connection in opened.await {
            connections.push(connection?);
        }
    }
    Ok(connections)
}

async fn run_member(
    mut connection: Connection,
    mut member: Member,
    crowd: Arc<LargeGroup>,
    patience: Duration,
) -> Result<(), Failure> {
    while !crowd.stop.load(Ordering::Relaxed) {
        let joined = member.join(&mut connection, patience).await?;
        crowd.joins.fetch_add(1, Ordering::Relaxed);
        let mut code = joined.error_code;
        if !code.is_error() {
            code = member.sync(&mut connection, &joined, patience).await?;
        }
        if !code.is_error() {
            *crowd.settled.lock().entry(member.generation).or_default() += 1;
            code = send_heartbeats(&mut connection, &member, &crowd, patience).await?;
        }
        if code.is_error() && !is_retriable(code) {
            return Err(member.refused("a request", code).into());
        }
    }
    Ok(())
}

/// Sends heartbeats until the coordinator returns an error or the benchmark stops.
async fn send_heartbeats(
    connection: &mut Connection,
    member: &Member,
    crowd: &LargeGroup,
    patience: Duration,
) -> Result<ErrorCode, Failure> {
    while !crowd.stop.load(Ordering::Relaxed) {
        sleep(HEARTBEAT).await;
        let code = connection
            .call(&member.heartbeat(), patience)
            .await?
            .error_code;
        if code.is_error() {
            return Ok(code);
        }
    }
    Ok(ErrorCode::NONE)
}

async fn until_empty(args: &Args, broker: &Endpoint, group: &str) -> Result<(), Failure> {
    let mut connection = Connection::open(broker, args.connect.timeout).await?;
    let until = Instant::now() + args.session + args.patience;
    loop {
        let request = DescribeGroupsRequest {
            groups: vec![Text::from(group)],
            ..DescribeGroupsRequest::default()
        };
        let response = connection.call(&request, args.connect.timeout).await?;
        let state = response
            .groups
            .first()
            .map(|group| group.group_state.to_string())
            .unwrap_or_default();
        if state == EMPTY {
            return Ok(());
        }
        if Instant::now() > until {
            return Err(Failure::Data {
                what: format!("group {group}"),
                problem: format!("the state is still {state}"),
            });
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Heartbeat latencies by phase name.
type Times = BTreeMap<&'static str, Histogram<u64>>;

/// A member of another group, whose heartbeat latency is measured from each heartbeat's scheduled
/// time.
struct Watcher {
    phase: Arc<Mutex<&'static str>>,
    stop: Arc<AtomicBool>,
    thread: JoinHandle<Result<Times, Failure>>,
}

impl Watcher {
    fn start(broker: &Endpoint, member: Member, patience: Duration) -> Self {
        let (phase, stop) = (
            Arc::new(Mutex::new("before")),
            Arc::new(AtomicBool::new(false)),
        );
        let (now, ends) = (Arc::clone(&phase), Arc::clone(&stop));
        let broker = broker.clone();
        let thread = thread::spawn(move || {
            runtime()?.block_on(watch(&broker, member, patience, &now, &ends))
        });
        Self {
            phase,
            stop,
            thread,
        }
    }

    fn phase(&self, name: &'static str) {
        *self.phase.lock() = name;
    }

    fn finish(self) -> Result<Value, Failure> {
        self.stop.store(true, Ordering::Relaxed);
        let times = self
            .thread
            .join()
            .map_err(|_| Failure::Usage("a watcher panicked".to_owned()))??;
        let ms = |nanos: u64| (Duration::from_nanos(nanos).as_secs_f64() * 1e6).round() / 1e3;
        let shown = |(phase, times): (_, Histogram<u64>)| {
            let of = |quantile| ms(times.value_at_quantile(quantile));
            (
                phase,
                json!({"p50": of(0.5), "p99": of(0.99), "max": ms(times.max())}),
            )
        };
        Ok(times
            .into_iter()
            .map(shown)
            .collect::<BTreeMap<_, _>>()
            .into_iter()
            .map(|(a, b)| (a.to_owned(), b))
            .collect())
    }
}

async fn watch(
    broker: &Endpoint,
    mut member: Member,
    patience: Duration,
    phase: &Mutex<&'static str>,
    stop: &AtomicBool,
) -> Result<Times, Failure> {
    let mut connection = Connection::open(broker, patience).await?;
    member.join_and_sync(&mut connection, patience).await?;
    let (mut times, mut due) = (Times::new(), Instant::now());
    while !stop.load(Ordering::Relaxed) {
        sleep_until(due).await;
        let code = connection
            .call(&member.heartbeat(), patience)
            .await?
            .error_code;
        if code.is_error() {
            return Err(member.refused("Heartbeat", code).into());
        }
        let phase = *phase.lock();
        record(times.entry(phase).or_insert_with(histogram), due.elapsed());
        due += WATCHED_HEARTBEAT;
    }
    member.leave(&mut connection, patience).await?;
    Ok(times)
}
