//! Input from a regular file, which has a known length and can be validated in full before it is
//! used.

use std::fs::File;
use std::io::{self, Seek, SeekFrom};
use std::os::fd::AsFd;

/// A regular file, starting at the position it had when the command received it.
#[derive(Debug)]
pub(super) struct InputFile {
    file: File,
    start: u64,
    bytes: u64,
}

impl InputFile {
    /// Returns `None` if the input is not a regular file, for example a pipe or a terminal.
    pub(super) fn of(mut file: &File) -> io::Result<Option<Self>> {
        let metadata = file.metadata()?;
        if !metadata.is_file() {
            return Ok(None);
        }
        let start = file.stream_position()?;
        Ok(Some(Self {
            file: file.try_clone()?,
            start,
            bytes: metadata.len().saturating_sub(start),
        }))
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns a handle positioned at the start of the input. All returned handles share one file
    /// position.
    pub(super) fn rewound(&self) -> io::Result<File> {
        let mut file = self.file.try_clone()?;
        file.seek(SeekFrom::Start(self.start))?;
        Ok(file)
    }
}

/// Returns an unbuffered handle to standard input.
pub(super) fn stdin() -> io::Result<File> {
    Ok(io::stdin().as_fd().try_clone_to_owned()?.into())
}
