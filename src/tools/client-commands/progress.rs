//! Progress bars for long-running commands. They are drawn on stderr, and only if stderr is a
//! terminal.

use std::io::Read;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressFinish, ProgressStyle};
use ottla_cli_common::notice;

const BYTES: &str = "{prefix} [{wide_bar}] {binary_bytes} of {binary_total_bytes}, {eta} left";
const BYTES_SO_FAR: &str = "{prefix} {binary_bytes}, {binary_bytes_per_sec}";
const COUNT: &str = "{prefix} [{wide_bar}] {human_pos} of {human_len}, {eta} left";

/// A one-line progress bar. It appears on the first update and is erased when the last clone is
/// dropped.
#[derive(Clone, Debug)]
pub(super) struct Progress(ProgressBar);

impl Progress {
    /// Creates a progress bar that counts bytes. If the total is unknown, as for a pipe, the bar
    /// shows no remaining time.
    pub(super) fn bytes(what: &str, total: Option<u64>) -> Self {
        Self::new(
            what,
            total,
            if total.is_some() { BYTES } else { BYTES_SO_FAR },
        )
    }

    /// Creates a progress bar that counts steps.
    pub(super) fn count(what: &str, total: u64) -> Self {
        Self::new(what, Some(total), COUNT)
    }

    /// Creates an invisible progress bar, for a command that uses the terminal for input or output.
    pub(super) fn hidden() -> Self {
        Self(ProgressBar::hidden())
    }

    fn new(what: &str, total: Option<u64>, template: &str) -> Self {
        let style = ProgressStyle::with_template(template)
            .expect("a constant template")
            .progress_chars("=> ");
        let bar = ProgressBar::with_draw_target(total, ProgressDrawTarget::stderr());
        Self(
            bar.with_style(style)
                .with_prefix(what.to_owned())
                .with_finish(ProgressFinish::AndClear),
        )
    }

    pub(super) fn advance(&self, steps: u64) {
        self.0.inc(steps);
    }

    /// Adds steps to the total.
    pub(super) fn extend(&self, steps: u64) {
        self.0.inc_length(steps);
    }

    /// Wraps a reader so that the bytes read advance the progress bar.
    pub(super) fn reading<R: Read>(&self, reader: R) -> impl Read + use<R> {
        self.0.wrap_read(reader)
    }

    /// Prints a message to stderr without garbling the progress bar. The message is printed even if
    /// stderr is not a terminal.
    pub(super) fn note(&self, message: &str) {
        self.0.suspend(|| notice!("ottla: {message}"));
    }

    /// Erases the progress bar now, even if another thread still holds a clone.
    pub(super) fn erase(&self) {
        self.0.finish_and_clear();
    }
}
