//! Checks the schemas of another registry.

use ottla_admin_client::impact::counted;
use ottla_admin_client::registry::Registry;
use ottla_cli_common::connect::Failure;
use ottla_notation::units::in_units;
use ottla_state::schemas::REGISTRY_BYTES_MAX;

use super::findings::{Check, Findings};
use crate::migrate::inventory::Inventory;
use crate::schema::survey::survey;

const IMPORT: &str = "Run `ottla schema import` before any serializer uses Ottla's registry, or \
                      keep your registry.";

pub(super) async fn check(registry: &mut dyn Registry, findings: &mut Findings) {
    let found = match survey(registry).await {
        Ok(found) => found,
        Err(error) => {
            let message = format!("Could not read the schemas: {}.", Failure::from(error));
            let fix = "Check --source-registry and the --registry-* flags.";
            findings.unchecked(Check::Unread, message, fix);
            return;
        }
    };

    let (versions, bytes) = (
        counted(found.versions, "schema version"),
        in_units(found.bytes as u64),
    );
    findings.note(
        Check::Schemas,
        format!("The registry has {versions} with {bytes}."),
        IMPORT,
    );
    if found.bytes > REGISTRY_BYTES_MAX {
        let message = format!(
            "Ottla's registry holds at most {}.",
            in_units(REGISTRY_BYTES_MAX as u64)
        );
        findings.blocker(
            Check::Schemas,
            message,
            "Delete schemas permanently, or keep your registry.",
        );
    }
    for problem in found.invalid {
        let message = "Ottla cannot parse these schemas, so they cannot be imported.";
        let fix = "Delete them permanently if no record uses them, or keep your registry.";
        findings
            .blocker(Check::Schemas, message, fix)
            .insert(problem);
    }
}

/// Points out a registry that was not checked.
pub(super) fn check_topic(inventory: &Inventory, findings: &mut Findings) {
    if inventory.topics.contains_key("_schemas") {
        let message = "The topic _schemas belongs to a schema registry. Pass --source-registry URL \
                       to check its schemas.";
        findings.note(Check::Schemas, message, IMPORT);
    }
}
