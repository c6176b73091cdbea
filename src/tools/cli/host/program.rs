//! Runs an external program and captures its output, with time and memory limits.

use std::collections::VecDeque;
use std::io::{self, Read};
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

/// The maximum number of stderr bytes kept for the error message.
const STDERR_BYTES_MAX: usize = 400;

/// Runs a program and returns the last `bytes_max` bytes of its stdout. Returns a human-readable
/// error if the program fails, times out or prints nothing.
pub(crate) fn output(
    program: &str,
    arguments: &[&str],
    patience: Duration,
    bytes_max: usize,
) -> Result<Vec<u8>, String> {
    let mut command = Command::new(program);
    command
        .args(arguments)
        .env("LC_ALL", "C")
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command.spawn().map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => format!("{program} was not found"),
        _ => format!("{program}: {error}"),
    })?;

    let until = Instant::now() + patience;
    let pipes = [
        tail(child.stdout.take(), bytes_max),
        tail(child.stderr.take(), STDERR_BYTES_MAX),
    ];
    let [Ok(printed), Ok(complaint)] =
        pipes.map(|it| it.recv_timeout(until.saturating_duration_since(Instant::now())))
    else {
        // Ignore errors: the program may have just exited.
        drop(child.kill().and_then(|()| child.wait()));
        return Err(format!(
            "{program} did not exit within {} s",
            patience.as_secs_f64()
        ));
    };

    let status = child
        .wait()
        .map_err(|error| format!("{program}: {error}"))?;
    match String::from_utf8_lossy(&complaint).lines().next() {
        _ if status.success() && !printed.is_empty() => Ok(printed),
        Some(complaint) => Err(format!("{program}: {complaint}")),
        None => Err(format!("{program} produced no usable output ({status})")),
    }
}

/// Reads a pipe to EOF on a separate thread, and sends its last `bytes_max` bytes to the returned
/// channel.
fn tail(pipe: Option<impl Read + Send + 'static>, bytes_max: usize) -> mpsc::Receiver<Vec<u8>> {
    let (sender, receiver) = mpsc::channel();
    let Some(mut pipe) = pipe else {
        return receiver;
    };
    thread::spawn(move || {
        let (mut kept, mut piece) = (VecDeque::new(), vec![0; 64 << 10]);
        while let Ok(read @ 1..) = pipe.read(&mut piece) {
            kept.extend(&piece[..read]);
            kept.drain(..kept.len().saturating_sub(bytes_max));
        }
        // The caller may have timed out and dropped the receiver.
        drop(sender.send(Vec::from(kept)));
    });
    receiver
}
