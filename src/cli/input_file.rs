//! Input that is a regular file: its length is known, and it can be checked in full before it is used.

use std::fs::File;
use std::io::{self, Seek, SeekFrom};
use std::os::fd::AsFd;

/// A file, from the position that it had when the command got it.
#[derive(Debug)]
pub(super) struct InputFile {
    file: File,
    start: u64,
    bytes: u64,
}

impl InputFile {
    /// Returns `None` for a pipe, a terminal and the like.
    pub(super) fn of(mut file: &File) -> io::Result<Option<Self>> {
        let metadata = file.metadata()?;
        if !metadata.is_file() {
            return Ok(None);
        }
        let start = file.stream_position()?;
        Ok(Some(Self { file: file.try_clone()?, start, bytes: metadata.len().saturating_sub(start) }))
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the file at its beginning. All that this returns share one position.
    pub(super) fn rewound(&self) -> io::Result<File> {
        let mut file = self.file.try_clone()?;
        file.seek(SeekFrom::Start(self.start))?;
        Ok(file)
    }
}

/// Standard input, without a buffer.
pub(super) fn stdin() -> io::Result<File> {
    Ok(io::stdin().as_fd().try_clone_to_owned()?.into())
}
