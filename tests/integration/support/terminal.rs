//! Shell commands on a pseudo-terminal.

use std::fs::File;
use std::io::{self, Read};
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::process::Child;
use std::sync::mpsc::Receiver;

use pty_process::blocking::{Command, open};
use rustix::io::Errno;

use super::process::lines;

/// A shell and its controlling terminal.
pub struct Terminal {
    shell: Child,
    pub keyboard: File,
    pub screen: Receiver<String>,
}

impl Terminal {
    /// Starts `commands`, in which `$O` is the `ottla` binary.
    pub fn start(broker: SocketAddr, commands: &str) -> Self {
        let (pty, pts) = open().unwrap();
        let shell = Command::new("sh")
            .args(["-c", commands])
            .env("O", env!("CARGO_BIN_EXE_ottla"))
            .env("OTTLA_BROKERS", broker.to_string())
            .env("TERM", "xterm")
            .env("XDG_CONFIG_HOME", "/nonexistent")
            .env_remove("OTTLA_PROFILE")
            .env_remove("OTTLA_YES")
            .spawn(pts)
            .unwrap();
        let keyboard = File::from(OwnedFd::from(pty));
        Self {
            shell,
            screen: lines(Screen(keyboard.try_clone().unwrap())),
            keyboard,
        }
    }

    /// Waits for the commands, which must succeed, and returns the unread output.
    pub fn finish(mut self) -> String {
        let output = self.screen.iter().collect::<Vec<_>>().join("\r\n");
        assert!(self.shell.wait().unwrap().success(), "{output}");
        output
    }
}

/// Linux reports a closed terminal as `EIO`, which would discard an unfinished last line.
struct Screen(File);

impl Read for Screen {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.0.read(buffer) {
            Err(error) if Errno::from_io_error(&error) == Some(Errno::IO) => Ok(0),
            result => result,
        }
    }
}
