//! What `ottla migrate copy` did with each definition.

use std::collections::{BTreeMap, BTreeSet};

use clap::ValueEnum;
use ottla_admin_client::impact::abbreviated;
use ottla_base::printable::shown;
use ottla_client::ClientError;
use serde_json::{Value, json};

use crate::plan::Answer;

/// The kinds of definitions, in the order in which they are copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(super) enum Kind {
    Topics,
    GroupConfigs,
    Acls,
    Quotas,
}

impl Kind {
    const fn name(self) -> &'static str {
        match self {
            Self::Topics => "topics",
            Self::GroupConfigs => "group-configs",
            Self::Acls => "acls",
            Self::Quotas => "quotas",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Outcome {
    Created,
    /// The target already has the same definition.
    Unchanged,
    /// The copy is not identical to the source's definition.
    Adjusted,
    /// The target has another value, which is kept.
    Different,
    Skipped,
    Failed,
}

impl Outcome {
    const fn name(self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::Unchanged => "unchanged",
            Self::Adjusted => "adjusted",
            Self::Different => "different",
            Self::Skipped => "skipped",
            Self::Failed => "failed",
        }
    }
}

/// The names of the definitions, grouped by kind, outcome and reason.
#[derive(Debug, Default)]
pub(super) struct Results(BTreeMap<(Kind, Outcome, String), BTreeSet<String>>);

impl Results {
    /// Returns the names that have this result. `reason` may be empty.
    pub(super) fn add(
        &mut self,
        kind: Kind,
        outcome: Outcome,
        reason: impl Into<String>,
    ) -> &mut BTreeSet<String> {
        self.0.entry((kind, outcome, reason.into())).or_default()
    }

    /// Records the target's answer to the creation of one definition.
    pub(super) fn add_answer(&mut self, kind: Kind, answer: Answer) {
        let names = match ClientError::check(
            "rejected by the target",
            answer.code,
            answer.message.as_deref(),
        ) {
            Ok(()) => self.add(kind, Outcome::Created, ""),
            Err(error) => self.add(kind, Outcome::Failed, error.to_string()),
        };
        names.insert(answer.name);
    }

    pub(super) fn has_failures(&self) -> bool {
        self.0
            .keys()
            .any(|(_, outcome, _)| *outcome == Outcome::Failed)
    }

    pub(super) fn text(&self, dry_run: bool) -> String {
        let mut text = format!("{:<15}{:<11}{:<7}NAMES\n", "KIND", "RESULT", "COUNT");
        for ((kind, outcome, reason), names) in &self.0 {
            let outcome = match outcome {
                Outcome::Created if dry_run => "to create",
                other => other.name(),
            };
            let count = if names.is_empty() {
                "-".to_owned()
            } else {
                names.len().to_string()
            };
            let details = [abbreviated(names.iter()), reason.clone()];
            let details: Vec<_> = details
                .iter()
                .filter(|it| !it.is_empty())
                .map(|it| shown(it))
                .collect();
            let details = details.join(&format!("\n{:33}", ""));
            text += &format!("{:<15}{outcome:<11}{count:<7}{details}\n", kind.name());
        }
        if dry_run {
            text += "\nThis was a dry run; nothing was changed.\n";
        }
        text
    }

    pub(super) fn json(&self, dry_run: bool) -> Value {
        let results = self.0.iter().map(|((kind, outcome, reason), names)| {
            json!({"kind": kind.name(), "result": outcome.name(), "names": names,
                   "reason": Some(reason).filter(|it| !it.is_empty())})
        });
        json!({"applied": !dry_run, "results": results.collect::<Vec<_>>()})
    }
}
