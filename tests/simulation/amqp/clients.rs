//! The clients, and what they have observed. A message's text is its group and its number in it.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use ottla_amqp::test_kit::Frame;
use tokio::time::{Instant, sleep};

use super::connection::Connection;
use crate::links::world::{TOPIC, World};

/// The queues to which the relay copies each message.
pub const COPIES: [&str; 2] = ["left", "right"];
const GROUPS_PER_PRODUCER: usize = 3;
const IN_FLIGHT_MAX: usize = 6;
/// It outlasts a lock, and the timeout of a crashed broker's transaction.
const FINISH_MAX: Duration = Duration::from_secs(120);

#[derive(Default)]
struct Model {
    accepted: BTreeSet<String>,
    /// How often each message was sent, less how often a confirmed commit has received it.
    unfinished: BTreeMap<String, usize>,
    /// What a consumer has accepted, or the relay has copied.
    handled: BTreeSet<String>,
    /// What the relay has tried to commit.
    relayed: BTreeSet<String>,
    /// Whether each transaction is known to be committed or rolled back.
    transactions: Vec<Option<bool>>,
    /// The copies in each queue, with their transactions.
    copies: BTreeMap<&'static str, BTreeSet<(usize, String)>>,
    /// The copies that each transaction has sent to each queue.
    sent: BTreeSet<(usize, String)>,
}

pub struct Run<'a> {
    world: &'a World,
    model: RefCell<Model>,
    is_over: Cell<bool>,
}

impl Model {
    /// `own` has what the client holds in its open transaction.
    fn check_order(&self, text: &str, own: &[String]) {
        let (group, number) = text.split_once(' ').expect("a group and a number");
        let previous = number
            .parse::<u32>()
            .expect("a number")
            .checked_sub(1)
            .map(|it| format!("{group} {it}"));
        let is_finished = |it: &String| {
            self.handled.contains(it) || self.relayed.contains(it) || own.contains(it)
        };
        assert!(
            previous.iter().all(is_finished),
            "group-order: {text} before {previous:?}"
        );
    }

    /// Returns what has yet to arrive.
    fn missing(&self) -> Vec<String> {
        let mut missing: Vec<_> = self.accepted.difference(&self.handled).cloned().collect();
        let begun: BTreeSet<_> = self.copies.values().flatten().map(|it| it.0).collect();
        for copy in self
            .sent
            .iter()
            .filter(|it| self.transactions[it.0] == Some(true) || begun.contains(&it.0))
        {
            let lacking = COPIES
                .iter()
                .filter(|queue| self.copies.get(*queue).is_none_or(|it| !it.contains(copy)));
            missing.extend(lacking.map(|queue| format!("{copy:?} in {queue}")));
        }
        missing
    }
}

impl<'a> Run<'a> {
    pub fn new(world: &'a World) -> Self {
        Self {
            world,
            model: RefCell::default(),
            is_over: false.into(),
        }
    }

    /// Waits until the cluster accepts messages again, and all have arrived.
    pub async fn finish(&self) {
        let (began, accepted) = (Instant::now(), self.model.borrow().accepted.len());
        while !self.is_over.get() || !self.model.borrow().missing().is_empty() {
            self.is_over
                .set(self.model.borrow().accepted.len() > accepted + 4 * IN_FLIGHT_MAX);
            assert!(
                began.elapsed() < FINISH_MAX,
                "lost-message: {:?} of {accepted}",
                self.model.borrow().missing()
            );
            sleep(Duration::from_millis(200)).await;
        }
        let model = self.model.borrow();
        let committed = model
            .transactions
            .iter()
            .filter(|it| **it == Some(true))
            .count();
        println!(
            "seed {}: {} messages, {committed} commits",
            self.world.seed,
            model.accepted.len()
        );
    }

    /// Sends messages, and after an error again those that were not accepted.
    pub async fn produce(&self, producer: usize) {
        let (mut unaccepted, mut count) = (VecDeque::new(), 0);
        let mut create = || {
            count += 1;
            format!(
                "{producer}.{} {}",
                (count - 1) % GROUPS_PER_PRODUCER,
                (count - 1) / GROUPS_PER_PRODUCER
            )
        };
        loop {
            self.send_all(producer, &mut unaccepted, &mut create).await;
        }
    }

