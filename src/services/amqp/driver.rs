//! Runs one connection: it moves the bytes, keeps the time, and serves the protocol's events.
//!
//! Nothing here waits. A request to the broker is a future whose result is passed back, so one task
//! owns all state of a connection.

mod attaching;
mod buffer;
mod buffered;
mod common;
mod controlling;
mod ending;
mod feeds;
mod handshake;
mod isolation;
mod polls;
mod producer;
mod queue;
mod sending;
mod transactions;
mod wire;

use crate::callers::Callers;
use crate::inbox::Mail;
use common::{Common, Ending, Response};
use futures::stream::FuturesUnordered;
use ottla_net::BoxFuture;
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use wire::{READ_BYTES, Wire, hang_up};

use buffered::BufferedConsumer;
use futures::StreamExt;
use ottla_net::Connection;
use producer::{Producer, Sends};
use queue::QueueConsumer;
use tokio::sync::mpsc;
use tokio::time::{Instant, Sleep, sleep_until, timeout};
use transactions::Transactions;

use crate::fault::{Fault, Result, condition};
use crate::kafka::Claim;
use crate::memory::Charge;
use crate::protocol::{Event, IDLE_TIMEOUT_MS, LinkId, Outcome, Protocol, Settlement};

/// The rounds after which other tasks may run.
const ROUNDS_PER_TURN: usize = 16;
/// No further frame is read while the peer leaves this much unread.
const UNREAD_BYTES_MAX: usize = 32 << 20;
/// The most that the incomplete messages of a connection may hold.
const PARTIAL_BYTES_MAX: usize = 64 << 20;
const IDLE_TIMEOUT: Duration = Duration::from_millis(IDLE_TIMEOUT_MS as u64);
/// How long sends and acknowledgements may continue after their connection.
const WIND_DOWN: Duration = Duration::from_secs(60);
/// How long a stopping broker waits for the outcomes of sends.
const STOP_PATIENCE: Duration = Duration::from_secs(3);

/// What a connection does with the result of a request.
type Step = Box<dyn FnOnce(&mut Driver) + Send>;

enum Link {
    Producer(Producer),
    Controller,
    Queue(Box<QueueConsumer>),
    Buffered(Box<BufferedConsumer>),
    /// The share group of a durable subscription, which the peer may delete.
    Lookup(String),
}

struct Driver {
    common: Common,
    links: BTreeMap<LinkId, Link>,
    sends: Sends,
    transactions: Transactions,
    mail: mpsc::UnboundedReceiver<Mail>,
    work: FuturesUnordered<BoxFuture<'static, Step>>,
    /// The temporary destination that a link has created, and that its end deletes.
    created: BTreeMap<LinkId, String>,
    /// The links that end once their work is done.
    ending: BTreeMap<LinkId, Ending>,
    /// The links for which the answer to a detach waits, and its error.
    detaching: Option<(BTreeSet<LinkId>, Option<Fault>)>,
    /// When the connection is closed because the broker stops.
    stop_at: Option<Instant>,
    container_claim: Option<Claim>,
    buffers: Charge,
}

/// Serves a connection until it has ended, and its work is done.
pub(crate) async fn run(callers: Arc<Callers>, mut connection: Connection) {
    let service = &callers.service;
    let mut protocol = Protocol::new(format!("ottla-{}", service.context.broker));
    let opened = Box::pin(handshake::open(&callers, &mut connection, &mut protocol)).await;
    let Some(opened) = opened else {
        return Box::pin(hang_up(connection, protocol.output().to_vec())).await;
    };
    let (mut driver, now) = (Box::new(Driver::new(protocol, opened)), Instant::now());
    let mut wire = Wire {
        connection,
        has_ended: false,
        is_broken: false,
        needs_flush: false,
        heard: now,
        spoke: now,
    };
    let (mut timer, mut stopped) = (pin!(sleep_until(now)), pin!(service.stopping.wait()));
    poll_fn(|task| {
        if driver.stop_at.is_none() && stopped.as_mut().poll(task).is_ready() {
            driver.stop_at = Some(Instant::now() + STOP_PATIENCE);
            driver.end_all_links(Ending::Stopping);
        }
        driver.poll(task, &mut wire, timer.as_mut())
    })
    .await;
    Box::pin(driver.finish(wire.connection)).await;
}

impl Driver {
    fn new(protocol: Protocol, mut opened: handshake::Opened) -> Self {
        let (inbox, mail) = mpsc::unbounded_channel();
        Self {
            links: BTreeMap::new(),
            sends: Sends::new(&opened.caller),
            transactions: Transactions::default(),
            mail,
            work: FuturesUnordered::new(),
            ending: BTreeMap::new(),
            detaching: None,
            created: BTreeMap::new(),
            stop_at: None,
            container_claim: opened.claim.take(),
            buffers: opened.caller.memory.charge(0),
            common: Common::new(protocol, opened, inbox),
        }
    }

