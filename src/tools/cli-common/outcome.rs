//! Combines per-topic or per-partition results into the result of a command.

use crate::connect::Failure;
use crate::notice;
use ottla_client::ClientError;
use ottla_protocol::error_code::ErrorCode;

/// The result for one of several topics or partitions.
pub struct Outcome {
    what: String,
    code: ErrorCode,
    message: Option<String>,
}

impl Outcome {
    /// Creates the outcome for the item `what` from the broker's error code and message.
    pub fn new(what: &str, code: ErrorCode, message: Option<&str>) -> Self {
        Self {
            what: what.to_owned(),
            code,
            message: message.map(ToOwned::to_owned),
        }
    }

    /// Returns the broker's error message, or the description of the error code if there is no
    /// message.
    fn reason(&self) -> &str {
        match self.message.as_deref() {
            Some(message) if !message.is_empty() => message,
            _ => self.code.meaning(),
        }
    }
}

/// Fails if any outcome is an error. With a single outcome, its error is returned. With several,
/// each error is printed to stderr.
pub fn check(verb: &str, outcomes: &[Outcome]) -> Result<(), Failure> {
    let failed: Vec<&Outcome> = outcomes
        .iter()
        .filter(|outcome| outcome.code.is_error())
        .collect();
    let refused = |outcome: &Outcome| ClientError::Refused {
        what: format!("{verb} {}", outcome.what),
        code: outcome.code,
        message: Some(outcome.reason().to_owned()),
    };
    match failed[..] {
        [] => Ok(()),
        [only] if outcomes.len() == 1 => Err(refused(only).into()),
        _ => {
            failed
                .iter()
                .for_each(|outcome| notice!("ottla: {}", refused(outcome)));
            Err(Failure::Partial {
                failed: failed.len(),
                of: outcomes.len(),
            })
        }
    }
}
