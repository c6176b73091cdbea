//! Shows how far long work has come and how long the rest takes: on standard error, and only if that is a terminal.

use std::io::Read;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressFinish, ProgressStyle};

const BYTES: &str = "{prefix} [{wide_bar}] {binary_bytes} of {binary_total_bytes}, {eta} left";
const BYTES_SO_FAR: &str = "{prefix} {binary_bytes}, {binary_bytes_per_sec}";
const COUNT: &str = "{prefix} [{wide_bar}] {human_pos} of {human_len}, {eta} left";

/// One line, which appears with the first step and is erased when the last clone is dropped.
#[derive(Clone, Debug)]
pub(super) struct Progress(ProgressBar);

impl Progress {
    /// For work on so many bytes. Without a total, as for a pipe, there is no time left to show.
    pub(super) fn bytes(what: &str, total: Option<u64>) -> Self {
        Self::new(what, total, if total.is_some() { BYTES } else { BYTES_SO_FAR })
    }

    /// For so many steps.
    pub(super) fn count(what: &str, total: u64) -> Self {
        Self::new(what, Some(total), COUNT)
    }

    /// Shows nothing: for a command whose input or output has the terminal.
    pub(super) fn hidden() -> Self {
        Self(ProgressBar::hidden())
    }

    fn new(what: &str, total: Option<u64>, template: &str) -> Self {
        let style = ProgressStyle::with_template(template).expect("a constant template").progress_chars("=> ");
        let bar = ProgressBar::with_draw_target(total, ProgressDrawTarget::stderr());
        Self(bar.with_style(style).with_prefix(what.to_owned()).with_finish(ProgressFinish::AndClear))
    }

    pub(super) fn advance(&self, steps: u64) {
        self.0.inc(steps);
    }

    /// Adds steps to the total.
    pub(super) fn extend(&self, steps: u64) {
        self.0.inc_length(steps);
    }

    /// Returns a reader that advances by each byte that it reads.
    pub(super) fn reading<R: Read>(&self, reader: R) -> impl Read + use<R> {
        self.0.wrap_read(reader)
    }

    /// Prints a message to standard error, terminal or not, without tearing the line.
    pub(super) fn note(&self, message: &str) {
        self.0.suspend(|| eprintln!("ottla: {message}"));
    }

    /// Erases the line now, though a thread still holds a clone.
    pub(super) fn erase(&self) {
        self.0.finish_and_clear();
    }
}
