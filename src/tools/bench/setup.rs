//! Sets up a benchmark: creates the topic, assigns partitions to connections, and starts the worker
//! threads.

use std::collections::BTreeMap;
use std::future::Future;
use std::time::Duration;
use std::{io, thread};

use hdrhistogram::Histogram;
use ottla_admin_client::impact;
use ottla_admin_client::serdes::{Encoding, Part, TopicSubjects};
use ottla_admin_client::topics::delete_topics;
use ottla_cli_common::connect::{Connect, Failure, config};
use ottla_cli_common::consent::Consent;
use ottla_cli_common::notice;
use ottla_client::{Client, ClientError, Endpoint, OffsetSpec, RETRY_PAUSE, Retry};
use ottla_notation::value;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::CreateTopicsRequest;
use ottla_protocol::messages::create_topics::{CreatableTopic, CreatableTopicConfig};
use ottla_protocol::messages::metadata::MetadataResponseTopic;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::meter::{Worker, histogram};

const DEFAULT_TOPIC: &str = "ottla-bench";
/// How long to wait for the preferred replicas to become leaders.
const PREFERRED_LEADER_TIMEOUT: Duration = Duration::from_secs(20);

/// The flags for the topic that a benchmark writes to.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct TopicArgs {
    /// The topic. It is created if it does not exist.
    #[arg(long, default_value = DEFAULT_TOPIC, value_parser = value::topic)]
    pub(super) topic: String,
    /// The number of partitions to write to.
    #[arg(short, long, default_value_t = 8, value_parser = value::number(1, i32::MAX))]
    pub(super) partitions: i32,
    /// The replication factor, if the topic is created. Defaults to the broker's default.
    #[arg(short, long, default_value_t = -1, hide_default_value = true, value_parser = value::number(-1, i16::MAX))]
    pub(super) replication_factor: i16,
    /// A topic config to set if the topic is created. May be repeated.
    #[arg(short, long, value_name = "KEY=VALUE", value_parser = config)]
    pub(super) config: Vec<(String, String)>,
    /// Delete the topic first if it exists.
    #[arg(long)]
    pub(super) fresh: bool,
    #[command(flatten)]
    consent: Consent,
}

impl TopicArgs {
    /// Shows what `--fresh` deletes, and asks unless it is the benchmark's own topic. Returns
    /// whether to run the benchmark.
    pub(super) fn confirm(&self, connect: &Connect) -> Result<bool, Failure> {
        let consent = self.consent.explicit_if(self.topic == DEFAULT_TOPIC);
        if self.fresh || consent.dry_run {
            let deleted = self.fresh.then_some(self.topic.as_str());
            let assess = async |client: &mut Client| {
                impact::of_topic_deletion(client, deleted.as_slice()).await
            };
            runtime()?.block_on(async {
                let mut client = consent.connect(connect).await?;
                consent.review(&mut client, assess).await
            })?;
        }
        Ok(!consent.dry_run)
    }

    /// Creates the topic if it is missing, and waits for its leaders.
    pub(super) async fn ready(
        &self,
        client: &mut Client,
    ) -> Result<MetadataResponseTopic, Failure> {
        if self.fresh {
            for result in delete_topics(client, &[&self.topic]).await? {
                let code = result.error_code;
                if code.is_error() && code != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION {
                    return Err(refused(
                        "deleting",
                        &self.topic,
                        code,
                        result.error_message.as_deref(),
                    )
                    .into());
                }
            }
        }

        self.create(client).await?;
        let topic = client.topic(&self.topic, true).await?;
        let count = topic.partitions.len();
        if i32::try_from(count).is_ok_and(|count| count < self.partitions) {
            let (name, wanted) = (&self.topic, self.partitions);
            return Err(Failure::Usage(format!(
                "topic {name} has {count} partitions, not {wanted}: use --fresh to re-create it"
            )));
        }

        let mut subjects = TopicSubjects::find(client, &self.topic).await;
        let advice = |_: &str| "run benchmarks on a topic of their own".to_owned();
        if let Some(warning) = subjects.take_warning(Part::Value, Encoding::Plain, advice) {
            notice!("ottla: warning: in a benchmark's records, {warning}");
        }

        let topic = self.wait_for_preferred_leaders(client, topic).await?;
        wait_until_leaders_ready(client, &topic).await?;
        Ok(topic)
    }

