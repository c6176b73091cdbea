//! Calls sync_file_range(2), which neither the standard library nor rustix offers.

#![allow(unsafe_code)]

use std::ffi::{c_int, c_uint};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::fd::AsRawFd;

use crate::disk::Writeback;

const WAIT_BEFORE: c_uint = 1;
const WRITE: c_uint = 2;

unsafe extern "C" {
    // The function is safe because it takes no pointers.
    safe fn sync_file_range(fd: c_int, offset: i64, bytes: i64, flags: c_uint) -> c_int;
}

pub(super) fn write_back(file: &File, range: Range<u64>, phase: Writeback) -> io::Result<()> {
    let flags = match phase {
        Writeback::Start => WRITE,
        Writeback::Await => WAIT_BEFORE,
    };
    let [start, end] = [range.start, range.end].map(u64::cast_signed);
    if sync_file_range(file.as_raw_fd(), start, end - start, flags) == 0 {
        return Ok(());
    }
    match io::Error::last_os_error() {
        // Some sandboxes lack the call or forbid it. The next sync then does all the work.
        error if error.kind() == ErrorKind::Unsupported => Ok(()),
        error if error.kind() == ErrorKind::PermissionDenied && is_forbidden(file) => Ok(()),
        error => Err(error),
    }
}

/// Tells a sandbox's refusal from a writeback error. Without flags, the call reports none.
fn is_forbidden(file: &File) -> bool {
    sync_file_range(file.as_raw_fd(), 0, 1, 0) != 0
}
