//! A value that is parsed from files and reloaded when they change. If the changed files are
//! invalid, the previous value stays in use.

use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_base::sync::Mutex;

use crate::{Secret, lenient};

/// The maximum file size, which is enough for any certificate chain or key set.
pub const FILE_BYTES_MAX: usize = 4 << 20;

type Parse<T> = Box<dyn Fn(&[Vec<u8>]) -> Result<T, String> + Send + Sync>;

/// A value that is parsed from files and can be reloaded when they change.
pub struct Reloaded<T> {
    /// The config key that names the files, for messages.
    key: &'static str,
    paths: Vec<PathBuf>,
    parse: Parse<T>,
    state: Mutex<State<T>>,
}

struct State<T> {
    value: Arc<T>,
    /// The file contents that `value` was parsed from.
    files: Vec<Vec<u8>>,
    /// The error from the last reload, if it failed.
    failure: Option<String>,
}

impl<T> Reloaded<T> {
    /// Reads and parses the files for the first time. Performs blocking I/O.
    pub fn open(
        key: &'static str,
        paths: Vec<PathBuf>,
        parse: impl Fn(&[Vec<u8>]) -> Result<T, String> + Send + Sync + 'static,
    ) -> Result<Self, String> {
        let files = read_all(&paths).map_err(|why| format!("{key}: {why}"))?;
        let value = Arc::new(parse(&files).map_err(|why| format!("{key}: {why}"))?);
        Ok(Self {
            key,
            paths,
            parse: Box::new(parse),
            state: Mutex::new(State {
                value,
                files,
                failure: None,
            }),
        })
    }

    /// Returns the most recent value that was loaded successfully.
    pub fn get(&self) -> Arc<T> {
        Arc::clone(&self.state.lock().value)
    }

    /// Reloads the files and returns `false` if they cannot be used. Performs blocking I/O and must
    /// not be called concurrently.
    pub fn reload(&self) -> bool {
        self.reload_if(|_, _| Ok(()))
    }

    /// Like [`Reloaded::reload`], but `check` can refuse to replace the current value, its first
    /// argument, with a new one. Every later reload asks again.
    pub fn reload_if(&self, check: impl FnOnce(&T, &T) -> Result<(), String>) -> bool {
        let read = read_all(&self.paths).and_then(|files| {
            let is_same = self.state.lock().files == files;
            if is_same {
                Ok(None)
            } else {
                let value = (self.parse)(&files)?;
                check(&self.get(), &value)?;
                Ok(Some((value, files)))
            }
        });
        let failure = read.as_ref().err().cloned();
        let before = std::mem::replace(&mut self.state.lock().failure, failure.clone());
        match read {
            Ok(None) => {}
            Ok(Some((value, files))) => {
                *self.state.lock() = State {
                    value: Arc::new(value),
                    files,
                    failure: None,
                };
                tracing::info!(key = self.key, "reloaded changed files");
            }
            Err(why) if before.is_none_or(|it| !is_same_reason(&it, &why)) => {
                tracing::warn!(
                    key = self.key,
                    why,
                    "failed to reload changed files: the last valid version stays in use"
                );
            }
            Err(_) => {}
        }
        failure.is_none()
    }
}

/// Reads a secret from a file or an environment variable, strips trailing newlines and converts the
/// secret with `make`.
pub fn secret<T>(
    key: &'static str,
    place: &Secret,
    make: impl Fn(&str) -> T + Send + Sync + 'static,
) -> Result<Reloaded<T>, String> {
    checked_secret(key, place, move |text| Ok(make(text)))
}

/// Like [`secret`], for a conversion that can reject the secret.
pub fn checked_secret<T>(
    key: &'static str,
    place: &Secret,
    make: impl Fn(&str) -> Result<T, String> + Send + Sync + 'static,
) -> Result<Reloaded<T>, String> {
    let make = move |text: &str| match text.trim_end_matches(['\r', '\n']) {
        "" => Err("the secret is empty".to_owned()),
        text => make(text),
    };
    match place.clone() {
        Secret::File(path) => Reloaded::open(key, vec![path], move |files| {
            make(&lenient::decode(&files[0]).map_err(|_| "the file is not UTF-8".to_owned())?)
        }),
        Secret::Env(name) => Reloaded::open(key, Vec::new(), move |_| {
            make(&std::env::var(&name).map_err(|_| Secret::NOT_SET.to_owned())?)
        }),
    }
}

/// A reason may include an age, which changes with every reload.
fn is_same_reason(one: &str, other: &str) -> bool {
    let words = |text: &str| text.replace(|it: char| it.is_ascii_digit(), "");
    words(one) == words(other)
}

fn read_all(paths: &[PathBuf]) -> Result<Vec<Vec<u8>>, String> {
    paths.iter().map(|path| read(path)).collect()
}

/// Reads a small file. Error messages include the path.
pub fn read(path: &Path) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    let read = std::fs::File::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes));
    match read {
        Ok(..=FILE_BYTES_MAX) => Ok(bytes),
        Ok(_) => Err(format!(
            "{} is larger than {FILE_BYTES_MAX} bytes",
            path.display()
        )),
        Err(error) => Err(format!("read {}: {error}", path.display())),
    }
}
