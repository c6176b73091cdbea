//! A cluster's topics as several of its brokers see them.
//!
//! A broker that has lost its controller still answers, and still accepts its own leader epoch. So the
//! leader is the broker with the highest epoch that any broker reports.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_client::{Client, ClientError, Pipelining};
use ottla_protocol::messages::metadata::{
    MetadataRequestTopic, MetadataResponsePartition, MetadataResponseTopic,
};
use ottla_protocol::messages::{MetadataRequest, MetadataResponse};

const TOPICS_PER_REQUEST: usize = 1_000;
/// How long a second opinion may take. Its broker may have just died.
const OPINION_TIMEOUT: Duration = Duration::from_secs(2);
/// Stands for the broker of the client's own connection, whose id is unknown.
const ANY_BROKER: i32 = -1;

/// The brokers to ask.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Whom {
    /// Every broker. Only this finds disputes.
    All,
    /// Any broker.
    Any,
    /// Any broker, and the replicas that it names.
    Replicas,
    /// Any broker, and the one whose turn it is in this round.
    InTurn(usize),
}

/// The newest metadata of some topics.
#[derive(Debug, Default)]
pub struct View {
    /// The topics by name, each with its partitions in order.
    pub topics: BTreeMap<String, MetadataResponseTopic>,
    /// By topic and partition, why an in-sync replica does not confirm the leader.
    disputes: BTreeMap<String, BTreeMap<i32, String>>,
}

/// Each broker's topics, by name.
type Opinions = BTreeMap<i32, BTreeMap<String, MetadataResponseTopic>>;

impl View {
    /// Reads the named topics, or all. Fails only if no broker responds. Afterward, the client no longer asks
    /// a broker that the others have dropped, whose configs and ACLs are as old as its metadata.
    pub async fn read(
        client: &mut Client,
        names: Option<&[&str]>,
        whom: Whom,
    ) -> Result<Self, ClientError> {
        let answers = match whom {
            Whom::All => ask_all(client, names).await?,
            _ => ask_some(client, names, whom).await?,
        };
        if most_listed(&answers).is_some() {
            let all = ask_all(client, Some(&[])).await?;
            most_listed(&all)
                .into_iter()
                .for_each(|it| client.prefer_broker(it));
        }
        let by_name = |mut topic: MetadataResponseTopic| {
            topic.partitions.sort_by_key(|it| it.partition_index);
            (topic.name.as_deref().unwrap_or_default().to_owned(), topic)
        };
        let opinions = Opinions::from_iter(answers.into_iter().map(|(broker, responses)| {
            let topics = responses.into_iter().flat_map(|it| it.topics);
            (broker, topics.map(by_name).collect())
        }));
        Ok(Self::merge(&opinions, whom == Whom::All))
    }

    /// Returns why a partition's leader is in doubt.
    #[must_use]
    pub fn dispute(&self, topic: &str, partition: i32) -> Option<&str> {
        Some(self.disputes.get(topic)?.get(&partition)?)
    }

    /// Returns a partition of the topic whose leader is in doubt, and why.
    #[must_use]
    pub fn first_dispute(&self, topic: &str) -> Option<(i32, &str)> {
        let (partition, why) = self.disputes.get(topic)?.first_key_value()?;
        Some((*partition, why))
    }

    /// Returns whether a topic still has the partitions and leader epochs of an `earlier` view.
    #[must_use]
    pub fn has_same_leaders(&self, topic: &str, earlier: Option<&MetadataResponseTopic>) -> bool {
        let leaders = |it: &MetadataResponseTopic| {
            let epochs = it
                .partitions
                .iter()
                .map(|it| (it.leader_id, it.leader_epoch));
            (it.topic_id, Vec::from_iter(epochs))
        };
        earlier.is_none_or(|it| self.topics.get(topic).map(leaders) == Some(leaders(it)))
    }

    fn merge(opinions: &Opinions, finds_disputes: bool) -> Self {
        let mut view = Self::default();
        for name in BTreeSet::from_iter(opinions.values().flat_map(BTreeMap::keys)) {
            let topic = newest(&Vec::from_iter(
                opinions.values().filter_map(|it| it.get(name)),
            ));
            for partition in topic.partitions.iter().filter(|_| finds_disputes) {
                if let Some(why) = find_dispute(opinions, name, &topic, partition) {
                    let disputes = view.disputes.entry(name.clone()).or_default();
                    disputes.insert(partition.partition_index, why);
                }
            }
            view.topics.insert(name.clone(), topic);
        }
        view
    }
}

