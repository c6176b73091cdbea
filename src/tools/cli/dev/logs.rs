//! The log files of a local cluster.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use ottla_cli_common::notice;

use super::error::DevError;

/// The size at which a log is renamed to `NAME.log.1`, replacing the previous one.
const FILE_BYTES_MAX: u64 = 16 << 20;
/// The number of lines that are shown when a broker fails.
const TAIL_LINES: usize = 20;

/// A log file of bounded size that also keeps its last lines in memory.
pub(super) struct LogFile {
    name: String,
    path: PathBuf,
    file: File,
    bytes: u64,
    /// Whether every line is also printed to stderr.
    is_shown: bool,
    tail: VecDeque<String>,
}

impl LogFile {
    /// Opens `NAME.log` in `directory` for appending, and creates both if necessary.
    pub(super) fn open(directory: &Path, name: &str, is_shown: bool) -> Result<Self, DevError> {
        let path = directory.join(format!("{name}.log"));
        let opened = fs::create_dir_all(directory).and_then(|()| open_for_append(&path));
        let file = opened.map_err(DevError::io(format!("open {}", path.display())))?;
        Ok(Self {
            name: name.to_owned(),
            bytes: file.metadata().map_or(0, |it| it.len()),
            path,
            file,
            is_shown,
            tail: VecDeque::new(),
        })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the latest warning among the last lines, unless it has been printed already.
    pub(super) fn last_warning(&self) -> Option<&str> {
        let found = self.tail.iter().rfind(|line| line.contains(" WARN "));
        found.map(String::as_str).filter(|_| !self.is_shown)
    }

    pub(super) fn append(&mut self, line: &str) {
        let named = format!("{} | {line}", self.name);
        if self.is_shown {
            notice!("{named}");
        }
        if self.tail.len() == TAIL_LINES {
            self.tail.pop_front();
        }
        self.tail.push_back(named);
        // A full disk must not stop the cluster. If a broker fails, its last lines are still shown.
        let _ = self.write(&format!("{line}\n"));
    }

    fn write(&mut self, text: &str) -> io::Result<()> {
        if self.bytes >= FILE_BYTES_MAX {
            // The user may have deleted the file.
            let _ = fs::rename(&self.path, self.path.with_extension("log.1"));
            self.file = open_for_append(&self.path)?;
            self.bytes = 0;
        }
        self.bytes += text.len() as u64;
        self.file.write_all(text.as_bytes())
    }

    /// Removes and returns the last lines. If `is_failure` is set, also prints them, unless they
    /// have been printed already.
    pub(super) fn take_tail(&mut self, is_failure: bool) -> String {
        let tail = Vec::from(std::mem::take(&mut self.tail)).join("\n");
        if is_failure && !self.is_shown && !tail.is_empty() {
            notice!("{tail}");
        }
        tail
    }
}

fn open_for_append(path: &Path) -> io::Result<File> {
    File::options().create(true).append(true).open(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_log_is_rotated_and_the_tail_has_only_the_last_lines() {
        let directory = tempfile::tempdir().unwrap();
        let mut log = LogFile::open(directory.path(), "b", false).unwrap();
        (0..30).for_each(|number| log.append(&number.to_string()));
        log.bytes = FILE_BYTES_MAX;
        log.append("new");

        let read = |name| fs::read_to_string(directory.path().join(name)).unwrap();
        assert_eq!(read("b.log"), "new\n");
        assert_eq!(read("b.log.1").lines().count(), 30);
        let tail = log.take_tail(false);
        assert!(tail.starts_with("b | 11\n") && tail.ends_with("b | new"));
    }
}
