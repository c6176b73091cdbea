//! The page for managing users who authenticate with a password.

use maud::{Markup, html};
use ottla_admin_client::AdminError;
use ottla_admin_client::impact;
use ottla_admin_client::users::{delete_password, describe, mechanisms, set_password};
use ottla_client::Client;
use ottla_notation::value;

use crate::confirmation::{Confirmation, PlanResult};
use crate::dialog::dialog;
use crate::page_request::{PageRequest, PageResult, done, link, page_with_actions};
use crate::show::input;
use crate::table::{Column, Table};

/// A user's name and mechanisms.
type Row = (String, String);

pub(crate) async fn show(visit: &PageRequest, client: &mut Client) -> PageResult {
    let (mut all, is_found) = (describe(client, None).await?, visit.name_filter());
    all.retain(|it| is_found(&it.user));
    all.sort_by(|a, b| a.user.cmp(&b.user));
    let (shown, pager) = visit.paginate(&all);

    let rows: Vec<Row> = shown
        .iter()
        .map(|it| (it.user.to_string(), mechanisms(it).join(", ")))
        .collect();
    let columns = vec![
        Column::text("name", "User", |it: &Row| &it.0),
        Column::text("mechanisms", "Mechanisms", |it: &Row| &it.1).with_class("whole"),
        Column::actions(|it: &Row| row_actions(visit, &it.0)),
    ];
    let body = html! {
        p.intro { "Users who authenticate with a password. The list excludes the admin user from the broker configuration, and users who authenticate with a certificate or token." }
        (visit.search_form("Name contains", &html! {}))
        (Table::fixed("Users", columns).render(&rows, "No users found."))
        (pager)
    };
    let create = html! {
        (input("User", "user", "", "")) (password_input())
        button.primary { "Create" }
    };
    let create = dialog(
        "Create user",
        "primary",
        visit.form("/users/set", &[], &create),
    );
    page_with_actions("Users", create, body)
}

fn password_input() -> Markup {
    html! { label { "Password" input type="password" name="password" required autocomplete="new-password"; } }
}

fn row_actions(visit: &PageRequest, user: &str) -> Markup {
    let hidden = [("user", user)];
    html! {
        a.button href=(link("/acls", &[("find", &format!("User:{user}"))])) { "View ACLs" }
        (visit.form("/users/set", &hidden, &html! { button { "Change password" } }))
        (visit.form("/users/delete", &hidden, &html! { button.danger { "Delete" } }))
    }
}

pub(crate) async fn set<'a>(visit: &'a PageRequest, client: &'a mut Client) -> PlanResult<'a> {
    let (name, password) = (visit.read("user", value::user)?, visit.field("password"));
    let impact = impact::of_password_change(client, &name).await;
    let confirmation = Confirmation::new("Set the password", "/users".to_owned(), impact)
        .with_details(password_input());

    Ok(confirmation.plan(async move {
        if password.is_empty() {
            return Err(AdminError::Usage("password: must not be empty".to_owned()));
        }
        set_password(client, &name, password).await?;
        done(
            format!("The password of user {name} was set."),
            "/users".to_owned(),
        )
    }))
}

pub(crate) async fn delete<'a>(visit: &'a PageRequest, client: &'a mut Client) -> PlanResult<'a> {
    let name = visit.read("user", value::user)?;
    let effect = format!("delete user {name}, whose clients can then no longer authenticate");
    let impact = impact::of_effects(client, vec![effect]).await;
    let confirmation = Confirmation::new("Delete user", "/users".to_owned(), impact)
        .with_details(html! { p { "The user's ACLs and quotas are kept." } });

    Ok(confirmation.plan(async move {
        delete_password(client, &name, false).await?;
        done(format!("User {name} was deleted."), "/users".to_owned())
    }))
}
