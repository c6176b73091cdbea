//! Stores the messages that a client sends, and reports their outcomes.

use super::buffer::Item;
use super::producer::{Destination, check_rules};
use super::{Driver, Link};
use crate::address::Address;
use crate::fault::WriteError;
use crate::fault::{Fault, Result, condition};
use crate::inbox::Mail;
use crate::kafka::Entry;
use crate::memory::Charge;
use crate::message::Position;
use crate::message::{Message, record_bytes};
use crate::protocol::{Kind, Receipt, Transfer, Verdict};
use ottla_protocol::record::Record;
use std::sync::Arc;

/// The most addresses that a connection remembers for its links without a target.
const KNOWN_ADDRESSES_MAX: usize = 256;

impl Driver {
    /// Serves a transfer on a producer's link.
    pub(super) fn send(&mut self, transfer: Transfer) {
        let Some(Link::Producer(producer)) = self.links.get(&transfer.receipt.link) else {
            return;
        };
        producer.entry.count_message();
        let stored = match &producer.target {
            Some((_, destination)) if destination.is_current() => {
                self.store(&transfer, destination.clone())
            }
            Some((address, _)) => self.route(&transfer, address.clone()),
            None => address_of(&transfer).and_then(|it| self.route(&transfer, it)),
        };
        self.reject_if_failed(&transfer, stored);
    }

    fn reject_if_failed(&mut self, transfer: &Transfer, stored: Result<()>) {
        if let Err(fault) = stored {
            transfer
                .transaction
                .into_iter()
                .for_each(|it| self.transactions.doom(it, &fault));
            self.report(transfer.receipt, Verdict::Rejected(&fault));
        }
    }

    /// Stores a message at an address that may have to be resolved first.
    fn route(&mut self, transfer: &Transfer, address: Address) -> Result<()> {
        if let Address::Temporary { broker, name } = address {
            return self.store(transfer, Destination::Temporary(broker, name.into()));
        }
        if let Some(known) = self.sends.known.get(&address).filter(|it| it.is_current()) {
            return self.store(transfer, known.clone());
        }
        let key = address.clone();
        self.sends.is_resolving = true;
        let transfer = transfer.clone();
        self.start(
            Destination::resolve(Arc::clone(&self.common.caller), address),
            move |driver, resolved| {
                driver.sends.is_resolving = false;
                let stored = resolved.and_then(|destination| {
                    if driver.sends.known.len() >= KNOWN_ADDRESSES_MAX {
                        driver.sends.known.clear();
                    }
                    driver.sends.known.insert(key, destination.clone());
                    driver.store(&transfer, destination)
                });
                driver.reject_if_failed(&transfer, stored);
            },
        );
        Ok(())
    }

    fn store(&mut self, transfer: &Transfer, destination: Destination) -> Result<()> {
        let Transfer {
            receipt,
            ref payload,
            transaction,
        } = *transfer;
        let (caller, origin) = (&self.common.caller, self.common.origin);
        let message =
            Message::parse(payload)?.to_record(payload, origin, caller.service.now_ms())?;
        if let Destination::Log(topic, Some(group)) = &destination {
            check_rules(caller, (topic, group), &message)?;
        }
        let record = message.record;
        if let Some(number) = transaction {
            self.transactions
                .add_send(number, destination, (record, payload), origin)?;
            self.report(receipt, Verdict::Enlisted(number));
            return Ok(());
        }
        let charge = self.sends.in_flight.charge(record_bytes(&record));
        match (destination, self.links.get(&receipt.link)) {
            (Destination::Log(topic, _), Some(Link::Producer(producer))) => {
                let (partition, inbox) = (
                    topic.route().partition(record.key.as_deref(), origin),
                    self.common.inbox.clone(),
                );
                let done = Box::new(move |written| {
                    drop(inbox.send(Mail::Written(receipt, written, charge)))
                });
                caller.write(
                    &topic,
                    partition,
                    Entry {
                        records: vec![record],
                        is_broken: Arc::clone(&producer.is_broken),
                        done,
                    },
                );
            }
            (Destination::Log(..), _) => {
                unreachable!("a link lasts until its messages have their outcomes")
            }
            (Destination::Temporary(broker, address), _) => {
                let (caller, payload, turn) = (
                    Arc::clone(caller),
                    payload.clone(),
                    Arc::clone(&self.sends.turn),
                );
                let send = async move {
                    let _turn = tokio::task::coop::unconstrained(turn.lock()).await;
                    caller
                        .send_temporary((broker, &address), payload, origin)
                        .await
                        .map_err(WriteError::Refused)
                };
                self.start(send, move |driver, written| {
                    drop(charge);
                    driver.finish_send(receipt, written);
                });
            }
        }
        Ok(())
    }

    pub(super) fn finish_send(&mut self, receipt: Receipt, written: Result<(), WriteError>) {
        match written {
            Ok(()) => self.report(receipt, Verdict::Accepted),
            Err(WriteError::Refused(fault)) => {
                self.report(receipt, Verdict::Rejected(&fault));
            }
            Err(WriteError::Unknown(fault)) => {
                let why = format!(
                    "The unsettled messages may or may not be stored: {}",
                    fault.description
                );
                let fault = Fault::new(condition::INTERNAL_ERROR, why);
                self.fail_link(receipt.link, &fault);
                // A link that is already ending must not report a rejection either.
                self.common.protocol.fail_link(receipt.link, &fault);
                self.report(receipt, Verdict::Rejected(&fault));
            }
        }
    }

    fn report(&mut self, receipt: Receipt, verdict: Verdict<'_>) {
        if let Some(Link::Producer(producer)) = self.links.get(&receipt.link) {
            producer.entry.count_outcome();
        }
        if matches!(verdict, Verdict::Rejected(_)) {
            self.common.service().metrics().rejected.inc();
        }
        self.common.protocol.settle(receipt, verdict);
        if self.ending.contains_key(&receipt.link) {
            self.common.mark(receipt.link);
        }
    }

    pub(super) fn add_to_temporary(&mut self, address: &str, record: Record, charge: Charge) {
        let now_ms = self.common.service().now_ms();
        let Some(temporary) = self.common.temporaries.get_mut(address) else {
            return;
        };
        let (item, kind) = (
            Item::new(
                record,
                charge,
                Position {
                    partition: 0,
                    failures: 0,
                },
            ),
            temporary.kind,
        );
        if kind == Kind::Queue {
            temporary.buffer.push(item.clone(), now_ms);
        }
        for id in temporary.consumers.clone() {
            if let Some(Link::Buffered(consumer)) =
                self.links.get_mut(&id).filter(|_| kind == Kind::Topic)
                && let Err(fault) = consumer.add_shared(item.clone(), now_ms)
            {
                self.fail_link(id, &fault);
            }
            self.common.mark(id);
        }
    }
}

/// Returns the address that a message names.
fn address_of(transfer: &Transfer) -> Result<Address> {
    let (to, is_topic) = Message::parse(&transfer.payload)?.destination()?;
    let missing = || {
        Fault::new(
            condition::INVALID_FIELD,
            "A message on a link without a target needs a `to` address.",
        )
    };
    Address::parse(
        to.ok_or_else(missing)?,
        is_topic.map(|it| if it { Kind::Topic } else { Kind::Queue }),
    )
}
