//! The console's routes, and the access level that each requires.

use futures::future::LocalBoxFuture;
use ottla_client::Client;

use crate::page_request::{PageRequest, PageResult};
use crate::pages::{
    acls, backups, configs, group, groups, message, messages, overview, partitions, produce,
    queue_create, queues, quotas, reset, slow, subject, subjects, topic, topics, transactions,
    users,
};
use ottla_web::guard::Access;
use ottla_web::guard::Access::{Full, Look};

pub(super) struct Route {
    path: &'static str,
    pub(super) needs: Access,
    pub(super) run: for<'a> fn(&'a PageRequest, &'a mut Client) -> LocalBoxFuture<'a, PageResult>,
}

macro_rules! route {
    ($path:literal, $needs:expr, $run:path) => {
        Route {
            path: $path,
            needs: $needs,
            run: |visit, client| Box::pin($run(visit, client)),
        }
    };
    ($path:literal, $run:path) => {
        route!($path, Full, $run)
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
    route!("/slow", slow::show),
];

/// The POST routes. They all require the session's CSRF token.
static CHANGES: &[Route] = &[
    route!("/topics/create", topics::create),
    route!("/topic/delete", topic::delete),
    route!("/topic/partitions", topic::add_partitions),
    route!("/topic/configs", configs::alter),
    route!("/produce", produce::send),
    route!("/group/reset", reset::apply),
    route!("/group/delete", group::delete),
    route!("/queues/create", queue_create::create),
    route!("/queue/redrive", queues::redrive),
    route!("/partitions/move", partitions::reassign),
    route!("/subject/register", subjects::register),
    route!("/subject/delete", subjects::delete),
    route!("/users/set", users::set),
    route!("/users/delete", users::delete),
    route!("/acls/add", acls::add),
    route!("/acls/delete", acls::delete),
    route!("/quotas/set", quotas::set),
];

pub(super) fn find(path: &str, is_change: bool) -> Option<&'static Route> {
    if is_change { CHANGES } else { PAGES }
        .iter()
        .find(|route| route.path == path)
}
