//! The page for managing users who authenticate with a password.

use maud::html;
use ottla_admin::users::{delete_password, describe, mechanisms, set_password};
use ottla_client::Client;
use ottla_command::connect::Failure;
use ottla_command::value;

use crate::page_request::{PageRequest, PageResult, done, link, page};
use crate::show::{input, table};

pub(crate) async fn show(visit: &PageRequest, client: &mut Client) -> PageResult {
    let (mut all, is_found) = (describe(client, None).await?, visit.name_filter());
    all.retain(|it| is_found(&it.user));
    all.sort_by(|a, b| a.user.cmp(&b.user));
    let (shown, pager) = visit.paginate(&all);

    let rows = html! {
        @for it in shown {
            tr {
                td { bdi { (it.user.as_str()) } } td { (mechanisms(it).join(", ")) }
                td { a href=(link("/acls", &[("find", &format!("User:{}", it.user))])) { "ACLs" } }
            }
        }
    };
    let set = html! {
        (input("User", "user", "", ""))
        label { "Password" input type="password" name="password" required autocomplete="new-password"; }
        button { "Set the password" }
    };
    let delete =
        html! { (input("User (ACLs and quotas are kept)", "user", "", "")) button { "Delete" } };
    let body = html! {
        (visit.search_form("Name contains", &html! {}))
        (table("Users", &["User", "Mechanisms", "More"], &rows, "No users found."))
        (pager)
        p.quiet { "This list excludes the admin user from the broker configuration, and users who authenticate with a certificate or token." }
        (visit.collapsed_form("Create a user, or change a password", "/users/set", &[], &set))
        (visit.collapsed_form("Delete a user", "/users/delete", &[], &delete))
    };
    page("Users", body)
}

pub(crate) async fn set(visit: &PageRequest, client: &mut Client) -> PageResult {
    let (name, password) = (visit.read("user", value::user)?, visit.field("password"));
    if password.is_empty() {
        return Err(Failure::Usage("password: must not be empty".to_owned()));
    }
    set_password(client, &name, password).await?;
    done(
        format!("The password of user {name} was set."),
        "/users".to_owned(),
    )
}

pub(crate) async fn delete(visit: &PageRequest, client: &mut Client) -> PageResult {
    let name = visit.read("user", value::user)?;
    delete_password(client, &name, false).await?;
    done(format!("User {name} was deleted."), "/users".to_owned())
}
