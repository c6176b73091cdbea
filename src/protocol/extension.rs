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
