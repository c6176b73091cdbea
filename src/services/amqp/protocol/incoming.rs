//! Receives messages, settles them and grants credit.

use super::state::closed_link;
use bytes::Bytes;

use super::Protocol;
use super::event::{Event, LinkId, Outcome, Receipt, Transfer};
use super::state::{Partial, WINDOW};
use crate::codec::{Field, Value, descriptor};
use crate::fault::{Fault, Result, condition};

/// The largest message. A topic's `max.message.bytes` also applies.
pub(crate) const MESSAGE_BYTES_MAX: usize = 16 << 20;
/// The most messages of one link that may await their outcome.
const CREDIT: u32 = 2_000;

/// The outcome of a message that has arrived.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Verdict<'a> {
    Accepted,
    /// It is accepted if this transaction commits.
    Enlisted(u64),
    Declared(u64),
    Rejected(&'a Fault),
}

impl Protocol {
    pub(super) fn read_transfer(
        &mut self,
        channel: u16,
        frame: Value<'_>,
        payload: Bytes,
    ) -> Result<()> {
        let [
            handle,
            delivery,
            _,
            format,
            settled,
            more,
            _,
            state,
            _,
            aborted,
        ] = frame.fields();
        let (id, session) = (self.link_id(channel, handle)?, self.session(channel)?);
        session.next_incoming = session.next_incoming.wrapping_add(1);
        session.used_window += 1;
        if session.used_window > WINDOW / 2 {
            self.send_flow(channel, None, false);
        }
        let earlier = self.take_partial(id);
        let transaction = earlier
            .as_ref()
            .and_then(|it| it.transaction)
            .or(Outcome::parse(state)?.1);
        let Some(link) = self.links.get_mut(&id) else {
            self.doom(transaction, &closed_link());
            return Ok(());
        };
        if link.is_sending {
            return Err(Fault::illegal("A receiver has sent a transfer."));
        }
        let (is_new, is_aborted) = (earlier.is_none(), aborted.flag()?);
        let mut message = match earlier {
            Some(it) if delivery.uint()?.is_some_and(|id| id != it.delivery) => {
                return Err(Fault::illegal(
                    "A message begins before the link's previous one is complete.",
                ));
            }
            Some(it) => it,
            None => Partial {
                delivery: delivery.required_uint()?,
                is_settled: false,
                transaction,
                payload: Vec::new(),
            },
        };
        (message.is_settled, message.transaction) =
            (message.is_settled | settled.flag()?, transaction);
        let refusal = if is_new && link.credit == 0 {
            Some(Fault::new(
                condition::TRANSFER_LIMIT,
                "A message was sent without credit.",
            ))
        } else if format.uint()?.is_some_and(|it| it != 0) {
            Some(Fault::unsupported("Only message format 0 is supported."))
        } else {
            let is_too_large =
                !is_aborted && message.payload.len() + payload.len() > MESSAGE_BYTES_MAX;
            is_too_large.then(|| {
                Fault::new(
                    condition::MESSAGE_SIZE,
                    format!("A message may have {MESSAGE_BYTES_MAX} bytes."),
                )
            })
        };
        if let Some(fault) = refusal {
            self.doom(transaction, &fault);
            self.violate(id, &fault);
            return Ok(());
        }
        if is_new {
            link.delivery_count = link.delivery_count.wrapping_add(1);
            (link.credit, link.waiting) = (link.credit - 1, link.waiting + 1);
        }
        if is_aborted {
            link.waiting -= 1;
            self.restore_credit(id);
        } else if more.flag()? {
            message.payload.extend_from_slice(&payload);
            self.partial_bytes += message.payload.len();
            self.partial_transactions
                .extend(transaction.map(|it| (it, id)));
            link.partial = Some(message);
        } else {
            self.events
                .push_back(Event::Transfer(message.complete(id, payload)));
        }
        Ok(())
    }

    pub(super) fn take_partial(&mut self, id: LinkId) -> Option<Partial> {
        let partial = self.links.get_mut(&id)?.partial.take()?;
        self.partial_bytes -= partial.payload.len();
        partial
            .transaction
            .into_iter()
            .for_each(|it| _ = self.partial_transactions.remove(&(it, id)));
        Some(partial)
    }

    /// Must be called for everything that names a transaction, and does not become an event.
    pub(super) fn doom(&mut self, transaction: Option<u64>, fault: &Fault) {
        self.events
            .extend(transaction.map(|it| Event::Doom(it, fault.clone())));
    }

    /// Returns whether a message of a transaction has arrived only in part.
    pub(crate) fn has_partial(&self, transaction: u64) -> bool {
        self.partial_transactions
            .range((transaction, 0)..=(transaction, LinkId::MAX))
            .next()
            .is_some()
    }

    /// Reports the outcome of a message. If the sender expects none, a rejection closes its link.
    pub(crate) fn settle(&mut self, receipt: Receipt, verdict: Verdict<'_>) {
        let Some(link) = self.links.get_mut(&receipt.link) else {
            return;
        };
        link.waiting -= 1;
        let channel = link.channel;
        let output = &mut self.output;
        match (receipt.delivery, verdict) {
            (None, Verdict::Rejected(fault)) => return self.violate(receipt.link, fault),
            (None, _) => {}
            (Some(id), Verdict::Accepted) => output.accept(channel, id),
            (Some(id), Verdict::Enlisted(number)) => {
                let fields = [
                    Field::Binary(&number.to_be_bytes()),
                    Outcome::Accepted.field(),
                ];
                let state = Field::Described(descriptor::TRANSACTIONAL_STATE, &fields);
                output.disposition(channel, true, [id; 2], state);
            }
            (Some(id), Verdict::Declared(number)) => {
                let fields = [Field::Binary(&number.to_be_bytes())];
                output.disposition(
                    channel,
                    true,
                    [id; 2],
                    Field::Described(descriptor::DECLARED, &fields),
                );
            }
            (Some(id), Verdict::Rejected(fault)) => {
                let error = output.error(Some(fault), &[]);
                let fields = [Field::Raw(&error)];
                output.disposition(
                    channel,
                    true,
                    [id; 2],
                    Field::Described(descriptor::REJECTED, &fields),
                );
            }
        }
        self.restore_credit(receipt.link);
    }

    pub(super) fn restore_credit(&mut self, id: LinkId) {
        let link = self.links.get_mut(&id);
        if let Some(link) =
            link.filter(|it| !it.is_sending && it.credit + it.waiting <= CREDIT * 3 / 4)
        {
            link.credit = CREDIT - link.waiting;
            let channel = link.channel;
            self.send_flow(channel, Some(id), false);
        }
    }
}

impl Partial {
    fn complete(mut self, link: LinkId, mut payload: Bytes) -> Transfer {
        if !self.payload.is_empty() {
            self.payload.extend_from_slice(&payload);
            payload = self.payload.into();
        }
        Transfer {
            receipt: Receipt {
                link,
                delivery: (!self.is_settled).then_some(self.delivery),
            },
            payload,
            transaction: self.transaction,
        }
    }
}