    /// Waits until each partition is led by its preferred replica, if that replica's broker is up.
    ///
    /// Leadership moves back to the preferred replicas some time after an election, but a benchmark
    /// keeps using the leaders that it started with.
    async fn wait_for_preferred_leaders(
        &self,
        client: &mut Client,
        mut topic: MetadataResponseTopic,
    ) -> Result<MetadataResponseTopic, ClientError> {
        let until = Instant::now() + PREFERRED_LEADER_TIMEOUT;
        let settled = |client: &Client, topic: &MetadataResponseTopic| {
            topic
                .partitions
                .iter()
                .all(|partition| match partition.replica_nodes.first() {
                    Some(preferred) if client.brokers().contains_key(preferred) => {
                        partition.leader_id == *preferred
                    }
                    _ => true,
                })
        };
        while !settled(client, &topic) && Instant::now() < until {
            sleep(RETRY_PAUSE).await;
            topic = client.topic(&self.topic, false).await?;
        }
        Ok(topic)
    }

    async fn create(&self, client: &mut Client) -> Result<(), Failure> {
        let config = |(name, value): &(String, String)| CreatableTopicConfig {
            name: name.as_str().into(),
            value: Some(value.as_str().into()),
        };
        let request = CreateTopicsRequest {
            topics: vec![CreatableTopic {
                name: self.topic.as_str().into(),
                num_partitions: self.partitions,
                replication_factor: self.replication_factor,
                assignments: Vec::new(),
                configs: self.config.iter().map(config).collect(),
            }],
            timeout_ms: i32::try_from(client.timeout().as_millis()).unwrap_or(i32::MAX),
            validate_only: false,
        };

        let until = Instant::now() + client.timeout();
        loop {
            let response = client.call_within_quota(&request).await?;
            let Some(result) = response
                .topics
                .iter()
                .find(|result| result.error_code.is_error())
            else {
                return Ok(());
            };
            // A topic that is being deleted may still exist for a moment.
            let there = result.error_code == ErrorCode::TOPIC_ALREADY_EXISTS;
            if there && !self.fresh {
                return Ok(());
            }
            if !there || Instant::now() >= until {
                let message = result.error_message.as_deref();
                return Err(refused("creating", &self.topic, result.error_code, message).into());
            }
            sleep(RETRY_PAUSE).await;
        }
    }
}

/// Waits until the leaders of a new topic accept requests. Metadata may list a broker as leader
/// before that broker knows about it.
async fn wait_until_leaders_ready(
    client: &mut Client,
    topic: &MetadataResponseTopic,
) -> Result<(), ClientError> {
    let partitions: Vec<i32> = topic
        .partitions
        .iter()
        .map(|partition| partition.partition_index)
        .collect();
    Retry::new(client.timeout(), ClientError::is_retriable)
        .run(async || {
            client
                .list_offsets(topic, &partitions, OffsetSpec::End)
                .await
        })
        .await
        .map(drop)
}

fn refused(verb: &str, topic: &str, code: ErrorCode, message: Option<&str>) -> ClientError {
    ClientError::Refused {
        what: format!("{verb} topic {topic}"),
        code,
        message: message.map(ToOwned::to_owned),
    }
}

/// The partitions assigned to one connection. They all have the same leader.
#[derive(Clone, Debug)]
pub(super) struct PartitionAssignment {
    /// The leader of the partitions.
    pub(super) broker: Endpoint,
    pub(super) partitions: Vec<i32>,
}

/// Assigns partitions to connections. Each partition gets at least one connection, and each
/// connection goes to a single leader.
pub(super) fn assign_partitions(
    client: &Client,
    topic: &MetadataResponseTopic,
    partitions: i32,
    connections: usize,
) -> Result<Vec<PartitionAssignment>, Failure> {
    let mut leaders: BTreeMap<i32, Vec<i32>> = BTreeMap::new();
    for partition in topic
        .partitions
        .iter()
        .filter(|partition| partition.partition_index < partitions)
    {
        leaders
            .entry(partition.leader_id)
            .or_default()
            .push(partition.partition_index);
    }
    if connections < leaders.len() {
        let problem = format!(
            "{} brokers lead the partitions: use at least that many connections",
            leaders.len()
        );
        return Err(Failure::Usage(problem));
    }

    let dealt = distribute(leaders.values(), connections);
    let addresses: Vec<&String> = leaders
        .keys()
        .filter_map(|leader| client.brokers().get(leader))
        .collect();
    if addresses.len() < leaders.len() {
        return Err(ClientError::NoLeader {
            topic: topic.name.as_deref().unwrap_or_default().to_owned(),
            partition: 0,
        }
        .into());
    }
    let share = |(leader, partitions): (usize, _)| PartitionAssignment {
        broker: client.endpoint(addresses[leader]),
        partitions,
    };
    Ok(dealt.into_iter().map(share).collect())
}