/// Nothing orders topic ids, so most brokers decide between those. An error says less than a topic.
fn newest(opinions: &[&MetadataResponseTopic]) -> MetadataResponseTopic {
    let listed = || opinions.iter().filter(|it| !it.error_code.is_error());
    let votes = |id| listed().filter(|it| it.topic_id == id).count();
    let Some(chosen) = listed().max_by_key(|it| votes(it.topic_id)) else {
        return opinions[0].clone();
    };
    let rank = |it: &MetadataResponsePartition| (it.leader_epoch, it.leader_id >= 0);
    let mut partitions = BTreeMap::new();
    let same = listed().filter(|it| it.topic_id == chosen.topic_id);
    for partition in same.flat_map(|it| &it.partitions) {
        let best = (partitions.entry(partition.partition_index)).or_insert(partition);
        if rank(partition) > rank(best) {
            *best = partition;
        }
    }
    MetadataResponseTopic {
        partitions: partitions.into_values().cloned().collect(),
        ..(*chosen).clone()
    }
}

fn find_dispute(
    opinions: &Opinions,
    name: &str,
    topic: &MetadataResponseTopic,
    best: &MetadataResponsePartition,
) -> Option<String> {
    best.isr_nodes.iter().find_map(|replica| {
        let Some(topics) = opinions.get(replica) else {
            return Some(format!(
                "its in-sync replica {replica} at the source does not respond, and may be a newer leader"
            ));
        };
        let agrees = topics.get(name).is_some_and(|theirs| {
            let found = (theirs.partitions)
                .binary_search_by_key(&best.partition_index, |it| it.partition_index)
                .map(|at| &theirs.partitions[at]);
            let leader = |it: &MetadataResponsePartition| (it.leader_id, it.leader_epoch);
            theirs.topic_id == topic.topic_id && found.is_ok_and(|it| leader(it) == leader(best))
        });
        (!agrees).then(|| {
            format!(
                "broker {replica} of the source does not confirm that broker {} leads it in epoch {}",
                best.leader_id, best.leader_epoch
            )
        })
    })
}

type Answers = BTreeMap<i32, Vec<MetadataResponse>>;

/// If the answers list different brokers, returns the one of their authors that most of them list.
fn most_listed(answers: &Answers) -> Option<i32> {
    let ids = |it: &MetadataResponse| BTreeSet::from_iter(it.brokers.iter().map(|it| it.node_id));
    let listings = Vec::from_iter(answers.values().filter_map(|it| it.first()).map(ids));
    let votes = |id: &i32| listings.iter().filter(|it| it.contains(id)).count();
    let best = answers.keys().copied().max_by_key(votes);
    best.filter(|_| listings.iter().any(|it| *it != listings[0]))
}

fn requests(names: Option<&[&str]>) -> Vec<MetadataRequest> {
    let topic = |name: &&str| MetadataRequestTopic {
        name: Some((*name).into()),
        ..Default::default()
    };
    let request = |names: Option<&[&str]>| MetadataRequest {
        topics: names.map(|it| it.iter().map(topic).collect()),
        allow_auto_topic_creation: false,
        ..Default::default()
    };
    match names {
        Some(names) if !names.is_empty() => (names.chunks(TOPICS_PER_REQUEST))
            .map(|it| request(Some(it)))
            .collect(),
        names => vec![request(names)],
    }
}

/// Adds the answers of the brokers that respond.
async fn ask(
    client: &mut Client,
    (brokers, patience): (Vec<i32>, Duration),
    requests: &(dyn Fn(i32) -> Vec<MetadataRequest> + Sync),
    answers: &mut Answers,
) {
    let how = Pipelining {
        window: 1,
        patience,
    };
    let outcomes = (client.call_brokers(brokers, how, &|broker, _| requests(broker))).await;
    answers.extend((outcomes.into_iter()).filter_map(|(broker, it)| Some((broker, it.ok()?))));
    client.learn_brokers(answers.values().flatten());
}

async fn ask_all(client: &mut Client, names: Option<&[&str]>) -> Result<Answers, ClientError> {
    let (mut answers, mut asked) = (Answers::new(), BTreeSet::new());
    // The answers may name further brokers.
    for _ in 0..2 {
        let mut brokers = client.brokers().clone();
        brokers.retain(|id, address| asked.insert((*id, address.clone())));
        let whom = (brokers.into_keys().collect(), client.timeout());
        ask(client, whom, &|_| requests(names), &mut answers).await;
        if answers.is_empty() {
            answers = ask_some(client, names, Whom::Any).await?;
        }
    }
    Ok(answers)
}

