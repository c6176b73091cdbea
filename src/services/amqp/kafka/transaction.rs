//! Writes the sends of a transaction atomically.

use super::state::{IdNumber, Transactor};
use crate::fault::WriteError;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_client::{TransactionCoordinator, TransactionManager};
use ottla_protocol::batch::{Attributes, advance_sequence};
use ottla_protocol::record::{BatchBuilder, Producer, Record};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use super::writer::BATCH_BYTES;
use super::{Caller, Entry, Topic};
use crate::fault::{Fault, Result, condition};
use crate::message::record_bytes;

/// The start of the transactional ids, which ACLs name.
const ID_PREFIX: &str = "ottla-amqp-";
/// How long the transaction of a crashed broker holds up consumers.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(20);

/// The records of a transaction, by topic and partition.
pub(crate) type Writes = BTreeMap<(String, i32), (Arc<Topic>, Vec<Record>)>;

impl Caller {
    /// Returns the size at which a batch for a topic is full.
    fn batch_bytes(&self, topic: &Topic) -> usize {
        let controller = &self.service.context.controller;
        let most = controller.read(|it| {
            Some(
                controller
                    .topic_config(it, &it.topic_by_id(topic.id)?.configs)
                    .max_message_bytes,
            )
        });
        most.and_then(|it| usize::try_from(it).ok())
            .map_or(BATCH_BYTES, |it| it.min(BATCH_BYTES))
    }

    /// Returns whether the records are one batch, which is atomic without a Kafka transaction.
    pub(crate) fn is_one_batch(&self, writes: &Writes) -> bool {
        let fits = |(topic, records): &(Arc<Topic>, Vec<Record>)| {
            records.len() == 1
                || records.iter().map(record_bytes).sum::<usize>() <= self.batch_bytes(topic)
        };
        writes.len() == 1 && writes.values().all(fits)
    }

    /// Returns once all records are visible to consumers.
    pub(crate) async fn write_atomically(
        self: &Arc<Self>,
        mut writes: Writes,
        is_one_batch: bool,
    ) -> Result<(), WriteError> {
        if is_one_batch && let Some(((_, partition), (topic, records))) = writes.pop_first() {
            let (sender, receiver) = oneshot::channel();
            let done = Box::new(|outcome| drop(sender.send(outcome)));
            self.write(
                &topic,
                partition,
                Entry {
                    records,
                    is_broken: Arc::default(),
                    done,
                },
            );
            let stopped =
                || WriteError::Unknown(Fault::new(condition::FORCED, "The broker is stopping."));
            return receiver.await.map_err(|_| stopped())?;
        }
        if writes.is_empty() {
            return Ok(());
        }
        let _turn = self.clients.acquire().await;
        let idle = self.transactors.lock().pop();
        let mut transactor = match idle {
            Some(transactor) => transactor,
            None => self.new_transactor().await.map_err(WriteError::Refused)?,
        };
        if let Err(fault) = self.append_all(&mut transactor, &writes).await {
            // If this fails too, the transaction times out.
            drop(transactor.manager.end(&mut transactor.client, false).await);
            return Err(WriteError::Refused(fault));
        }
        let Transactor {
            client, manager, ..
        } = &mut transactor;
        manager
            .end(client, true)
            .await
            .map_err(|it| WriteError::Unknown(it.into()))?;
        let (mut coordinator, began) = (TransactionCoordinator::of(manager.id()), Instant::now());
        while began.elapsed() < client.timeout()
            && coordinator
                .describe(client)
                .await
                .is_ok_and(|it| it.transaction_state.starts_with("Prepare"))
        {
            sleep(began.elapsed() / 4).await;
        }
        transactor.idle_sweeps = 0.into();
        self.transactors.lock().push(transactor);
        Ok(())
    }

    async fn new_transactor(&self) -> Result<Transactor> {
        let number = {
            let mut used = self.service.transactional_ids.lock();
            let number = (0..)
                .find(|it| used.insert(*it))
                .expect("the connections are limited");
            IdNumber(Arc::clone(&self.service), number)
        };
        let (id, mut client) = (
            format!("{ID_PREFIX}{}-{}", self.own_broker(), number.1),
            self.new_client().await?,
        );
        if !client.any().await?.has_transactions_v2() {
            let why = "A transaction that sends to several partitions needs cluster.transaction_version = 2.";
            return Err(Fault::new(condition::PRECONDITION_FAILED, why));
        }
        let manager =
            TransactionManager::start(&mut client, &id, TRANSACTION_TIMEOUT, true).await?;
        Ok(Transactor {
            sequences: (manager.producer(), BTreeMap::new()),
            client,
            manager,
            idle_sweeps: 0.into(),
            _number: number,
        })
    }

    async fn append_all(&self, transactor: &mut Transactor, writes: &Writes) -> Result<()> {
        let Transactor {
            client,
            manager,
            sequences,
            ..
        } = transactor;
        let (id, epoch) = manager.producer();
        if sequences.0 != (id, epoch) {
            *sequences = ((id, epoch), BTreeMap::new());
        }
        let mut appends = Vec::new();
        for ((name, partition), (topic, records)) in writes {
            manager.add(client, name, vec![*partition]).await?;
            let sequence = sequences.1.entry((topic.id, *partition)).or_insert(0);
            let (mut batches, batch_bytes) = (Vec::<BatchBuilder>::new(), self.batch_bytes(topic));
            for record in records {
                if batches
                    .last()
                    .is_none_or(|it| it.size_bytes() + record_bytes(record) > batch_bytes)
                {
                    let attributes = Attributes {
                        transactional: true,
                        ..Attributes::default()
                    };
                    batches.push(
                        BatchBuilder::with_attributes(attributes).producer(Producer {
                            id,
                            epoch,
                            base_sequence: *sequence,
                        }),
                    );
                }
                batches
                    .last_mut()
                    .expect("a batch was added")
                    .push_record(record);
                *sequence = advance_sequence(*sequence, 1);
            }
            let transactional_id = manager.id().clone();
            appends.push(async move {
                for batch in batches {
                    let appended = self
                        .append(topic, *partition, batch, Some(transactional_id.clone()))
                        .await;
                    appended.map_err(|it| Fault::from(it.error))?;
                }
                Ok(())
            });
        }
        futures::future::join_all(appends)
            .await
            .into_iter()
            .collect()
    }
}
