//! A button that opens a form in a dialog.

use std::hash::{DefaultHasher, Hash, Hasher};

use maud::{Markup, html};

/// Renders a button that opens `body` in a dialog. `class` is empty or `primary`.
///
/// Renders nothing if `body` is empty, as a form is for a user who may not submit it. The dialog is
/// a popover, which browsers open without a script. The script makes it modal.
pub(super) fn dialog(button: &str, class: &str, body: Markup) -> Markup {
    if body.0.is_empty() {
        return body;
    }

    // An id that depends only on the content stays the same when a live section is refreshed.
    let mut hasher = DefaultHasher::new();
    (button, &body.0).hash(&mut hasher);
    let id = format!("dialog-{:x}", hasher.finish());
    html! {
        button class={ "button " (class) } type="button" popovertarget=(id) aria-haspopup="dialog" { (button) }
        dialog.dialog id=(id) popover="auto" closedby="any" aria-label=(button) {
            div.dialog-title {
                strong { (button) }
                button.close type="button" popovertarget=(id) popovertargetaction="hide" aria-label="Close" { "×" }
            }
            (body)
        }
    }
}
