//! The Linux implementation of [`super`].

#![allow(unsafe_code)]

use std::ffi::{c_int, c_uint};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{Advice, FallocateFlags, Mode, OFlags, fadvise, fallocate, open, syncfs};
use rustix::process::{Signal, set_parent_process_death_signal, setpriority_process};

unsafe extern "C" {
    // Neither the standard library nor rustix offers it. It is safe because it takes no pointers.
    safe fn sync_file_range(fd: c_int, offset: i64, bytes: i64, flags: c_uint) -> c_int;
    // The version in rustix requires an open descriptor.
    fn fcntl(fd: c_int, command: c_int, ...) -> c_int;
}

static WAS_STDOUT_CLOSED: AtomicBool = AtomicBool::new(false);

/// Runs before Rust's runtime. Afterward, a closed descriptor looks exactly like the `/dev/null`
/// that Python's `subprocess.DEVNULL` passes on purpose.
#[used]
#[unsafe(link_section = ".init_array")]
static CHECK_STDOUT: extern "C" fn() = check_stdout;

extern "C" fn check_stdout() {
    const STDOUT: c_int = 1;
    const F_GETFD: c_int = 1;
    // SAFETY: `F_GETFD` takes no argument and changes nothing.
    let is_closed = unsafe { fcntl(STDOUT, F_GETFD) } == -1;
    WAS_STDOUT_CLOSED.store(is_closed, Ordering::Relaxed);
}

pub(super) fn was_stdout_closed() -> bool {
    WAS_STDOUT_CLOSED.load(Ordering::Relaxed)
}

pub(super) fn sync_filesystem(directory: &File) -> io::Result<()> {
    Ok(syncfs(directory)?)
}

pub(super) fn write_back(file: &File, range: Range<u64>, waits: bool) -> io::Result<()> {
    const WAIT_BEFORE: c_uint = 1;
    const WRITE: c_uint = 2;
    let flags = if waits { WAIT_BEFORE } else { WRITE };
    let [start, end] = [range.start, range.end].map(u64::cast_signed);
    if sync_file_range(file.as_raw_fd(), start, end - start, flags) == 0 {
        return Ok(());
    }
    // Without flags, the call reports no writeback error.
    let is_forbidden = || sync_file_range(file.as_raw_fd(), 0, 1, 0) != 0;
    match io::Error::last_os_error() {
        // Some sandboxes lack the call or forbid it. The next sync then does all the work.
        error if error.kind() == ErrorKind::Unsupported => Ok(()),
        error if error.kind() == ErrorKind::PermissionDenied && is_forbidden() => Ok(()),
        error => Err(error),
    }
}

pub(super) fn allocate(file: &File, position: u64, bytes: u64) -> io::Result<()> {
    Ok(fallocate(file, FallocateFlags::KEEP_SIZE, position, bytes)?)
}

pub(super) fn evict(file: &File, position: u64, bytes: Option<NonZeroU64>) -> io::Result<()> {
    Ok(fadvise(file, position, bytes, Advice::DontNeed)?)
}

pub(super) fn prefetch(file: &File, position: u64, bytes: NonZeroU64) -> io::Result<()> {
    Ok(fadvise(file, position, Some(bytes), Advice::WillNeed)?)
}

pub(super) fn direct_io_flag() -> io::Result<OFlags> {
    Ok(OFlags::DIRECT)
}

pub(super) fn unmap_advice() -> rustix::mm::Advice {
    rustix::mm::Advice::LinuxDontNeed
}

pub(super) fn create_unnamed_file(directory: &Path) -> io::Result<File> {
    let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
    let file = open(directory, flags, Mode::RUSR | Mode::WUSR).map(File::from);
    // NFS and some other file systems do not support `O_TMPFILE`.
    file.or_else(|_| super::portable::create_unnamed_file(directory))
}

pub(super) fn open_directory(path: &Path) -> io::Result<OwnedFd> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    Ok(open(path, flags, Mode::empty())?)
}

pub(super) fn short_path(directory: &File, _: &Path) -> PathBuf {
    format!("/proc/self/fd/{}", directory.as_raw_fd()).into()
}

pub(super) fn has_peer_closed(socket: BorrowedFd<'_>) -> bool {
    // Errors and hangups are reported regardless of the flags.
    let mut polled = [PollFd::new(&socket, PollFlags::RDHUP)];
    poll(&mut polled, Some(&Timespec::default())).is_ok_and(|ready| ready > 0)
}

pub(super) fn unread_bytes(pipe: &File) -> io::Result<u64> {
    Ok(rustix::io::ioctl_fionread(pipe)?)
}

pub(super) fn set_thread_niceness(niceness: i32) -> io::Result<()> {
    Ok(setpriority_process(None, niceness)?)
}

pub(super) fn exit_with_parent() -> io::Result<()> {
    Ok(set_parent_process_death_signal(Some(Signal::KILL))?)
}

pub(super) fn boot_id() -> io::Result<String> {
    fs::read_to_string("/proc/sys/kernel/random/boot_id").map(|id| id.trim().to_owned())
}
