//! Keeps renamed keys in JSON output.

use serde_json::Value;

/// Copies the value of each current key to its deprecated name. `keys` has pairs of
/// `(current, deprecated)`.
#[must_use]
pub fn with_deprecated_keys(mut object: Value, keys: &[(&str, &str)]) -> Value {
    for (current, deprecated) in keys {
        object[*deprecated] = object[*current].clone();
    }
    object
}