    /// Is ready once the protocol is closed.
    fn poll(
        &mut self,
        task: &mut Context<'_>,
        wire: &mut Wire,
        mut timer: Pin<&mut Sleep>,
    ) -> Poll<()> {
        for _ in 0..ROUNDS_PER_TURN {
            let mut is_busy = wire.read(task, &mut self.common.protocol);
            is_busy |= self.serve_events(wire.has_ended);
            is_busy |= self.run_steps(task);
            is_busy |= self.pump_links();
            is_busy |= wire.write(task, &mut self.common.protocol);
            is_busy |= self.common.resume_links();
            let next = self.keep_time(wire);
            if let Err(fault) = self.count_buffers() {
                self.close(&fault);
            }
            if self.common.protocol.is_closed() {
                return Poll::Ready(());
            }
            // A timer that fires early costs less than moving it for each frame.
            if timer.is_elapsed() || next < timer.deadline() {
                timer.as_mut().reset(next);
            }
            if !is_busy && !self.common.has_dirty_links() && timer.as_mut().poll(task).is_pending()
            {
                return Poll::Pending;
            }
        }
        task.waker().wake_by_ref();
        Poll::Pending
    }

    async fn finish(&mut self, connection: Connection) {
        self.container_claim = None;
        self.end_all_links(Ending::Lost);
        let last = self.common.protocol.output().to_vec();
        let wind_down = poll_fn(|task| {
            while self.run_steps(task) | self.pump_links() {}
            match self.links.is_empty() && self.work.is_empty() && self.common.requests.is_empty() {
                true => Poll::Ready(()),
                false => Poll::Pending,
            }
        });
        drop(tokio::join!(biased; hang_up(connection, last), timeout(WIND_DOWN, wind_down)));
    }

    fn close(&mut self, fault: &Fault) {
        tracing::debug!(why = fault.description, "closing an AMQP connection");
        self.common.protocol.close(Some(fault));
    }

    /// Returns whether the port itself keeps the peer's frames waiting.
    fn is_paused(&self) -> bool {
        self.sends.is_paused() || self.stop_at.is_some()
    }

    /// Returns whether there were events.
    fn serve_events(&mut self, has_input_ended: bool) -> bool {
        let mut is_busy = false;
        while !self.is_paused() && self.common.protocol.unsent_bytes() < UNREAD_BYTES_MAX {
            match self.common.protocol.next_event() {
                Ok(Some(event)) => self.serve(event),
                Ok(None) if has_input_ended && !self.common.protocol.awaits_answer() => {
                    self.common.protocol.close(None);
                    break;
                }
                Ok(None) => break,
                Err(fault) => self.close(&fault),
            }
            is_busy = true;
        }
        is_busy
    }

    fn serve(&mut self, event: Event) {
        match event {
            Event::Authenticate(..) | Event::Open { .. } => unreachable!("the connection is open"),
            Event::Attach(id, attach) => self.attach(id, *attach),
            Event::Transfer(transfer) => match self.links.get(&transfer.receipt.link) {
                Some(Link::Controller) => self.control(&transfer),
                _ => self.send(transfer),
            },
            Event::Flow(id) => self.note_flow(id),
            Event::Settle(settlement) if settlement.transaction.is_some() => {
                self.enlist(settlement)
            }
            Event::Settle(settlement) => self.settle(settlement),
            Event::Detach {
                links,
                is_closed,
                has_error,
            } => self.detach(&links, is_closed, has_error),
            Event::Doom(number, fault) => self.transactions.doom(number, &fault),
            Event::LinkFailed(id) => {
                self.common.service().metrics().link_errors.inc();
                self.end_link(id, Ending::Failed);
            }
        }
    }

    fn note_flow(&mut self, id: LinkId) {
        let is_draining = self.common.protocol.is_draining(id);
        match self.links.get_mut(&id) {
            Some(Link::Queue(consumer)) => consumer.polls.note_flow(is_draining),
            Some(Link::Buffered(consumer)) => consumer.feed.note_flow(is_draining),
            Some(Link::Lookup(_)) if self.common.protocol.credit(id) > 0 => {
                let why = "A link without a source can only delete a subscription. Attach with the topic's address.";
                self.fail_link(id, &Fault::unsupported(why));
            }
            _ => {}
        }
        self.common.mark(id);
    }

    fn settle(&mut self, settlement: Settlement) {
        self.common.mark(settlement.link);
        match self.links.get_mut(&settlement.link) {
            Some(Link::Queue(consumer)) => consumer.settle(settlement, &mut self.common),
            Some(Link::Buffered(consumer)) => consumer.settle(&settlement, &mut self.common),
            _ => {}
        }
    }

    fn settle_as_failed(&mut self, settlement: Settlement) {
        self.settle(Settlement {
            outcome: Outcome::Failed,
            ..settlement
        });
    }

