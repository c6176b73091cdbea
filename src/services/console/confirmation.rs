//! The confirmation that every destructive form goes through (decision 39).
//!
//! A destructive handler changes nothing: it returns a [`Plan`]. The confirmation posts the same
//! fields again with the plan's fingerprint, and the new plan runs only if its fingerprint is the
//! same. Nothing is stored in between.

use std::hash::{DefaultHasher, Hash, Hasher};

use futures::future::LocalBoxFuture;
use maud::{Markup, html};
use ottla_admin_client::AdminError;
use ottla_admin_client::impact::Impact;

use crate::page_request::{PageRequest, PageResponse, PageResult};
use crate::show::{input, sentence, with_code};

const FINGERPRINT: &str = "fingerprint";
const TYPED_NAME: &str = "confirm";
/// The fields that a confirmation does not repeat. A password is never written into a page.
const UNREPEATED_FIELDS: [&str; 4] = ["token", "password", FINGERPRINT, TYPED_NAME];

/// What the user sees before a change.
pub(super) struct Confirmation {
    /// The label of the button that confirms.
    button: &'static str,
    cancel_url: String,
    impact: Impact,
    details: Markup,
    /// The kind and the name of a resource whose name must be typed.
    typed_name: Option<(&'static str, String)>,
    /// Whether it replaces a confirmation whose plan is out of date.
    is_repeated: bool,
}

/// A change that has not started.
pub(super) struct Plan<'a> {
    confirmation: Confirmation,
    change: LocalBoxFuture<'a, PageResult>,
}

pub(super) type PlanResult<'a> = Result<Plan<'a>, AdminError>;

impl Confirmation {
    pub(super) fn new(button: &'static str, cancel_url: String, impact: Impact) -> Self {
        Self {
            button,
            cancel_url,
            impact,
            details: html! {},
            typed_name: None,
            is_repeated: false,
        }
    }

    /// Adds markup below the impact. It is part of the fingerprint.
    pub(super) fn with_details(self, details: Markup) -> Self {
        Self { details, ..self }
    }

    pub(super) fn with_typed_name(self, kind: &'static str, name: &str) -> Self {
        let typed_name = Some((kind, name.to_owned()));
        Self { typed_name, ..self }
    }

    /// Returns the plan that runs `change` after this confirmation.
    pub(super) fn plan<'a>(self, change: impl Future<Output = PageResult> + 'a) -> Plan<'a> {
        Plan {
            confirmation: self,
            change: Box::pin(change),
        }
    }

    /// Detects a change of the cluster or the form. It is no secret, and grants no permission.
    fn fingerprint(&self, path: &str, fields: &[(&str, &str)]) -> String {
        let mut hasher = DefaultHasher::new();
        (path, fields, self.impact.fingerprint(), &self.details.0).hash(&mut hasher);
        format!("{:x}", hasher.finish())
    }

    /// Renders the form that posts `fields` to the request's path.
    pub(super) fn render(&self, visit: &PageRequest, fields: &[(&str, &str)]) -> Markup {
        let impact = &self.impact;
        let controls = html! {
            input type="hidden" name=(FINGERPRINT) value=(self.fingerprint(&visit.path, fields));
            @if self.is_repeated {
                p.warning role="alert" { "Nothing was changed, because the previous confirmation is out of date. Check this one." }
            }
            p {
                "In " strong { bdi { (visit.site.cluster) } } " (" (impact.cluster) "), "
                @if impact.effects.is_empty() { "nothing will be lost." } @else { "this will:" }
            }
            @if !impact.effects.is_empty() { ul { @for effect in &impact.effects { li { (effect) } } } }
            @for warning in &impact.warnings { p.warning { (with_code(&sentence(warning))) } }
            @if let Some(why) = &impact.refusal { p.warning { "This is expected to fail: " (why) "." } }
            (self.details)
            @if let Some((kind, _)) = &self.typed_name { (input(&format!("Type the {kind} name to confirm"), TYPED_NAME, "", "")) }
            div.choices { a.button.cancel href=(self.cancel_url) { "Cancel" } button { (self.button) } }
        };
        html! { div #confirmation { (visit.form(&visit.path, fields, &controls)) } }
    }
}

impl Plan<'_> {
    /// Runs the change if it is confirmed or need not be. Otherwise returns the confirmation.
    pub(super) async fn confirm_or_run(mut self, visit: &PageRequest) -> PageResult {
        let fields: Vec<(&str, &str)> = visit
            .fields
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()))
            .filter(|(name, _)| !UNREPEATED_FIELDS.contains(name))
            .collect();
        let confirmation = &mut self.confirmation;
        let may_run = match visit.field(FINGERPRINT) {
            "" => confirmation.impact.effects.is_empty() && confirmation.typed_name.is_none(),
            shown => shown == confirmation.fingerprint(&visit.path, &fields),
        };
        if !may_run {
            confirmation.is_repeated = visit.has(FINGERPRINT);
            return Ok(PageResponse::Unconfirmed(
                confirmation.render(visit, &fields),
            ));
        }

        if let Some((_, name)) = &confirmation.typed_name
            && visit.field(TYPED_NAME).trim() != name.trim()
        {
            return Err(AdminError::Usage(format!(
                "Nothing was deleted: type {name} to confirm."
            )));
        }
        self.change.await
    }
}
