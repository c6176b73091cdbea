//! The topic configs of tiered storage, and Kafka's rules for combining them.

use std::collections::BTreeMap;

type Values = BTreeMap<String, String>;

/// The name of the topic config that enables tiered storage.
pub const REMOTE_ENABLE: &str = "remote.storage.enable";
/// The name of the topic config that stops uploads.
pub const COPY_DISABLE: &str = "remote.log.copy.disable";
/// The name of the topic config that allows disabling tiered storage.
pub const DELETE_ON_DISABLE: &str = "remote.log.delete.on.disable";
/// The name of the topic config that includes a compacted topic in backups.
pub const BACKUP_ENABLE: &str = "ottla.backup.enable";

/// The default of `retention.ms`.
pub(super) const DEFAULT_RETENTION_MS: &str = "604800000";
/// The local retention that means the same as the total retention.
const SAME_AS_TOTAL: i64 = -2;

/// The tiered storage settings of a topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tiering {
    /// `remote.storage.enable`.
    pub is_enabled: bool,
    /// `remote.log.copy.disable`.
    pub is_copy_disabled: bool,
    /// `local.retention.ms`, or `None` if only the total retention applies.
    pub local_ms: Option<i64>,
    /// `local.retention.bytes`, or `None` if only the total retention applies.
    pub local_bytes: Option<i64>,
}

/// The age or the amount of newer data at which a segment is uploaded, whichever comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyLag {
    /// `remote.copy.lag.ms`, unless it is unlimited.
    pub ms: Option<i64>,
    /// `remote.copy.lag.bytes`, unless it is unlimited.
    pub bytes: Option<i64>,
}

impl CopyLag {
    /// Returns `None` if uploads do not wait. `number` returns a config's effective value.
    pub(super) fn resolve(number: impl Fn(&str) -> i64) -> Option<Self> {
        let lag = |unit: &str| {
            let local = match number(&format!("local.retention.{unit}")) {
                SAME_AS_TOTAL => number(&format!("retention.{unit}")),
                local => local,
            };
            let lag = number(&format!("remote.copy.lag.{unit}"));
            Some(if lag < 0 { local } else { lag }).filter(|lag| *lag >= 0)
        };
        // With the default of 0 ms, a size alone has no effect, as in Kafka.
        let (ms, bytes) = (lag("ms"), lag("bytes"));
        (ms != Some(0) && bytes != Some(0) && ms.or(bytes).is_some()).then_some(Self { ms, bytes })
    }
}

fn is_set(topic: &Values, name: &str) -> bool {
    let value = topic.get(name);
    value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

/// Returns whether a topic with these configs is tiered.
#[must_use]
pub fn is_enabled(topic: &Values) -> bool {
    is_set(topic, REMOTE_ENABLE)
}

/// Validates the change of a topic's configs from `present` to `topic`. `defaults` are the
/// cluster-wide defaults. The messages are Kafka's.
pub(crate) fn check(present: &Values, topic: &Values, defaults: &Values) -> Result<(), String> {
    if !is_enabled(topic) {
        if is_enabled(present) && !is_set(topic, DELETE_ON_DISABLE) {
            return Err(format!(
                "It is invalid to disable remote storage without deleting remote data. If you want \
                 to keep the remote data and turn to read only, please set \
                 `{REMOTE_ENABLE}=true,{COPY_DISABLE}=true`. If you want to disable remote storage \
                 and delete all remote data, please set \
                 `{REMOTE_ENABLE}=false,{DELETE_ON_DISABLE}=true`."
            ));
        }
        return Ok(());
    }

    let text = |name: &str| {
        let value = topic.get(name);
        let value = value.or_else(|| defaults.get(&format!("log.{name}")));
        value.map(|value| value.trim())
    };
    if text("cleanup.policy").is_some_and(|it| it.split(',').any(|it| it.trim() == "compact")) {
        let why = "Remote log storage only supports topics with cleanup.policy=delete or \
                   cleanup.policy being an empty list.";
        return Err(why.to_owned());
    }

    let number = |name: &str, default: &str| text(name).unwrap_or(default).parse::<i64>().ok();
    for (name, default) in [
        ("retention.bytes", "-1"),
        ("retention.ms", DEFAULT_RETENTION_MS),
    ] {
        let total = number(name, default).unwrap_or(-1);
        let local = number(&format!("local.{name}"), "").unwrap_or(SAME_AS_TOTAL);
        // The controller does not know the defaults in the brokers' config files.
        let hint = match text(name) {
            Some(_) => String::new(),
            None => format!(" (Set {name} on the topic.)"),
        };
        check_retention(name, total, local, is_set(topic, COPY_DISABLE))
            .map_err(|why| format!("{why}{hint}"))?;

        let lag_name = name.replace("retention", "remote.copy.lag");
        let (lag, kept) = (
            number(&lag_name, "").unwrap_or(0),
            if local == SAME_AS_TOTAL { total } else { local },
        );
        if (0..lag).contains(&kept) {
            // The total retention is the limit only if there is no local one.
            let hint = if local == SAME_AS_TOTAL { &*hint } else { "" };
            return Err(format!(
                "Invalid value {lag} for configuration {lag_name}: Value must not be more than the \
                 local retention, {kept}.{hint}"
            ));
        }
    }
    Ok(())
}

fn check_retention(name: &str, total: i64, local: i64, is_read_only: bool) -> Result<(), String> {
    let invalid = |must: String| {
        Err(format!(
            "Invalid value {local} for configuration local.{name}: Value must not {must}"
        ))
    };
    match local {
        SAME_AS_TOTAL => Ok(()),
        -1 if total >= 0 => invalid(format!("be -1 as {name} value is set as {total}.")),
        _ if total >= 0 && local > total => {
            invalid(format!("be more than {name} property value: {total}"))
        }
        _ if is_read_only && local != total => Err(format!(
            "When `{COPY_DISABLE}` is set to true, the `local.{name}` and `{name}` must be set to \
             the identical value because there will be no more logs copied to the remote storage."
        )),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_copy_lag_gets_the_retention_hint_only_if_that_is_its_limit() {
        for (local, ending) in [
            ("1000", "local retention, 1000."),
            ("-2", "604800000. (Set retention.ms on the topic.)"),
        ] {
            let configs = [
                (REMOTE_ENABLE, "true"),
                ("remote.copy.lag.ms", "700000000"),
                ("local.retention.ms", local),
            ];
            let topic = Values::from(configs.map(|(name, it)| (name.to_owned(), it.to_owned())));
            let error = check(&topic, &topic, &Values::new()).unwrap_err();
            assert!(error.ends_with(ending), "{error}");
        }
    }
}
