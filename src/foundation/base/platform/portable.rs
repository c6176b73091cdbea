//! The fallbacks of [`super`], which compile on every Unix system.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::Duration;

use rustix::fs::{Mode, OFlags, fstatvfs, open};
use rustix::io::Errno;
use rustix::mm::Advice;
use rustix::net::{RecvFlags, recv};
use rustix::process::{Signal, getpid, getppid, kill_process};

const PARENT_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// The unit of `st_blocks`.
const STAT_BLOCK_BYTES: u64 = 512;

fn needs_linux<T>(what: &str) -> io::Result<T> {
    Err(io::Error::new(
        ErrorKind::Unsupported,
        format!("{what} needs Linux"),
    ))
}

pub(super) fn sync_filesystem(_: &File) -> io::Result<()> {
    // sync(2) may return before the data is written.
    needs_linux("syncing a whole file system")
}

pub(super) fn write_back(_: &File, _: Range<u64>, _: bool) -> io::Result<()> {
    Ok(())
}

pub(super) fn allocate(file: &File, position: u64, bytes: u64) -> io::Result<()> {
    let (volume, stat) = (fstatvfs(file)?, file.metadata()?);
    let allocated = stat
        .len()
        .max(stat.blocks().saturating_mul(STAT_BLOCK_BYTES));
    let needed = position.saturating_add(bytes).saturating_sub(allocated);
    if needed > volume.f_bavail.saturating_mul(volume.f_frsize) {
        return Err(Errno::NOSPC.into());
    }
    Ok(())
}

pub(super) fn evict(_: &File, _: u64, _: Option<NonZeroU64>) -> io::Result<()> {
    Ok(())
}

pub(super) fn prefetch(_: &File, _: u64, _: NonZeroU64) -> io::Result<()> {
    Ok(())
}

pub(super) fn direct_io_flag() -> io::Result<OFlags> {
    needs_linux("bypassing the page cache")
}

pub(super) fn unmap_advice() -> Advice {
    Advice::DontNeed
}

pub(super) fn create_unnamed_file(directory: &Path) -> io::Result<File> {
    // A broker ignores unknown names in its data directory.
    let path = directory.join(format!(".ottla-probe-{}", uuid::Uuid::new_v4()));
    let mut options = File::options();
    options.read(true).write(true).create_new(true).mode(0o600);
    let file = options.open(&path)?;
    fs::remove_file(&path).map(|()| file)
}

pub(super) fn open_directory(path: &Path) -> io::Result<OwnedFd> {
    Ok(open(
        path,
        OFlags::DIRECTORY | OFlags::CLOEXEC,
        Mode::empty(),
    )?)
}

pub(super) fn short_path(_: &File, path: &Path) -> PathBuf {
    path.to_owned()
}

pub(super) fn has_peer_closed(socket: BorrowedFd<'_>) -> bool {
    match recv(socket, &mut [0_u8], RecvFlags::PEEK | RecvFlags::DONTWAIT) {
        Ok((_, bytes)) => bytes == 0,
        Err(error) => error != Errno::AGAIN && error != Errno::INTR,
    }
}

pub(super) fn unread_bytes(pipe: &File) -> io::Result<u64> {
    // For a write end, macOS reports them only as the size.
    Ok(rustix::io::ioctl_fionread(pipe)?.max(pipe.metadata()?.len()))
}

pub(super) fn was_stdout_closed() -> bool {
    false
}

pub(super) fn set_thread_niceness(_: i32) -> io::Result<()> {
    needs_linux("a thread's own niceness")
}

pub(super) fn exit_with_parent() -> io::Result<()> {
    let parent = getppid();
    let watch = move || {
        while getppid() == parent {
            thread::sleep(PARENT_CHECK_INTERVAL);
        }
        kill_process(getpid(), Signal::KILL)
    };
    let thread = thread::Builder::new().name("ottla-parent".to_owned());
    thread.spawn(watch).map(drop)
}

pub(super) fn boot_id() -> io::Result<String> {
    let mut sysctl = Command::new("/usr/sbin/sysctl");
    let output = sysctl.args(["-n", "kern.bootsessionuuid"]).output()?;
    match String::from_utf8_lossy(&output.stdout).trim() {
        id if output.status.success() && !id.is_empty() => Ok(id.to_owned()),
        _ => Err(io::Error::other("sysctl has no kern.bootsessionuuid")),
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream};
    use std::os::fd::AsFd;

    use super::*;

    #[test]
    fn an_allocation_keeps_the_length_and_fails_beyond_the_free_space() {
        let file = create_unnamed_file(&std::env::temp_dir()).unwrap();
        allocate(&file, 0, 4096).unwrap();
        let stat = file.metadata().unwrap();
        assert_eq!((stat.len(), stat.nlink()), (0, 0));
        let error = allocate(&file, 0, 1 << 62).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::StorageFull);
    }

    #[test]
    fn a_socket_counts_as_closed_only_after_its_peer_has_closed_it() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut socket = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (mut peer, _) = listener.accept().unwrap();
        assert!(!has_peer_closed(socket.as_fd()));
        peer.write_all(b"x").unwrap();
        socket.peek(&mut [0]).unwrap();
        assert!(!has_peer_closed(socket.as_fd()));
        drop(peer);
        socket.read_to_end(&mut Vec::new()).unwrap();
        assert!(has_peer_closed(socket.as_fd()));
    }
}
