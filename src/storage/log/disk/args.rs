//! Argument validation for [`Disk`](crate::disk::Disk). Paths must be relative and stay inside the
//! data directory, and positions must be valid file offsets.

use std::io::{self, ErrorKind};

/// Validates a file path. It must have at least one component, contain no NUL byte, and have no
/// empty, `.` or `..` component.
///
/// # Errors
/// Returns an `InvalidInput` error that includes the path.
pub(super) fn check_file(path: &str) -> io::Result<()> {
    let plain =
        |part: &str| !part.is_empty() && part != "." && part != ".." && !part.contains('\0');
    if path.split('/').all(plain) {
        Ok(())
    } else {
        Err(io::Error::new(
            ErrorKind::InvalidInput,
            format!("not a plain relative path: {path:?}"),
        ))
    }
}

/// Validates a directory path. It must be a valid file path or `""`, which refers to the data
/// directory.
///
/// # Errors
/// Returns an `InvalidInput` error that includes the path.
pub(super) fn check_dir(path: &str) -> io::Result<()> {
    if path.is_empty() {
        Ok(())
    } else {
        check_file(path)
    }
}

/// Splits a path into its parent directory (`""` at the top level) and its last component.
pub(super) fn split(path: &str) -> (&str, &str) {
    path.rsplit_once('/').unwrap_or(("", path))
}

/// Returns the end position of the range `pos..pos+len`.
///
/// # Errors
/// Returns `InvalidInput` if the end exceeds the maximum file offset.
pub(super) fn end_of(pos: u64, len: u64) -> io::Result<u64> {
    pos.checked_add(len)
        .filter(|&end| i64::try_from(end).is_ok())
        .ok_or_else(|| ErrorKind::InvalidInput.into())
}

/// Converts an in-memory length to a file length.
pub(super) fn to_file_len(len: usize) -> u64 {
    u64::try_from(len).expect("a length fits u64")
}
