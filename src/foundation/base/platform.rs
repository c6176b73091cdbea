//! The system calls that only Linux has, each with a fallback for other Unix systems such as macOS.
//!
//! No fallback weakens a sync. The standard library's syncs use `F_FULLFSYNC` on macOS, which also
//! flushes the drive's cache. Statistics from `/proc` are optional, so their readers are elsewhere.

#[cfg(target_os = "linux")]
mod linux;
mod portable;

use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use rustix::fs::OFlags;
use rustix::mm::Advice;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The largest write to a pipe that is atomic.
pub const PIPE_BUF: usize = if cfg!(target_os = "linux") { 4096 } else { 512 };

/// Returns whether the fallbacks are in use. Tests select them on Linux with
/// `OTTLA_TEST_PORTABLE=1`.
#[must_use]
pub fn is_portable() -> bool {
    static IS_SELECTED: LazyLock<bool> =
        LazyLock::new(|| std::env::var_os("OTTLA_TEST_PORTABLE").is_some_and(|it| it == "1"));
    !cfg!(target_os = "linux") || *IS_SELECTED
}

/// Raises the soft limit of open files as far as the system allows.
pub fn raise_descriptor_limit() -> io::Result<()> {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let raise = |limit: u64| {
        let current = current.map(|it| it.max(limit));
        setrlimit(Resource::Nofile, Rlimit { current, maximum })
    };
    // macOS reports no hard limit, but may reject more than `kern.maxfilesperproc` or `OPEN_MAX`.
    Ok(maximum.map_or_else(|| raise(24_576).or_else(|_| raise(10_240)), raise)?)
}

/// Defines functions that call their namesake in `linux` or in `portable`.
macro_rules! calls {
    ($($(#[$doc:meta])* $name:ident($($argument:ident: $type:ty),*) -> $result:ty;)*) => {$(
        $(#[$doc])*
        pub fn $name($($argument: $type),*) -> $result {
            #[cfg(target_os = "linux")]
            if !is_portable() {
                return linux::$name($($argument),*);
            }
            portable::$name($($argument),*)
        }
    )*};
}

calls! {
    /// Makes all files of a directory's file system durable. The fallback fails, so that the caller
    /// syncs each of its files.
    sync_filesystem(directory: &File) -> io::Result<()>;

    /// Starts to write a range's dirty pages, or waits for writes that have started. This makes
    /// nothing durable, so the fallback leaves the work to the next sync.
    write_back(file: &File, range: Range<u64>, waits: bool) -> io::Result<()>;

    /// Reserves disk space without changing the file's length. The fallback only checks that the
    /// space is free, so a later write can still fail.
    allocate(file: &File, position: u64, bytes: u64) -> io::Result<()>;

    /// Evicts clean pages from the page cache, by default up to the end of the file. The fallback
    /// keeps them.
    evict(file: &File, position: u64, bytes: Option<NonZeroU64>) -> io::Result<()>;

    /// Starts to read a range into the page cache. The fallback relies on readahead.
    prefetch(file: &File, position: u64, bytes: NonZeroU64) -> io::Result<()>;

    /// Returns the flag that makes reads bypass the page cache. The fallback has none.
    direct_io_flag() -> io::Result<OFlags>;

    /// Returns the advice that removes a file mapping's pages from the page table.
    unmap_advice() -> Advice;

    /// Creates a file that has no name, so that it cannot be left behind.
    create_unnamed_file(directory: &Path) -> io::Result<File>;

    /// Opens a directory to query its file system. The fallback needs permission to read it.
    open_directory(path: &Path) -> io::Result<OwnedFd>;

    /// Returns a path to an open directory that fits into a socket address. The fallback returns
    /// the directory's own path.
    short_path(directory: &File, path: &Path) -> PathBuf;

    /// Returns whether the peer has closed a socket. The fallback may not notice that until the
    /// received bytes have been read.
    has_peer_closed(socket: BorrowedFd<'_>) -> bool;

    /// Returns the number of unread bytes in a pipe, given its write end.
    unread_bytes(pipe: &File) -> io::Result<u64>;

    /// Returns whether standard output was closed when the process started. Rust then opens
    /// `/dev/null` in its place, so writes succeed. The fallback cannot tell, and returns false.
    was_stdout_closed() -> bool;

    /// Sets the niceness of the calling thread. Elsewhere it belongs to the process, so the
    /// fallback fails.
    set_thread_niceness(niceness: i32) -> io::Result<()>;

    /// Kills this process when its current parent exits for any reason.
    exit_with_parent() -> io::Result<()>;

    /// Returns an id that changes when the machine restarts.
    boot_id() -> io::Result<String>;
}