    /// Runs a future, and passes its result to `then`. Futures are first polled in this order.
    fn start<T: Send + 'static>(
        &self,
        future: impl Future<Output = T> + Send + 'static,
        then: impl FnOnce(&mut Driver, T) + Send + 'static,
    ) {
        let to_step = |result| Box::new(|driver: &mut Driver| then(driver, result)) as Step;
        self.work
            .push(Box::pin(futures::FutureExt::map(future, to_step)));
    }

    /// Returns whether there was any mail, response or step.
    fn run_steps(&mut self, task: &mut Context<'_>) -> bool {
        let mut is_busy = false;
        loop {
            // Unlike polling, `try_recv` never misses mail because the task's budget is used up.
            let mail = self
                .mail
                .try_recv()
                .map(Some)
                .map_or_else(|_| self.mail.poll_recv(task), Poll::Ready);
            if let Poll::Ready(Some(mail)) = mail {
                match mail {
                    Mail::Written(receipt, written, _charge) => self.finish_send(receipt, written),
                    Mail::Temporary(address, record, charge) => {
                        self.add_to_temporary(&address, record, charge)
                    }
                }
            } else if let Poll::Ready(Some((id, response))) =
                self.common.requests.poll_next_unpin(task)
            {
                self.pass_response(id, response);
            } else if let Poll::Ready(Some(step)) = self.work.poll_next_unpin(task) {
                step(self);
            } else {
                return is_busy;
            }
            is_busy = true;
        }
    }

    fn pass_response(&mut self, id: LinkId, response: Response) {
        let (now_ms, common) = (self.common.service().now_ms(), &mut self.common);
        common.mark(id);
        let passed = match (self.links.get_mut(&id), response) {
            (Some(Link::Queue(consumer)), Response::Received(leader, received)) => {
                consumer.deliver(leader, received, common)
            }
            (Some(Link::Queue(consumer)), Response::Acknowledged(is_applied)) => {
                consumer.confirm(is_applied, common);
                if !is_applied && consumer.holds_groups(&common.caller) {
                    // Only this makes a client drop what it has prefetched, and then continue by itself.
                    self.close(&Fault::new(
                        condition::FORCED,
                        "A consumer has lost the locks of its message groups. Connect again.",
                    ));
                }
                Ok(())
            }
            (Some(Link::Buffered(consumer)), Response::Fetched(leader, fetched)) => {
                consumer.add_fetched(leader, fetched, now_ms)
            }
            (Some(Link::Buffered(consumer)), Response::Browsed(browsed)) => {
                browsed.map(|it| consumer.add_browsed(it.0, it.1, now_ms))
            }
            _ => Ok(()),
        };
        if let Err(fault) = passed {
            self.fail_link(id, &fault);
        }
    }

    /// Lets each link whose state has changed do what it can. Returns whether there was one.
    fn pump_links(&mut self) -> bool {
        let dirty = self.common.take_dirty_links();
        for &id in &dirty {
            let pumped = match self.links.get_mut(&id) {
                Some(Link::Queue(consumer)) => consumer.pump(&mut self.common),
                Some(Link::Buffered(consumer)) if !self.ending.contains_key(&id) => {
                    consumer.pump(&mut self.common)
                }
                _ => Ok(()),
            };
            if let Err(fault) = pumped {
                self.fail_link(id, &fault);
            }
            self.remove_if_done(id);
        }
        !dirty.is_empty()
    }

    /// Does what is due, and returns the next time at which something is.
    fn keep_time(&mut self, wire: &mut Wire) -> Instant {
        let now = Instant::now();
        if self.is_paused() || self.common.protocol.awaits_answer() {
            wire.heard = now;
        }
        if now >= wire.heard + IDLE_TIMEOUT {
            self.close(&Fault::limit(format!(
                "The client has sent nothing for {IDLE_TIMEOUT_MS} ms."
            )));
        }
        if self
            .stop_at
            .is_some_and(|at| at <= now || self.links.is_empty())
        {
            self.close(&Fault::new(condition::FORCED, "The broker is stopping."));
        }
        let interval =
            Duration::from_millis(u64::from(self.common.protocol.peer_idle_ms()) * 3 / 4);
        let heartbeat = (!interval.is_zero()).then(|| {
            let interval = interval.max(Duration::from_millis(50));
            if now >= wire.spoke + interval {
                self.common.protocol.send_heartbeat();
                wire.spoke = now;
                // The next round writes it.
                return now;
            }
            wire.spoke + interval
        });
        let others = [heartbeat, self.stop_at, self.common.mark_due_links(now)];
        others
            .into_iter()
            .flatten()
            .fold(wire.heard + IDLE_TIMEOUT, Instant::min)
    }

    fn count_buffers(&mut self) -> Result<()> {
        let held = self.common.protocol.held_bytes();
        self.buffers
            .set(held + self.common.protocol.backlog_bytes());
        if held > PARTIAL_BYTES_MAX {
            let why = format!(
                "The incomplete messages of a connection may have {PARTIAL_BYTES_MAX} bytes."
            );
            return Err(Fault::limit(why));
        }
        // Each connection may complete a message beyond the limit, or none could free any memory.
        match held > 4 * READ_BYTES {
            true => self.common.caller.memory.check_overdraft(),
            false => Ok(()),
        }
    }
}
