//! Names that Ottla adds to Kafka's configs and features.

/// The name of the config that lists the super users, separated by semicolons.
pub const SUPER_USERS: &str = "super.users";

/// The name of the feature that holds the cluster version.
pub const LEVEL_FEATURE: &str = "ottla.version";

/// The name of the config that turns on ACL enforcement.
pub const ENFORCE: &str = "ottla.acls.enforce";

/// The `client_software_name` to which ApiVersions also lists the admin API. Other clients may fail
/// on unknown keys.
pub const ADMIN_SOFTWARE_NAME: &str = "ottla";

/// The end of the `client_software_version` with which an operator's tool asks that listings
/// include all tenants.
pub const ALL_TENANTS_SUFFIX: &str = "-all-tenants";

/// The record header with the time before which a share group does not deliver the record.
pub const DELIVER_AT_HEADER: &str = "ottla-deliver-at";

/// The record header with the time after which a share group no longer delivers the record.
pub const EXPIRES_AT_HEADER: &str = "ottla-expires-at";
/// The header from which the AMQP port rebuilds a message.
pub const AMQP_HEADER: &str = "ottla-amqp";

/// The record header that names the only share group that receives a redriven dead letter.
pub const REDRIVE_GROUP_HEADER: &str = "ottla-redrive-group";

/// The record header with the ID of the only topic in which [`REDRIVE_GROUP_HEADER`] applies.
pub const REDRIVE_TOPIC_HEADER: &str = "ottla-redrive-topic-id";

/// The record header with the position of the dead letter that a record was redriven from.
pub const REDRIVE_LETTER_HEADER: &str = "ottla-redrive-letter";

/// The prefix of the headers that a redrive adds.
pub const REDRIVE_HEADER_PREFIX: &str = "ottla-redrive-";

/// The prefix of the headers that describe the origin of a dead letter (KIP-1191).
pub const DEAD_LETTER_HEADER_PREFIX: &str = "__dlq.errors.";
