//! Reads credentials from files and environment variables. No error contains one.

use std::path::Path;

use ottla_config::{Secret, Storage, lenient, reloaded};

/// The process whose credentials are used. `ottla doctor` acts for a broker that may have another
/// environment and user.
pub struct BrokerProcess<'a> {
    /// Returns the value of an environment variable.
    pub variable: &'a dyn Fn(&str) -> Option<String>,
    /// Returns whether the process may read a file.
    pub may_read: &'a dyn Fn(&Path) -> bool,
}

impl BrokerProcess<'_> {
    /// Returns the value of the first of these variables that is set and not empty.
    pub(crate) fn first_of(&self, names: &[&str]) -> Option<String> {
        let values = names.iter().filter_map(|name| (self.variable)(name));
        let mut values = values.map(|value| value.trim().to_owned());
        values.find(|value| !value.is_empty())
    }

    /// Returns the value of a variable that names a file.
    pub(crate) fn file_in(&self, name: &str) -> Result<Option<String>, String> {
        let Some(path) = self.first_of(&[name]) else {
            return Ok(None);
        };
        // The value is omitted, because it may be the file's content.
        match Path::new(&path).is_file() && (self.may_read)(Path::new(&path)) {
            true => Ok(Some(path)),
            false => Err(format!(
                "storage.credentials: {name} does not name a file that the broker can read"
            )),
        }
    }

    /// Returns the secret that `storage.secret_key` refers to.
    pub(crate) fn secret_key(&self, storage: &Storage) -> Result<Option<String>, String> {
        let text = match &storage.secret_key {
            None => return Ok(None),
            Some(Secret::Env(name)) => (self.variable)(name).ok_or(Secret::NOT_SET.to_owned()),
            Some(Secret::File(path)) if !(self.may_read)(path) => {
                Err(format!("the broker's user may not read {}", path.display()))
            }
            Some(Secret::File(path)) => reloaded::read(path).and_then(|bytes| {
                lenient::decode(&bytes).map_err(|_| "the file is not UTF-8".to_owned())
            }),
        };
        match text.as_deref().map(str::trim) {
            Ok("") => Err("storage.secret_key: the secret is empty".to_owned()),
            Ok(secret) => Ok(Some(secret.to_owned())),
            Err(why) => Err(format!("storage.secret_key: {why}")),
        }
    }
}