    async fn send_all(
        &self,
        producer: usize,
        unaccepted: &mut VecDeque<String>,
        create: &mut impl FnMut() -> String,
    ) -> Option<()> {
        let mut connection = Connection::open(self.world, &format!("producer-{producer}")).await?;
        connection.client.attach(0, Some(TOPIC), false);
        loop {
            if self.is_over.get() {
                std::future::pending::<()>().await;
            }
            unaccepted
                .extend((unaccepted.len()..self.world.pick(1..=IN_FLIGHT_MAX)).map(|_| create()));
            let send = |it: &String| {
                (
                    connection
                        .client
                        .send(0, it.split(' ').next().expect("a group"), it, None),
                    it.clone(),
                )
            };
            let mut in_flight: BTreeMap<_, _> = unaccepted.iter().map(send).collect();
            for text in &*unaccepted {
                let mut model = self.model.borrow_mut();
                *model.unfinished.entry(text.clone()).or_default() += 1;
            }
            while !in_flight.is_empty() {
                if let Frame::Accepted(first, last) = connection.next().await? {
                    for (_, text) in in_flight.extract_if(first..=last, |_, _| true) {
                        unaccepted.retain(|it| *it != text);
                        self.model.borrow_mut().accepted.insert(text);
                    }
                }
            }
            self.world.sleep(0..600).await;
        }
    }

    /// Accepts the messages of a queue. It sometimes crashes with all that it has prefetched.
    pub async fn consume(&self, queue: &'static str) {
        loop {
            self.consume_until_crash(queue).await;
        }
    }

    async fn consume_until_crash(&self, queue: &'static str) -> Option<()> {
        let (mut connection, credit) = (
            Connection::open(self.world, "consumer").await?,
            self.world.pick([1, 5, 50]),
        );
        connection.client.attach(0, Some(queue), true);
        for count in 0..self.world.pick(20..400) {
            connection.client.flow(0, count, credit, false);
            let Frame::Message(delivery, text) = connection.next().await? else {
                panic!("a consumer gets only messages")
            };
            self.world.sleep(0..30).await;
            let mut model = self.model.borrow_mut();
            if queue == TOPIC {
                model.check_order(&text, &[]);
                model.handled.insert(text);
            } else {
                let (number, text) = text.split_once(':').expect("a transaction and a text");
                let number: usize = number.parse().expect("a number");
                assert_ne!(
                    model.transactions[number],
                    Some(false),
                    "aborted-read: {text}"
                );
                model
                    .copies
                    .entry(queue)
                    .or_default()
                    .insert((number, text.to_owned()));
                model.handled.insert(text.to_owned());
            }
            connection.client.accept(delivery, None);
        }
        // The next message is seen, but not handled.
        connection.next().await.map(drop)
    }

    /// Moves messages to both queues of copies, in transactions.
    pub async fn relay(&self) {
        loop {
            self.relay_until_error().await;
        }
    }

    async fn relay_until_error(&self) -> Option<()> {
        const BATCH: u32 = 4;
        let mut connection = Connection::open(self.world, "relay").await?;
        for (handle, queue) in (0..).zip([Some(COPIES[0]), Some(COPIES[1]), None, Some(TOPIC)]) {
            connection.client.attach(handle, queue, handle == 3);
        }
        for round in 0.. {
            connection.client.declare(2);
            let Frame::Declared(id) = connection.next().await? else {
                panic!("the transaction is not declared")
            };
            let (number, mut own) = (self.model.borrow().transactions.len(), Vec::new());
            self.model.borrow_mut().transactions.push(Some(false));
            connection.client.flow(3, round * BATCH, BATCH, true);
            while let Frame::Message(delivery, text) = connection.next().await? {
                self.model.borrow().check_order(&text, &own);
                // Only the relay checks this: a consumer may have prefetched its copy before the commit.
                let unfinished = self.model.borrow().unfinished[&text];
                assert!(unfinished > 0, "finished-redelivered: {text}");
                connection.client.accept(delivery, Some(&id));
                (0..2).for_each(|handle| {
                    _ = connection.client.send(
                        handle,
                        &text,
                        &format!("{number}:{text}"),
                        Some(&id),
                    )
                });
                own.push(text);
            }
            let commits = !self.world.source.one_in(4);
            if commits {
                let mut model = self.model.borrow_mut();
                model.transactions[number] = None;
                model.sent.extend(own.iter().map(|it| (number, it.clone())));
                model.relayed.extend(own.iter().cloned());
            }
            let request = connection.client.discharge(2, &id, !commits);
            assert_eq!(connection.next().await?, Frame::Accepted(request, request));
            self.model.borrow_mut().transactions[number] = Some(commits);
            for text in own.into_iter().filter(|_| commits) {
                let mut model = self.model.borrow_mut();
                let count = model.unfinished.entry(text).or_default();
                *count = count.saturating_sub(1);
            }
            self.world.sleep(0..300).await;
        }
        None
    }
}
