//! The console's routes, and the access level that each requires.

use crate::pages::amqp;
use futures::future::LocalBoxFuture;
use ottla_client::Client;

use crate::confirmation::PlanResult;
use crate::page_request::{PageRequest, PageResult};
use crate::pages::{
    acls, backups, configs, group, groups, links, message, messages, overview, partitions, produce,
    queue_create, queues, quotas, reset, slow, subject, subjects, tables, tenants, topic, topics,
    transactions, users,
};
use ottla_http_server::guard::Access;
use ottla_http_server::guard::Access::{Full, Look};

pub(super) struct Route {
    path: &'static str,
    pub(super) needs: Access,
    handler: Handler,
}

enum Handler {
    Direct(for<'a> fn(&'a PageRequest, &'a mut Client) -> LocalBoxFuture<'a, PageResult>),
    Confirmed(for<'a> fn(&'a PageRequest, &'a mut Client) -> LocalBoxFuture<'a, PlanResult<'a>>),
}

impl Route {
    pub(super) async fn run(&self, visit: &PageRequest, client: &mut Client) -> PageResult {
        match self.handler {
            Handler::Direct(run) => run(visit, client).await,
            Handler::Confirmed(plan) => plan(visit, client).await?.confirm_or_run(visit).await,
        }
    }
}

macro_rules! route {
    ($path:literal, $needs:expr, $run:path) => {
        Route {
            path: $path,
            needs: $needs,
            handler: Handler::Direct(|visit, client| Box::pin($run(visit, client))),
        }
    };
    ($path:literal, $run:path) => {
        route!($path, Full, $run)
    };
}

/// A route that can delete, skip or replace something.
macro_rules! confirmed_route {
    ($path:literal, $plan:path) => {
        Route {
            path: $path,
            needs: Full,
            handler: Handler::Confirmed(|visit, client| Box::pin($plan(visit, client))),
        }
    };
}

/// The GET routes. They are all read-only.
static PAGES: &[Route] = &[
    route!("/", Look, overview::show),
    route!("/topics", Look, topics::show),
    route!("/topic", Look, topic::show),
    route!("/topic/activity", Look, topic::activity),
    route!("/topic/partitions", Look, topic::partitions),
    route!("/topic/consumers", Look, topic::consumers),
    route!("/topic/configs", Look, configs::of_topic),
    route!("/groups", Look, groups::show),
    route!("/group", Look, group::show),
    route!("/queues", Look, queues::list),
    route!("/queue", Look, queues::show),
    route!("/partitions", Look, partitions::show),
    route!("/transactions", Look, transactions::show),
    route!("/broker", configs::of_broker),
    // The store's location and errors are as private as the broker configs.
    route!("/backups", backups::show),
    // A link's problems name the source's addresses, users and ACLs.
    route!("/links", links::show),
    route!("/tables", tables::show),
    route!("/tenants", tenants::show),
    route!("/views", tenants::show_views),
    route!("/messages", messages::show),
    route!("/message", message::show),
    route!("/message/value", message::download),
    route!("/produce", produce::show),
    // A schema says what records contain, so it is as private as they are.
    route!("/schemas", subjects::list),
    route!("/topic/subjects", subjects::of_topic),
    route!("/subject", subject::show),
    route!("/subject/schema", subject::download),
    route!("/subject/diff", subject::compare),
    route!("/group/reset", reset::show),
    route!("/users", users::show),
    route!("/acls", acls::show),
    route!("/quotas", quotas::show),
    route!("/amqp", amqp::show),
    route!("/slow", slow::show),
];

/// The POST routes. They all require the session's CSRF token.
static CHANGES: &[Route] = &[
    route!("/topics/create", topics::create),
    confirmed_route!("/topic/delete", topic::delete),
    confirmed_route!("/topic/partitions", topic::add_partitions),
    confirmed_route!("/topic/configs", configs::alter),
    confirmed_route!("/produce", produce::send),
    confirmed_route!("/group/reset", reset::apply),
    confirmed_route!("/group/delete", group::delete),
    confirmed_route!("/queues/create", queue_create::create),
    confirmed_route!("/queue/redrive", queues::redrive),
    confirmed_route!("/partitions/move", partitions::reassign),
    route!("/subject/register", subjects::register),
    confirmed_route!("/subject/delete", subjects::delete),
    confirmed_route!("/users/set", users::set),
    confirmed_route!("/users/delete", users::delete),
    confirmed_route!("/acls/add", acls::add),
    confirmed_route!("/acls/delete", acls::delete),
    confirmed_route!("/quotas/set", quotas::set),
];

pub(super) fn find(path: &str, is_change: bool) -> Option<&'static Route> {
    if is_change { CHANGES } else { PAGES }
        .iter()
        .find(|route| route.path == path)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// These only add something, and never replace what exists.
    const HARMLESS: [&str; 2] = ["/topics/create", "/subject/register"];

    #[test]
    fn every_post_route_is_confirmed_or_listed_as_harmless() {
        for Route { path, handler, .. } in CHANGES {
            let is_confirmed = matches!(handler, Handler::Confirmed(_));
            assert_ne!(
                is_confirmed,
                HARMLESS.contains(path),
                "is {path} destructive?"
            );
        }
    }
}
