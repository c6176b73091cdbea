//! Describes what a destructive operation would do, for the CLI's prompts and dry runs and for the
//! console's confirmation pages.
//!
//! Nothing here fails or changes the cluster. A principal may be allowed to delete what it cannot
//! describe, and a partition may be offline, so a missing count is reported as unknown. Counts are
//! differences of offsets, which makes them upper bounds for compacted and transactional topics.

mod configs;
mod count;
mod groups;
mod inspector;
mod positions;
mod retention;
mod summary;
mod topics;

pub use configs::{ConfigScope, of_config_change};
pub use count::{abbreviated, counted};
pub(crate) use groups::of_redrive;
pub use groups::{of_group_config_change, of_group_deletion, of_offset_deletion, of_seek};
use inspector::{Inspector, until};
use ottla_client::Client;
pub use positions::check_trim_position;
pub use summary::Impact;
pub use topics::{of_compaction, of_topic_deletion, of_trim};

/// Returns the impact of an operation whose [effects](Impact::effects) the caller knows. They are
/// part of its fingerprint.
pub async fn of_effects(client: &mut Client, effects: Vec<String>) -> Impact {
    let mut impact = Inspector::new(client).await.impact;
    impact.depend_on(&effects);
    impact.effects = effects;
    impact
}

/// Returns the impact of setting a user's password. It has no effects if the user is new.
pub async fn of_password_change(client: &mut Client, user: &str) -> Impact {
    let mut inspector = Inspector::new(client).await;
    let found = crate::users::describe(inspector.client, Some(user));
    let whose = match until(inspector.deadline, found).await {
        Some(Ok(found)) if found.is_empty() => return inspector.impact,
        Some(Ok(_)) => format!("the existing user {user}"),
        _ => format!("user {user}, if it exists"),
    };
    inspector.impact.effects.push(format!(
        "replace the password of {whose}, which locks out clients that use the old password"
    ));
    inspector.impact
}
