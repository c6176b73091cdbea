//! Named profiles: client properties files under `$XDG_CONFIG_HOME/ottla`.

use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use ottla_config::lenient;

use ottla_notation::suggest::closest;

const EXTENSION: &str = ".properties";
const NAME_MAX: usize = 64;

/// The name of a profile. It has no `.` or `/`, so it can neither leave the directory of the
/// profiles nor be mistaken for a typical file name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProfileName(String);

impl std::str::FromStr for ProfileName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let name = lenient::unquoted(text);
        let is_legal = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
        if name.starts_with(|c: char| c.is_ascii_alphanumeric())
            && name.chars().all(is_legal)
            && name.len() <= NAME_MAX
        {
            return Ok(Self(name.to_owned()));
        }
        Err(format!(
            "expected up to {NAME_MAX} letters, digits, '-' and '_', starting with a letter or digit"
        ))
    }
}

impl std::fmt::Display for ProfileName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

/// The named profiles of the user who runs the command. All errors are messages for that user.
#[derive(Debug)]
pub struct Profiles {
    directory: PathBuf,
}

fn failed(path: &Path, error: &io::Error) -> String {
    format!("{}: {error}", path.display())
}

impl Profiles {
    /// Locates the profiles. Fails if neither `XDG_CONFIG_HOME` nor `HOME` is an absolute path.
    pub fn of_user() -> Result<Self, String> {
        let absolute = |name: &str| {
            let path = std::env::var_os(name).map(PathBuf::from);
            path.filter(|path| path.is_absolute())
        };
        let config = absolute("XDG_CONFIG_HOME")
            .or_else(|| Some(absolute("HOME")?.join(".config")))
            .ok_or("named profiles need XDG_CONFIG_HOME or HOME to be an absolute path")?;
        Ok(Self {
            directory: config.join("ottla/profiles"),
        })
    }

    /// Returns the file of a profile, which need not exist.
    #[must_use]
    pub fn file(&self, name: &ProfileName) -> PathBuf {
        self.directory.join(format!("{name}{EXTENSION}"))
    }

    fn current_file(&self) -> PathBuf {
        self.directory.join("current")
    }

    /// Returns the file of an existing profile. The error suggests a similar name.
    pub fn find(&self, name: &ProfileName) -> Result<PathBuf, String> {
        let file = self.file(name);
        if file.try_exists().map_err(|error| failed(&file, &error))? {
            return Ok(file);
        }
        let names = self.names()?;
        let hint = match closest(&name.0, names.iter().map(|it| it.0.as_str())) {
            Some(similar) => format!("did you mean `{similar}`?"),
            None => "`ottla profile list` shows the profiles".to_owned(),
        };
        Err(format!("profile {name} does not exist; {hint}"))
    }

    /// Returns the names of all profiles in order.
    pub fn names(&self) -> Result<Vec<ProfileName>, String> {
        let entries = match fs::read_dir(&self.directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.map_err(|error| failed(&self.directory, &error))?,
        };
        let name = |entry: fs::DirEntry| {
            let file = entry.file_name();
            file.to_str()?.strip_suffix(EXTENSION)?.parse().ok()
        };
        let mut names: Vec<ProfileName> = entries.flatten().filter_map(name).collect();
        names.sort_unstable();
        Ok(names)
    }

    /// Returns the profile that `ottla profile use` has selected.
    pub fn current(&self) -> Result<Option<ProfileName>, String> {
        let file = self.current_file();
        // A service account often cannot enter the `HOME` that it inherits, and has no profiles.
        if !file.is_file() {
            return Ok(None);
        }
        let name = fs::read_to_string(&file).map_err(|error| failed(&file, &error))?;
        name.parse().map(Some).map_err(|_| {
            format!(
                "{} does not contain a profile name; run `ottla profile use NAME` or `ottla \
                 profile use --none`",
                file.display()
            )
        })
    }

    /// Selects the current profile, or none.
    pub fn set_current(&self, name: Option<&ProfileName>) -> Result<(), String> {
        let file = self.current_file();
        match name {
            Some(name) => self.write(&file, &format!("{name}\n")),
            None => match fs::remove_file(&file) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                removed => removed.map_err(|error| failed(&file, &error)),
            },
        }
    }

    /// Creates or replaces a profile.
    pub fn save(&self, name: &ProfileName, properties: &str) -> Result<(), String> {
        self.write(&self.file(name), properties)
    }

    /// Deletes a profile, and returns whether it was the current one.
    pub fn delete(&self, name: &ProfileName) -> Result<bool, String> {
        let is_current = self.current().ok().flatten().as_ref() == Some(name);
        if is_current {
            self.set_current(None)?;
        }
        let file = self.file(name);
        fs::remove_file(&file).map_err(|error| failed(&file, &error))?;
        Ok(is_current)
    }

    /// Replaces a file atomically. Other users can never read it.
    fn write(&self, file: &Path, text: &str) -> Result<(), String> {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.directory)
            .map_err(|error| failed(&self.directory, &error))?;

        let temporary = self.directory.join(format!(".{:x}", rand::random::<u64>()));
        let written = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&temporary)
            .and_then(|mut new| new.write_all(text.as_bytes()).and_then(|()| new.sync_all()))
            .and_then(|()| fs::rename(&temporary, file));
        written.map_err(|error| {
            let _ = fs::remove_file(&temporary);
            failed(file, &error)
        })
    }
}

/// Returns the file that a value of `--profile` means. An existing file takes precedence over a
/// profile of the same name.
pub(super) fn file_of(given: &Path) -> Result<PathBuf, String> {
    let is_file = given.exists() && !given.is_dir();
    match given.to_str().and_then(|text| text.parse().ok()) {
        Some(name) if !is_file => Profiles::of_user()?.find(&name),
        _ => Ok(given.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_leave_the_directory() {
        for name in [
            "", ".", "..", "../a", "/a", "a/b", "a.b", "-a", "a\0", "a\nb", "ö",
        ] {
            assert!(name.parse::<ProfileName>().is_err(), "{name:?}");
        }
        assert!("a".repeat(65).parse::<ProfileName>().is_err());
        assert_eq!(
            "prod-eu_1\n".parse(),
            Ok(ProfileName("prod-eu_1".to_owned()))
        );
    }
}
