//! Reacts to the events of the brokers, and carries out the requests to stop and start them.

use std::collections::BTreeMap;

use ottla_cli_common::notice;
use rustix::process::Signal;

use super::brokers::{Brokers, Event};
use super::control::{Action, ControlRequest};
use super::error::DevError;
use super::plan::Plan;

/// The state of a cluster that has started.
pub(super) struct Supervisor<'a> {
    plan: &'a Plan,
    /// The request that waits for each broker to exit or to become ready.
    pending: BTreeMap<u16, PendingRequest>,
}

struct PendingRequest {
    request: ControlRequest,
    /// Whether the broker was started for this request. Otherwise it was sent a signal.
    is_starting: bool,
}

impl<'a> Supervisor<'a> {
    pub(super) fn new(plan: &'a Plan) -> Self {
        Self {
            plan,
            pending: BTreeMap::new(),
        }
    }

    pub(super) fn handle_request(&mut self, brokers: &mut Brokers, request: ControlRequest) {
        let (id, count) = (request.broker, self.plan.brokers().count());
        if !(1..=count).contains(&usize::from(id)) {
            return request.respond(Err(format!(
                "the cluster has no broker-{id}: its highest broker id is {count}"
            )));
        }

        let signal = match (request.action, brokers.is_running(id)) {
            (Action::Start | Action::Restart, false) => return self.start(brokers, request),
            (Action::Kill | Action::Stop, false) => {
                return request.respond(Ok(format!("broker-{id} is not running")));
            }
            (Action::Start, true) if self.pending.get(&id).is_none_or(|it| it.is_starting) => {
                return request.respond(Ok(format!("broker-{id} is already running")));
            }
            (Action::Kill, true) => Signal::KILL,
            (Action::Stop | Action::Start | Action::Restart, true) => Signal::TERM,
        };
        brokers.signal(id, signal);
        self.wait(request, false);
    }

    /// Keeps a request until its broker's next event. The newest request takes precedence, so that a
    /// broker that does not stop can be killed.
    fn wait(&mut self, request: ControlRequest, is_starting: bool) {
        let (id, action) = (request.broker, request.action.name());
        let pending = PendingRequest {
            request,
            is_starting,
        };
        if let Some(older) = self.pending.insert(id, pending) {
            let reason = format!("interrupted by `ottla dev {action} {id}`");
            older.request.respond(Err(reason));
        }
    }

    fn start(&mut self, brokers: &mut Brokers, request: ControlRequest) {
        let id = request.broker;
        if let Err(error) = brokers.spawn(self.plan, id) {
            return request.respond(Err(error.to_string()));
        }
        // Without a majority, the broker might wait for the controller indefinitely.
        if brokers.running() * 2 <= self.plan.brokers().count() {
            return request.respond(Ok(format!(
                "broker-{id} is starting (pid {}), but a majority of the brokers is not running yet",
                brokers.pid(id)
            )));
        }
        self.wait(request, true);
    }

    /// Fails when the last broker exits, unless that was requested.
    pub(super) fn handle_event(
        &mut self,
        brokers: &mut Brokers,
        event: Event,
    ) -> Result<(), DevError> {
        let (id, how, tail) = match event {
            Event::Ready { broker } => {
                let text = format!("broker-{broker} is ready (pid {})", brokers.pid(broker));
                notice!("ottla: {text}");
                if self.pending.get(&broker).is_some_and(|it| it.is_starting)
                    && let Some(pending) = self.pending.remove(&broker)
                {
                    pending.request.respond(Ok(text));
                }
                return Ok(());
            }
            Event::Ended {
                broker, how, tail, ..
            } => (broker, how, tail),
        };

        notice!("ottla: broker-{id} exited ({how})");
        let restart = self.plan.control_command("restart", id);
        let hint = format!("to restart broker-{id}, run:\n  {restart}");
        match self.pending.remove(&id) {
            Some(pending) if pending.is_starting => {
                let reason = format!("broker-{id} failed to start ({how}):\n{tail}");
                pending.request.respond(Err(reason));
            }
            Some(PendingRequest { request, .. }) => {
                if matches!(request.action, Action::Start | Action::Restart) {
                    self.start(brokers, request);
                    return Ok(());
                }
                request.respond(Ok(format!("broker-{id} exited ({how}); {hint}")));
            }
            None if brokers.running() == 0 => return Err(DevError::NoneLeft),
            None => {}
        }
        notice!("ottla: {hint}");
        Ok(())
    }
}
