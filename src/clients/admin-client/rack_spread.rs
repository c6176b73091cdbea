//! Warns about a cluster that would not survive the loss of a rack.

use ottla_protocol::messages::OttlaDescribeHealthResponse;
use serde_json::{Value, json};

/// How a cluster's brokers and replicas are spread over racks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RackSpread {
    racks: i64,
    brokers_without_rack: i64,
    violations: i64,
    manual_violations: i64,
    has_controller_violation: bool,
}

impl RackSpread {
    /// Returns `None` if no broker has a rack.
    pub(crate) fn of(response: &OttlaDescribeHealthResponse) -> Option<Self> {
        (response.rack_count > 0).then_some(Self {
            racks: response.rack_count,
            brokers_without_rack: response.brokers_without_rack,
            violations: response.rack_violations,
            manual_violations: response.manual_rack_violations,
            has_controller_violation: response.has_controller_rack_violation,
        })
    }

    pub(crate) fn warnings(self) -> Vec<String> {
        let counted = |number: i64, noun: &str| match number {
            1 => format!("1 {noun} has"),
            _ => format!("{number} {noun}s have"),
        };
        let mut warnings = Vec::new();
        let automatic = self.violations.saturating_sub(self.manual_violations);
        if automatic > 0 {
            warnings.push(format!(
                "{} too many replicas in one rack to survive its loss; `ottla cluster balance` \
                 shows the repair",
                counted(automatic, "partition")
            ));
        }
        if self.manual_violations > 0 {
            warnings.push(format!(
                "{} too many replicas in one rack to survive its loss; move them with `ottla \
                 partition reassign`",
                counted(self.manual_violations, "manually assigned partition")
            ));
        }
        if self.has_controller_violation {
            let text = "the controller has too many voters in one rack to survive its loss";
            warnings.push(text.to_owned());
        }
        if self.racks == 2 {
            let text = "the brokers are in two racks; surviving the loss of any rack takes three";
            warnings.push(text.to_owned());
        }
        if self.brokers_without_rack > 0 {
            let brokers = counted(self.brokers_without_rack, "broker");
            warnings.push(format!(
                "{brokers} no rack; set `broker.rack` on every broker"
            ));
        }
        warnings
    }

    pub(crate) fn json(self) -> Value {
        json!({"racks": self.racks, "brokers_without_rack": self.brokers_without_rack,
               "violations": self.violations, "manual_violations": self.manual_violations,
               "has_controller_violation": self.has_controller_violation})
    }
}
