//! The path of every destructive command: show the impact, stop for a dry run, and ask on a
//! terminal.

use std::io::{self, IsTerminal};

use crate::connect::{Connect, Failure, Format};
use crate::notice;
use crate::output::{print_json, print_stderr};
use ottla_base::printable::shown;
use ottla_client::Client;
use rustix::process::getpgrp;
use rustix::termios::tcgetpgrp;
use serde_json::json;

use ottla_admin_client::impact::{self, Impact};

/// The flags of a destructive command.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Consent {
    /// Show what would be lost, without changing anything.
    #[arg(long)]
    pub dry_run: bool,
    /// Do not ask for confirmation on a terminal. OTTLA_YES=1 also disables the question.
    #[arg(long)]
    pub yes: bool,
    /// Whether the command line already expresses consent, as `--apply` does.
    #[arg(skip)]
    is_explicit: bool,
}

/// An impact that has been shown, and not declined.
pub struct Reviewed {
    /// What the operation does.
    pub impact: Impact,
    /// Whether a person has confirmed it, which may have taken any amount of time.
    pub was_asked: bool,
}

impl Consent {
    /// Returns the consent for a command that never asks, because only a dedicated flag makes it
    /// destructive.
    #[must_use]
    pub fn given(dry_run: bool) -> Self {
        Self {
            dry_run,
            yes: true,
            is_explicit: true,
        }
    }

    /// Returns the consent for a command that has only the flag `--yes`.
    #[must_use]
    pub fn unless(yes: bool) -> Self {
        Self {
            dry_run: false,
            yes,
            is_explicit: false,
        }
    }

    /// If `is_explicit` is set, only an implausible position needs a confirmation.
    #[must_use]
    pub fn explicit_if(self, is_explicit: bool) -> Self {
        Self {
            is_explicit,
            ..self
        }
    }

    /// Returns the consent for a command that is a dry run without `--apply`.
    #[must_use]
    pub fn with_apply(mut self, apply: bool) -> Self {
        self.dry_run |= !apply;
        self.explicit_if(true)
    }

    /// Returns whether a person can be asked. A script inherits its caller's terminal, so a
    /// redirected stream or a background job counts as a script.
    #[must_use]
    pub fn is_interactive(self) -> bool {
        let variable = std::env::var("OTTLA_YES").unwrap_or_default();
        !self.yes
            && !["1", "true", "yes"].contains(&&*variable.trim().to_lowercase())
            && io::stdout().is_terminal()
            && io::stderr().is_terminal()
            && tcgetpgrp(io::stdin()).is_ok_and(|foreground| foreground == getpgrp())
    }

    /// Connects to the cluster.
    ///
    /// # Errors
    /// Except in a dry run, also fails if the settings name two different clusters.
    pub async fn connect(self, connect: &Connect) -> Result<Client, Failure> {
        match self.dry_run {
            true => Box::pin(connect.client()).await,
            false => Box::pin(connect.client_for_change()).await,
        }
    }

    /// Prints the impact that `assess` returns to stderr, and asks if something would be lost. In
    /// a dry run, the caller must then change nothing.
    ///
    /// # Errors
    /// Fails if the person declines, or if the impact's fingerprint has changed in the meantime.
    pub async fn review(
        self,
        client: &mut Client,
        assess: impl AsyncFn(&mut Client) -> Impact,
    ) -> Result<Reviewed, Failure> {
        let impact = Box::pin(assess(client)).await;
        self.print(&impact);
        let was_asked = !self.dry_run
            && !impact.effects.is_empty()
            && (!self.is_explicit || impact.has_implausible_position)
            && self.is_interactive();
        if was_asked {
            // A stray word, as in `topic delete records orders`, is taken as one more name.
            for name in &impact.missing {
                notice!("ottla: warning: {} does not exist", shown(name));
            }
            ask()?;
            // Brokers close idle connections. After a failed request, the client reconnects.
            client.disconnect();
            if client.metadata(Some(&[]), false).await.is_err() {
                client.metadata(Some(&[]), false).await?;
            }
            if Box::pin(assess(client)).await.fingerprint() != impact.fingerprint() {
                let why = "nothing was changed, because what you confirmed is out of date or could \
                           not be checked again; repeat the command";
                return Err(Failure::Rejected(why.to_owned()));
            }
        }
        Ok(Reviewed { impact, was_asked })
    }

    /// Like [`Consent::review`], for [effects](Impact::effects) that the caller knows.
    ///
    /// # Errors
    /// Fails if the person declines, or if the address now leads to another cluster.
    pub async fn review_effects(
        self,
        client: &mut Client,
        effects: impl IntoIterator<Item = String>,
    ) -> Result<Reviewed, Failure> {
        let effects = Vec::from_iter(effects);
        let assess = async |client: &mut Client| impact::of_effects(client, effects.clone()).await;
        self.review(client, assess).await
    }

    fn print(self, impact: &Impact) {
        let cluster = shown(&impact.cluster);
        match (self.dry_run, impact.effects.is_empty()) {
            (true, true) => notice!("ottla: dry run: on {cluster}, nothing would be lost"),
            (true, false) => notice!("ottla: dry run: on {cluster}, this would:"),
            (false, false) => notice!("ottla: on {cluster}, this will:"),
            (false, true) => {}
        }
        for effect in &impact.effects {
            notice!("  {}", shown(effect));
        }
        for warning in &impact.warnings {
            notice!("ottla: warning: {}", shown(warning));
        }
        if let Some(why) = impact.refusal.as_ref().filter(|_| !self.dry_run) {
            notice!("ottla: warning: this is expected to fail: {}", shown(why));
        }
    }
}

impl Reviewed {
    /// Ends the dry run of a command that has no preview of its own.
    ///
    /// # Errors
    /// Fails if the operation would be rejected, or if a named resource does not exist and
    /// `if_exists` is not set.
    pub fn finish_dry_run(&self, format: Format, if_exists: bool) -> Result<(), Failure> {
        let impact = &self.impact;
        if format == Format::Json {
            print_json(&json!({
                "dry_run": true, "cluster": impact.cluster, "effects": impact.effects,
                "warnings": impact.warnings, "missing": impact.missing, "refusal": impact.refusal,
            }))?;
        }
        if let Some(why) = &impact.refusal {
            return Err(Failure::Rejected(format!(
                "this would fail: {}",
                shown(why)
            )));
        }
        match impact.missing.first().filter(|_| !if_exists) {
            Some(it) => Err(Failure::NotFound(format!("{} does not exist", shown(it)))),
            None => Ok(()),
        }
    }
}

fn ask() -> Result<(), Failure> {
    print_stderr("Continue? [y/N] ");
    let (what, mut line) = ("standard input", String::new());
    io::stdin()
        .read_line(&mut line)
        .map_err(|source| Failure::Io { what, source })?;
    match line.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Failure::Rejected(
            "not confirmed, so nothing was changed".to_owned(),
        )),
    }
}