/// Returns, for each connection, the index of its leader and its partitions.
pub(super) fn distribute<'a>(
    leaders: impl ExactSizeIterator<Item = &'a Vec<i32>>,
    connections: usize,
) -> Vec<(usize, Vec<i32>)> {
    let count = leaders.len();
    let mut dealt = Vec::new();
    for (leader, partitions) in leaders.enumerate() {
        let own = (connections - leader).div_ceil(count);
        for connection in 0..own {
            let turn = partitions
                .iter()
                .skip(connection % partitions.len())
                .step_by(own.min(partitions.len()));
            dealt.push((leader, turn.copied().collect()));
        }
    }
    dealt
}

pub(super) fn runtime() -> Result<Runtime, Failure> {
    Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|source| Failure::Io {
            what: "starting",
            source,
        })
}

/// Returns the number of load generator threads. Two threads are enough to keep up with a broker
/// that shares two cores with them.
pub(super) fn threads(asked: Option<usize>, connections: usize) -> usize {
    let cores = thread::available_parallelism().map_or(1, usize::from);
    asked
        .unwrap_or(cores.div_ceil(2).max(2))
        .clamp(1, connections.max(1))
}

/// Starts the worker threads and distributes the jobs among them. Each job runs as a task on its
/// thread.
pub(super) fn start<J, F, R>(threads: usize, jobs: Vec<J>, drive: F) -> Result<Vec<Worker>, Failure>
where
    J: Send + 'static,
    F: Fn(J) -> R + Clone + Send + 'static,
    R: Future<Output = Result<Histogram<u64>, Failure>> + Send + 'static,
{
    let mut dealt: Vec<Vec<J>> = (0..threads).map(|_| Vec::new()).collect();
    for (at, job) in jobs.into_iter().enumerate() {
        dealt[at % threads].push(job);
    }

    let spawn = |jobs: Vec<J>| {
        let drive = drive.clone();
        let builder = thread::Builder::new().name("bench".to_owned());
        builder.spawn(move || runtime()?.block_on(run_all(jobs, drive)))
    };
    let workers = dealt.into_iter().map(spawn).collect::<io::Result<_>>();
    workers.map_err(|source| Failure::Io {
        what: "starting a thread",
        source,
    })
}

async fn run_all<J, F, R>(jobs: Vec<J>, drive: F) -> Result<Histogram<u64>, Failure>
where
    F: Fn(J) -> R,
    R: Future<Output = Result<Histogram<u64>, Failure>> + Send + 'static,
{
    let mut tasks = JoinSet::new();
    for job in jobs {
        tasks.spawn(drive(job));
    }
    let mut times = histogram();
    while let Some(ended) = tasks.join_next().await {
        let own = ended
            .map_err(|error| Failure::Usage(format!("a connection's task ended: {error}")))??;
        times.add(own).expect("all histograms have the same bounds");
    }
    Ok(times)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_partition_has_a_connection_and_every_connection_a_partition() {
        let one = [vec![0, 1, 2, 3, 4]];
        assert_eq!(
            distribute(one.iter(), 2),
            [(0, vec![0, 2, 4]), (0, vec![1, 3])]
        );
        let few = [vec![0, 1]];
        assert_eq!(
            distribute(few.iter(), 3),
            [(0, vec![0]), (0, vec![1]), (0, vec![0])]
        );
        let three = [vec![0, 3], vec![1, 4], vec![2]];
        let dealt = distribute(three.iter(), 4);
        assert_eq!(
            dealt,
            [(0, vec![0]), (0, vec![3]), (1, vec![1, 4]), (2, vec![2])]
        );
    }
}
