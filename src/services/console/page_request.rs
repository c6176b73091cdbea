//! The request and response types of page handlers.

use std::ops::Range;
use std::rc::Rc;
use std::str::FromStr;
use std::time::Duration;

use bytes::Bytes;
use maud::{Markup, html};
use ottla_admin_client::AdminError;
use ottla_client::Client;
use tokio::time::Instant;

use crate::path_prefix::PathPrefix;
use crate::sessions::Session;
use ottla_http_server::guard::Access;
use ottla_http_server::site::Site;

/// The number of list rows per page.
const ROWS: usize = 50;
/// The broker request timeout for read-only pages.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct PageRequest {
    pub(super) site: Rc<Site>,
    pub(super) session: Rc<Session>,
    pub(super) access: Access,
    /// Whether the browser uses TLS, either to this port or to a proxy in front of it.
    pub(super) has_tls: bool,
    pub(super) prefix: PathPrefix,
    /// The path without the prefix.
    pub(super) path: String,
    /// The query parameters of a GET request, or the form fields of a POST request.
    pub(super) fields: Vec<(String, String)>,
}

pub(super) enum PageResponse {
    Page {
        title: String,
        /// The buttons beside the title.
        actions: Markup,
        body: Markup,
    },
    /// A change was rejected. The page shows the form again, with its input and the error.
    Rejected {
        title: String,
        actions: Markup,
        body: Markup,
    },
    /// A change has not run. The page shows this confirmation.
    Unconfirmed(Markup),
    /// A change succeeded. The browser is redirected to `next`, which shows `notice`.
    Done {
        notice: String,
        next: String,
    },
    File {
        name: String,
        bytes: Bytes,
    },
}

pub(super) type PageResult = Result<PageResponse, AdminError>;

pub(super) fn page(title: impl Into<String>, body: Markup) -> PageResult {
    page_with_actions(title, html! {}, body)
}

pub(super) fn page_with_actions(
    title: impl Into<String>,
    actions: Markup,
    body: Markup,
) -> PageResult {
    Ok(PageResponse::Page {
        title: title.into(),
        actions,
        body,
    })
}

pub(super) fn done(notice: String, next: String) -> PageResult {
    Ok(PageResponse::Done { notice, next })
}

/// Builds the URL of a page. Resource names go in the query string, where browsers do not normalize
/// a name like `..`.
pub(super) fn link(path: &str, fields: &[(&str, &str)]) -> String {
    let query = form_urlencoded::Serializer::new(String::new())
        .extend_pairs(fields)
        .finish();
    if query.is_empty() {
        path.to_owned()
    } else {
        format!("{path}?{query}")
    }
}

impl PageRequest {
    /// Runs read-only work with one of the session's cached clients, or with a new client.
    ///
    /// A client has one request in flight per broker, so a page calls this for work that should run
    /// concurrently with its other requests.
    pub(super) async fn with_client<T>(
        &self,
        work: impl AsyncFnOnce(&mut Client) -> Result<T, AdminError>,
    ) -> Result<T, AdminError> {
        let (mut client, connected) = Box::pin(self.cached_or_new_client()).await?;
        client.set_reads_committed(false);
        let outcome = Box::pin(work(&mut client)).await?;
        self.session.keep_client(client, connected);
        Ok(outcome)
    }

    async fn cached_or_new_client(&self) -> Result<(Client, Instant), AdminError> {
        if let Some((mut client, connected)) = self.session.take_client() {
            let before = client.brokers().clone();
            // Discard the cached client if a broker may have restarted, because its connections
            // would be dead.
            if client.metadata(Some(&[]), false).await.is_ok() && *client.brokers() == before {
                return Ok((client, connected));
            }
        }
        let login = self.session.login.as_ref();
        let client = self.site.connect(login, READ_TIMEOUT).await?;
        Ok((client, Instant::now()))
    }

    /// Returns the raw value of a field, or an empty string if the field is missing.
    pub(super) fn field(&self, name: &str) -> &str {
        self.fields
            .iter()
            .find(|(known, _)| known == name)
            .map_or("", |(_, value)| value)
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.fields.iter().any(|(known, _)| known == name)
    }

