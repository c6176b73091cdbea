//! The checks of `ottla doctor` and their findings.

use clap::ValueEnum;

/// The checks, in the order in which they are printed. Scripts rely on their names;
/// `docs/guides/diagnostics.md` explains each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Check {
    Config,
    OpenFiles,
    MapCount,
    Memory,
    DataWritable,
    DataOwner,
    DataIdentity,
    LastRun,
    FileSystem,
    FreeRoom,
    DiskSpeed,
    SyncLatency,
    ClockSync,
    ClockSkew,
    Ports,
    Advertised,
    Loopback,
    Seeds,
    BrokerAnswers,
    Health,
    Versions,
    Level,
    BrokerCount,
    Replicas,
    Racks,
    Queues,
    ObjectStore,
    SecurityFiles,
    Certificates,
    SecretModes,
    #[value(name = "strangers")]
    UnauthenticatedAccess,
    Acls,
    AdminPort,
    Cleartext,
    Durability,
    Retention,
    Scrub,
    VerifyPartitions,
    LogLevel,
}

/// The severity of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Severity {
    Ok,
    /// The check could not run.
    Skipped,
    /// Informational; the setting may be intentional.
    Note,
    /// Likely to cause trouble later.
    Warning,
    /// The broker does not start, does not serve, or loses data.
    Problem,
}

impl Severity {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Skipped => "skipped",
            Self::Note => "note",
            Self::Warning => "warning",
            Self::Problem => "problem",
        }
    }
}

/// One result of a check. A check may have several.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Finding {
    pub(crate) check: Check,
    pub(super) severity: Severity,
    /// A description of what the check observed, or why it was skipped.
    pub(crate) message: String,
    /// The command or configuration change that fixes the finding.
    pub(super) fix: Option<String>,
}

/// A collected value, or the reason why it could not be collected.
pub(super) type Observation<T> = Result<T, String>;

impl Check {
    pub(super) fn name(self) -> String {
        self.to_possible_value()
            .map(|value| value.get_name().to_owned())
            .unwrap_or_default()
    }

    pub(super) fn ok(self, message: impl Into<String>) -> Finding {
        Finding {
            check: self,
            severity: Severity::Ok,
            message: message.into(),
            fix: None,
        }
    }

    pub(super) fn skipped(self, why: impl Into<String>) -> Finding {
        Finding {
            check: self,
            severity: Severity::Skipped,
            message: why.into(),
            fix: None,
        }
    }

    pub(super) fn finding(
        self,
        severity: Severity,
        message: impl Into<String>,
        fix: impl Into<String>,
    ) -> Finding {
        Finding {
            check: self,
            severity,
            message: message.into(),
            fix: Some(fix.into()),
        }
    }

    pub(super) fn warning(self, message: impl Into<String>, fix: impl Into<String>) -> Finding {
        self.finding(Severity::Warning, message, fix)
    }

    pub(super) fn problem(self, message: impl Into<String>, fix: impl Into<String>) -> Finding {
        self.finding(Severity::Problem, message, fix)
    }

    /// Evaluates a collected value with `judge`. If the value could not be collected, the check is
    /// reported as skipped, never as passed.
    pub(super) fn of<T>(
        self,
        observation: &Observation<T>,
        judge: impl FnOnce(&T) -> Finding,
    ) -> Finding {
        observation
            .as_ref()
            .map_or_else(|why| self.skipped(why), judge)
    }

    /// Returns `found`, or a single passing finding with the text `message` if `found` is empty.
    pub(super) fn or_ok(self, found: Vec<Finding>, message: impl Into<String>) -> Vec<Finding> {
        if found.is_empty() {
            vec![self.ok(message)]
        } else {
            found
        }
    }
}

/// Joins the first few names and appends the number of omitted names.
pub(super) fn abbreviated_list(names: &[impl AsRef<str>]) -> String {
    ottla_admin_client::impact::abbreviated(names.iter())
}
