//! Ends links. A detach is answered once the link's sends and acknowledgements are durable.

use super::common::Ending;
use crate::protocol::Settlement;
use std::sync::Arc;

use super::{Driver, Link};
use crate::fault::Fault;
use crate::protocol::{LinkId, Outcome};

impl Driver {
    /// Serves [`Event::Detach`](crate::protocol::Event::Detach).
    pub(super) fn detach(&mut self, links: &[LinkId], is_closed: bool, has_error: bool) {
        self.detaching = Some((
            links
                .iter()
                .copied()
                .filter(|it| self.links.contains_key(it))
                .collect(),
            None,
        ));
        let is_alone = self.common.isolation.held == 1;
        for &id in links {
            for tag in self.common.protocol.unsent_tags(id) {
                self.settle(Settlement {
                    link: id,
                    tag,
                    outcome: Outcome::Released,
                    transaction: None,
                    unconfirmed: None,
                });
            }
            let default = self.common.protocol.default_outcome(id);
            self.begin_ending(
                id,
                if has_error {
                    Ending::Failed
                } else {
                    Ending::Detached { is_closed, default }
                },
                is_alone,
            );
        }
        self.answer_detach(None, None);
    }

    pub(super) fn fail_link(&mut self, id: LinkId, fault: &Fault) {
        self.common.mark(id);
        if !self.ending.contains_key(&id) {
            tracing::debug!(why = fault.description, "closing an AMQP link");
            self.common.service().metrics().link_errors.inc();
            self.common.protocol.fail_link(id, fault);
            self.end_link(id, Ending::Failed);
        }
    }

    pub(super) fn end_link(&mut self, id: LinkId, ending: Ending) {
        self.begin_ending(id, ending, self.common.isolation.held == 1);
    }

    pub(super) fn end_all_links(&mut self, ending: Ending) {
        let is_alone = self.common.isolation.held == 1;
        // Their messages are then given back like the others.
        self.abandon_transactions();
        for id in self.links.keys().copied().collect::<Vec<_>>() {
            self.begin_ending(id, ending.clone(), is_alone);
        }
    }

    fn begin_ending(&mut self, id: LinkId, ending: Ending, is_alone: bool) {
        let Some(link) = self.links.get_mut(&id) else {
            return;
        };
        match (link, &ending) {
            (Link::Queue(consumer), _) => consumer.end(&ending, is_alone, &mut self.common),
            (Link::Buffered(consumer), Ending::Detached { default, .. }) => {
                let outcome = default.as_ref().filter(|it| **it != Outcome::Failed);
                consumer.end(outcome.unwrap_or(&Outcome::Released), &mut self.common);
            }
            (Link::Buffered(consumer), _) => consumer.end(&Outcome::Failed, &mut self.common),
            (Link::Controller, _) => self.roll_back_all(id),
            (Link::Producer(_) | Link::Lookup(_), _) => {}
        }
        self.ending.entry(id).or_insert(ending);
        self.common.mark(id);
        if let Some(temporary) = self
            .created
            .remove(&id)
            .and_then(|it| self.common.temporaries.remove(&it))
        {
            for consumer in temporary.consumers {
                // A peer that ends several links at once expects no errors for them.
                if !self
                    .detaching
                    .as_ref()
                    .is_some_and(|it| it.0.contains(&consumer))
                {
                    self.fail_link(
                        consumer,
                        &Fault::new(
                            "amqp:resource-deleted",
                            "The temporary destination has been deleted.",
                        ),
                    );
                }
            }
        }
    }

    pub(super) fn remove_if_done(&mut self, id: LinkId) {
        let Some((ending, link)) = self.ending.get(&id).zip(self.links.get(&id)) else {
            return;
        };
        let is_closed = matches!(
            ending,
            Ending::Detached {
                is_closed: true,
                ..
            }
        );
        let (is_quiet, is_enlisted) = match link {
            Link::Producer(producer) => (producer.is_quiet(), false),
            Link::Controller => (!self.transactions.is_discharging(id), false),
            Link::Queue(consumer) => (consumer.is_quiet(), consumer.holds_messages()),
            Link::Buffered(consumer) => (true, consumer.holds_messages()),
            Link::Lookup(_) => (true, false),
        };
        if !is_quiet {
            return;
        }
        if is_enlisted {
            // The link lasts for its transaction, but the peer does not wait for that.
            return self.answer_detach(Some(id), None);
        }
        self.ending.remove(&id);
        self.common.forget_link(id);
        let caller = Arc::clone(&self.common.caller);
        let answer = move |driver: &mut Self, left: Result<(), Fault>| {
            driver.answer_detach(Some(id), left.err())
        };
        match self.links.remove(&id) {
            Some(Link::Queue(consumer)) => self.start(consumer.leave(caller, is_closed), answer),
            Some(Link::Lookup(group)) if is_closed => {
                self.start(async move { caller.unsubscribe(&group).await }, answer)
            }
            _ => answer(self, Ok(())),
        }
    }

    fn answer_detach(&mut self, done: Option<LinkId>, fault: Option<Fault>) {
        if let Some((links, error)) = &mut self.detaching
            && done.is_some_and(|it| links.remove(&it))
        {
            *error = fault;
        }
        if let Some((_, fault)) = self.detaching.take_if(|it| it.0.is_empty()) {
            self.common.protocol.finish_detach(fault.as_ref());
        }
    }
}
