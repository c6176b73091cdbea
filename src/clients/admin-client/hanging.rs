//! Finds hanging transactions: transactions that are open in a partition to which no coordinator
//! will send a marker.
//!
//! The partitions are queried both before and after the coordinators. A coordinator lists a
//! partition from before a healthy transaction's first record until after its marker, so detection
//! does not have to guess from the transaction's age.

use std::collections::{BTreeMap, BTreeSet};

use ottla_client::{Client, ClientError, group_by_leader};
use ottla_protocol::messages::describe_producers::{ProducerState, TopicRequest};
use ottla_protocol::messages::{DescribeProducersRequest, ListTransactionsRequest};
use serde_json::{Value, json};

use crate::transactions;
use crate::transactions::{TransactionDescription, check, with_retries};

/// The maximum number of producer ids in one ListTransactions request.
const LIST_CHUNK_SIZE: usize = 2_000;

/// The topic and partition to search. `None` means all topics or all partitions.
#[derive(Clone, Copy)]
pub struct Scope<'a> {
    /// The topic to search, or `None` for all topics.
    pub topic: Option<&'a str>,
    /// The partition to search, or `None` for all partitions.
    pub partition: Option<i32>,
}

/// The partition and offset of a transaction's first record.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub struct TransactionStart {
    /// The topic name.
    pub topic: String,
    /// The partition index.
    pub partition: i32,
    /// The offset of the record.
    pub offset: i64,
}

/// A transaction that is open in a partition and that no coordinator will complete.
pub struct HangingTransaction {
    /// The location of the transaction's first record.
    pub start: TransactionStart,
    /// The producer's state in the partition.
    pub producer: ProducerState,
    transactional_id: Option<String>,
    /// Why the transaction is considered hanging.
    pub reason: String,
}

impl HangingTransaction {
    /// Returns the transaction as a JSON object.
    pub fn json(&self) -> Value {
        let Self {
            start,
            producer,
            transactional_id,
            reason,
        } = self;
        json!({"topic": start.topic, "partition": start.partition, "first_offset": start.offset,
               "producer_id": producer.producer_id, "producer_epoch": producer.producer_epoch,
               "last_timestamp": producer.last_timestamp, "transactional_id": transactional_id, "reason": reason})
    }
}

/// Returns the hanging transactions, sorted by topic, partition and offset.
pub async fn find(
    client: &mut Client,
    scope: Scope<'_>,
) -> Result<Vec<HangingTransaction>, ClientError> {
    if let Some(name) = scope.topic {
        // Fail immediately on a mistyped topic or partition instead of retrying.
        group_by_leader(
            &client
                .topic_with_leaders(name, false, Some(scope.partition.as_slice()))
                .await?,
            scope.partition.as_slice(),
        )?;
    }
    with_retries(client, async |client| find_once(client, scope).await).await
}

async fn find_once(
    client: &mut Client,
    scope: Scope<'_>,
) -> Result<Vec<HangingTransaction>, ClientError> {
    let before = open_transactions(client, scope).await?;
    let producers: BTreeSet<i64> = before
        .values()
        .map(|producer| producer.producer_id)
        .collect();
    let mut owners = BTreeMap::new();
    for some in Vec::from_iter(producers).chunks(LIST_CHUNK_SIZE) {
        let filter = ListTransactionsRequest {
            producer_id_filters: some.to_vec(),
            ..Default::default()
        };
        owners.extend(
            transactions::describe_all(client, &filter)
                .await?
                .into_iter()
                .map(|known| (known.told.producer_id, known)),
        );
    }

    let still_open = open_transactions(client, scope)
        .await?
        .into_iter()
        .filter(|(start, _)| before.contains_key(start));
    let hanging = still_open.filter_map(|(start, producer)| {
        let owner = owners.get(&producer.producer_id);
        let transactional_id = owner.map(|owner| owner.told.transactional_id.to_string());
        Some(HangingTransaction {
            reason: reason(&start, owner)?,
            start,
            producer,
            transactional_id,
        })
    });
    Ok(hanging.collect())
}

/// Returns why the transaction will never receive a marker, or `None` if it is not hanging.
fn reason(start: &TransactionStart, owner: Option<&TransactionDescription>) -> Option<String> {
    let Some(owner) = owner else {
        return Some("no coordinator knows this producer id".to_owned());
    };
    let (id, state) = (owner.id(), &owner.told.transaction_state);
    if !owner.is_open() {
        return Some(format!(
            "the coordinator of {id} has no open transaction: its state is {state}"
        ));
    }
    let is_added = owner
        .partitions()
        .any(|added| added == (start.topic.as_str(), start.partition));
    (!is_added).then(|| format!("the open transaction of {id} does not include this partition"))
}

/// Queries the partition leaders for open transactions.
async fn open_transactions(
    client: &mut Client,
    scope: Scope<'_>,
) -> Result<BTreeMap<TransactionStart, ProducerState>, ClientError> {
    let mut open = BTreeMap::new();
    for topic in client
        .metadata(scope.topic.as_ref().map(std::slice::from_ref), false)
        .await?
        .topics
    {
        let name = topic.name.clone().unwrap_or_default();
        check(topic.error_code, || format!("topic {name}"))?;
        let indexes = topic
            .partitions
            .iter()
            .map(|partition| partition.partition_index);
        let wanted: Vec<i32> = indexes
            .filter(|index| scope.partition.is_none_or(|only| only == *index))
            .collect();
        for (leader, partition_indexes) in group_by_leader(&topic, &wanted)? {
            if !client.brokers().contains_key(&leader) {
                return Err(ClientError::NoLeader {
                    topic: name.to_string(),
                    partition: partition_indexes[0],
                });
            }
            let topics = vec![TopicRequest {
                name: name.clone(),
                partition_indexes,
            }];
            let response = client
                .call_broker(leader, &DescribeProducersRequest { topics })
                .await?;
            for told in response
                .topics
                .into_iter()
                .flat_map(|topic| topic.partitions)
            {
                let partition = told.partition_index;
                check(told.error_code, || {
                    format!("DescribeProducers of partition {partition} of topic {name}")
                })?;
                for producer in told
                    .active_producers
                    .into_iter()
                    .filter(|it| it.current_txn_start_offset >= 0)
                {
                    let offset = producer.current_txn_start_offset;
                    open.insert(
                        TransactionStart {
                            topic: name.to_string(),
                            partition,
                            offset,
                        },
                        producer,
                    );
                }
            }
        }
    }
    Ok(open)
}