    /// Parses a field with one of the CLI's value parsers. The error includes the field name.
    pub(super) fn read<T>(
        &self,
        name: &str,
        read: impl FnOnce(&str) -> Result<T, String>,
    ) -> Result<T, AdminError> {
        read(self.field(name).trim()).map_err(|why| AdminError::Usage(format!("{name}: {why}")))
    }

    /// Parses a field as an integer. Returns `None` if the field is empty.
    pub(super) fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>, AdminError> {
        let number = |text: &str| {
            text.parse()
                .map_err(|_| format!("{text:?} is not an integer in the valid range"))
        };
        self.read(name, |text| {
            Some(text)
                .filter(|text| !text.is_empty())
                .map(number)
                .transpose()
        })
    }

    pub(super) fn required_number<T: FromStr>(&self, name: &str) -> Result<T, AdminError> {
        self.number(name)?
            .ok_or_else(|| AdminError::Usage(format!("{name}: expected a number")))
    }

    /// Returns the URL of this page with the given fields replaced. An empty value removes its
    /// field.
    pub(super) fn with(&self, changed: &[(&str, &str)]) -> String {
        let is_kept =
            |name: &str| name != "done" && changed.iter().all(|(other, _)| *other != name);
        let kept = self
            .fields
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()))
            .filter(|it| is_kept(it.0));
        let fields: Vec<_> = kept
            .chain(changed.iter().copied())
            .filter(|(_, value)| !value.is_empty())
            .collect();
        link(&self.path, &fields)
    }

    /// Returns a predicate that tests whether a name contains the search text in the `find` field,
    /// ignoring case.
    pub(super) fn name_filter(&self) -> impl Fn(&str) -> bool + use<> {
        let wanted = self.field("find").trim().to_lowercase();
        move |name| wanted.is_empty() || name.to_lowercase().contains(&wanted)
    }

    /// Paginates a list. Returns the items on the current page and the pager links.
    pub(super) fn paginate<'a, T>(&self, all: &'a [T]) -> (&'a [T], Markup) {
        let (range, links) = self.page_range(all.len());
        (&all[range], links)
    }

    /// Returns the positions on the current page in a list of `total` items, and the pager links.
    pub(super) fn page_range(&self, total: usize) -> (Range<usize>, Markup) {
        let last = total.div_ceil(ROWS).max(1);
        let number = self.field("page").parse().unwrap_or(1).clamp(1, last);
        let (start, end) = ((number - 1) * ROWS, total.min(number * ROWS));
        let to = |number: usize| self.with(&[("page", &number.to_string())]);
        let links = html! {
            @if last > 1 {
                nav.pager aria-label="Pages" {
                    span { (start + 1) " to " (end) " of " (total) }
                    @if number > 1 { a href=(to(number - 1)) rel="prev" { "Previous" } }
                    @if number < last { a href=(to(number + 1)) rel="next" { "Next" } }
                }
            }
        };
        (start..end, links)
    }

    /// Renders a POST form, or nothing if the user lacks full access.
    pub(super) fn form(&self, action: &str, hidden: &[(&str, &str)], controls: &Markup) -> Markup {
        html! { @if self.access == Access::Full { (self.any_form(action, hidden, controls)) } }
    }

    pub(super) fn any_form(
        &self,
        action: &str,
        hidden: &[(&str, &str)],
        controls: &Markup,
    ) -> Markup {
        html! {
            form method="post" action=(action) {
                input type="hidden" name="token" value=(self.session.token);
                @for (name, value) in hidden { input type="hidden" name=(name) value=(value); }
                (controls)
            }
        }
    }

    /// Renders a search form that filters this page's list by name, and keeps its sort order.
    pub(super) fn search_form(&self, label: &str, more: &Markup) -> Markup {
        html! {
            form.search role="search" action=(self.path) {
                input type="search" name="find" value=(self.field("find")) aria-label=(label) placeholder=(label);
                @for name in ["sort", "order"] {
                    @if self.has(name) { input type="hidden" name=(name) value=(self.field(name)); }
                }
                (more)
                button { "Find" }
            }
        }
    }
}