async fn ask_some(
    client: &mut Client,
    names: Option<&[&str]>,
    whom: Whom,
) -> Result<Answers, ClientError> {
    let mut first = Vec::new();
    for request in requests(names) {
        first.push(client.call_any(&request).await?);
    }
    client.learn_brokers(first.iter());
    if whom != Whom::Any {
        let partitions = (first.iter().flat_map(|it| &it.topics)).flat_map(|it| &it.partitions);
        let replicas = partitions
            .flat_map(|it| &it.replica_nodes)
            .copied()
            .collect();
        client.find_brokers(replicas, OPINION_TIMEOUT).await;
    }

    let own = client.any().await?.broker().to_owned();
    let mut others = client.brokers().clone();
    others.retain(|_, address| *address != own);
    let mut hosted = BTreeMap::<i32, BTreeSet<String>>::new();
    for topic in (first.iter().flat_map(|it| &it.topics)).filter(|_| whom == Whom::Replicas) {
        let replicas = topic.partitions.iter().flat_map(|it| &it.replica_nodes);
        for replica in BTreeSet::from_iter(replicas.filter(|it| others.contains_key(it))) {
            let name = topic.name.as_deref().map(str::to_owned);
            hosted.entry(*replica).or_default().extend(name);
        }
    }
    let brokers = match whom {
        Whom::InTurn(round) => {
            Vec::from_iter(others.keys().nth(round % others.len().max(1)).copied())
        }
        _ => hosted.keys().copied().collect(),
    };
    let requests = |broker| match hosted.get(&broker) {
        Some(own) => requests(Some(&Vec::from_iter(own.iter().map(String::as_str)))),
        None => requests(names),
    };
    let mut answers = Answers::from([(ANY_BROKER, first)]);
    ask(client, (brokers, OPINION_TIMEOUT), &requests, &mut answers).await;
    Ok(answers)
}

#[cfg(test)]
mod tests {
    use ottla_base::ids::TopicId;
    use ottla_protocol::error_code::ErrorCode;
    use ottla_protocol::messages::metadata::MetadataResponseBroker;

    use super::*;

    /// A topic id, which is 0 for an unknown topic, and a leader with its epoch and in-sync replicas.
    type Opinion = (u8, i32, i32, &'static [i32]);

    fn merged(opinions: &[(i32, Opinion)]) -> (u8, i32, bool) {
        let topic = |(id, leader_id, leader_epoch, isr): Opinion| MetadataResponseTopic {
            topic_id: TopicId([id; 16]),
            error_code: match id {
                0 => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
                _ => ErrorCode::NONE,
            },
            partitions: vec![MetadataResponsePartition {
                leader_id,
                leader_epoch,
                isr_nodes: isr.to_vec(),
                ..Default::default()
            }],
            ..Default::default()
        };
        let opinions =
            (opinions.iter()).map(|(broker, it)| (*broker, [("t".to_owned(), topic(*it))].into()));
        let view = View::merge(&opinions.collect(), true);
        let topic = &view.topics["t"];
        let is_confirmed = view.dispute("t", 0).is_none();
        (
            topic.topic_id.0[0],
            topic.partitions[0].leader_id,
            is_confirmed,
        )
    }

    #[test]
    fn a_broker_that_the_others_no_longer_list_is_left() {
        let best = |listings: &[(i32, &[i32])]| {
            let broker = |node_id: &i32| MetadataResponseBroker {
                node_id: *node_id,
                ..Default::default()
            };
            let answer = |ids: &[i32]| MetadataResponse {
                brokers: ids.iter().map(broker).collect(),
                ..Default::default()
            };
            most_listed(
                &listings
                    .iter()
                    .map(|(id, it)| (*id, vec![answer(it)]))
                    .collect(),
            )
        };
        assert_eq!(best(&[(1, &[1, 2]), (2, &[1, 2])]), None);
        assert_eq!(best(&[(1, &[1]), (2, &[1, 2])]), Some(1));
        assert_eq!(best(&[(1, &[1, 2]), (2, &[1, 2]), (3, &[3])]), Some(2));
    }

    #[test]
    fn the_highest_epoch_wins_and_every_in_sync_replica_must_confirm_it() {
        let (old, new): (Opinion, Opinion) = ((1, 1, 5, &[1, 2]), (1, 2, 6, &[2]));
        for (case, opinions, expected) in [
            ("agreed", vec![(1, old), (2, old)], (1, 1, true)),
            ("deposed", vec![(1, old), (2, new)], (1, 2, true)),
            ("silent replica", vec![(1, old)], (1, 1, false)),
            ("uninformed leader", vec![(2, old), (3, new)], (1, 2, false)),
            (
                "offline",
                vec![(1, old), (3, (1, -1, 6, &[]))],
                (1, -1, true),
            ),
            (
                "unknown to one",
                vec![(1, (0, -1, -1, &[])), (2, new)],
                (1, 2, true),
            ),
            (
                "re-created",
                vec![(1, old), (2, (7, 3, 0, &[3])), (3, (7, 3, 0, &[3]))],
                (7, 3, true),
            ),
        ] {
            assert_eq!(merged(&opinions), expected, "{case}");
        }
    }
}
