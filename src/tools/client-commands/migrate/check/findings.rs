//! The findings of `ottla migrate check`.

use std::collections::{BTreeMap, BTreeSet};

use clap::ValueEnum;
use ottla_cli_common::exit::Exit;

/// The checks, in the order in which they are printed. Scripts rely on their names, which
/// `docs/guides/migrate-from-kafka.md` lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(super) enum Check {
    Data,
    Partitions,
    TopicConfigs,
    MessageSize,
    MessageFormat,
    ReplicationFactor,
    MinInsyncReplicas,
    UncleanElection,
    TieredStorage,
    TopicDefaults,
    BrokerConfigs,
    Listeners,
    Sasl,
    Kerberos,
    DelegationTokens,
    Authorizer,
    Plugins,
    Acls,
    Users,
    Quotas,
    ConsumerGroups,
    ShareGroups,
    StreamsGroups,
    StreamsState,
    GroupConfigs,
    Transactions,
    ClientMetrics,
    Schemas,
    Unread,
}

impl Check {
    pub(super) fn name(self) -> String {
        let value = self.to_possible_value();
        value.map(|it| it.get_name().to_owned()).unwrap_or_default()
    }

    /// Returns whether the items are settings, which are few and must all be shown.
    pub(super) const fn lists_settings(self) -> bool {
        matches!(
            self,
            Self::TopicDefaults | Self::BrokerConfigs | Self::Listeners | Self::Plugins
        )
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Severity {
    Note,
    /// Works on Ottla, but behaves differently or needs a step in the migration.
    Difference,
    /// Could not be read, so it may hide a blocker.
    Unchecked,
    /// Does not work on Ottla as it is.
    Blocker,
}

impl Severity {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Note => "note",
            Self::Difference => "difference",
            Self::Unchecked => "unchecked",
            Self::Blocker => "blocker",
        }
    }
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Finding {
    pub(super) severity: Severity,
    pub(super) check: Check,
    pub(super) message: String,
    pub(super) fix: String,
}

/// The topics, groups or settings that a finding applies to.
pub(super) type Items = BTreeSet<String>;

/// Findings with the same text are merged, so that one finding covers any number of topics.
#[derive(Debug, Default)]
pub(super) struct Findings {
    pub(super) all: BTreeMap<Finding, Items>,
    accepted: Vec<Check>,
}

impl Findings {
    /// Adds a finding unless it exists, and returns its items.
    pub(super) fn add(
        &mut self,
        severity: Severity,
        check: Check,
        message: impl Into<String>,
        fix: impl Into<String>,
    ) -> &mut Items {
        let finding = Finding {
            severity,
            check,
            message: message.into(),
            fix: fix.into(),
        };
        self.all.entry(finding).or_default()
    }

    pub(super) fn note(
        &mut self,
        check: Check,
        message: impl Into<String>,
        fix: impl Into<String>,
    ) -> &mut Items {
        self.add(Severity::Note, check, message, fix)
    }

    pub(super) fn difference(
        &mut self,
        check: Check,
        message: impl Into<String>,
        fix: impl Into<String>,
    ) -> &mut Items {
        self.add(Severity::Difference, check, message, fix)
    }

    pub(super) fn unchecked(
        &mut self,
        check: Check,
        message: impl Into<String>,
        fix: impl Into<String>,
    ) -> &mut Items {
        self.add(Severity::Unchecked, check, message, fix)
    }

    pub(super) fn blocker(
        &mut self,
        check: Check,
        message: impl Into<String>,
        fix: impl Into<String>,
    ) -> &mut Items {
        self.add(Severity::Blocker, check, message, fix)
    }

    /// Excludes the findings of these checks from the counts and the exit code.
    pub(super) fn accept(&mut self, checks: &[Check]) {
        self.accepted.extend(checks);
    }

    pub(super) fn is_accepted(&self, finding: &Finding) -> bool {
        self.accepted.contains(&finding.check)
    }

    pub(super) fn count(&self, severity: Severity) -> usize {
        let counts = |it: &&Finding| it.severity == severity && !self.is_accepted(it);
        self.all.keys().filter(counts).count()
    }

    pub(super) fn exit(&self) -> Exit {
        match [Severity::Blocker, Severity::Unchecked].map(|it| self.count(it)) {
            [0, 0] => Exit::Done,
            [0, _] => Exit::Incomplete,
            _ => Exit::Failed,
        }
    }
}
