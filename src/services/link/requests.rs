//! Carries out the operator's requests. Any broker can.

mod configure;
mod decision;
mod demotions;
mod failover;
mod promote;
mod release;
mod resync;
mod reverse;
mod rollback;

use configure::{alter, create, delete, set_paused};
use decision::Decision;
use ottla_admin_client::links::{Action, LinkRequest, Outcome};

use crate::environment::{Environment, find_link};
use crate::error::{Error, Result};

const NAME_BYTES_MAX: usize = 64;

pub(crate) async fn handle(
    environment: &Environment,
    LinkRequest {
        link: name,
        action,
        dry_run,
    }: LinkRequest,
) -> Result<Outcome> {
    // The name becomes a file name and a metric label.
    let is_plain = |it: u8| it.is_ascii_alphanumeric() || b"-_".contains(&it);
    if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.bytes().all(is_plain) {
        return Err(Error::invalid(format!(
            "a link's name must have 1 to {NAME_BYTES_MAX} letters, digits, hyphens or underscores"
        )));
    }
    if !environment.context.controller.catch_up_soon().await {
        return Err(Error::unavailable("the controller is not available"));
    }
    let link = environment.read(|it| find_link(it, &name).cloned());
    let (outcome, decide): (_, Decision) = match action {
        Action::Create(settings) => create(environment, name, settings).await?,
        Action::Alter(settings) => alter(environment, link?, settings).await?,
        Action::Pause => (Outcome::default(), set_paused(name, true)),
        Action::Resume => (Outcome::default(), set_paused(name, false)),
        Action::Promote(options) => promote::decide(environment, link?, options).await?,
        Action::Failover(options) => failover::decide(environment, link?, options).await?,
        Action::Reverse(topics) => {
            Box::pin(reverse::decide(environment, name, link.ok(), topics)).await?
        }
        Action::Rollback(topics) => Box::pin(rollback::decide(environment, link?, topics)).await?,
        Action::Resync(topics) => resync::decide(environment, link?, topics).await?,
        Action::Release(topics) => {
            return release::run(environment, &link?, &topics, dry_run).await;
        }
        Action::Delete => (Outcome::default(), Box::new(move |it| delete(it, &name))),
    };
    match dry_run || !outcome.blockers.is_empty() {
        true => drop(environment.read(|it| decide(it))?),
        false => environment.commit(&*decide).await?,
    }
    Ok(outcome)
}
