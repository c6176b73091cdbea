//! Starts, monitors and stops the broker processes. Dropping [`Brokers`] kills any that are still
//! running.

use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};
use tokio::net::unix::pipe::Receiver;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::error::DevError;
use super::plan::{DataRoot, Plan};

/// The maximum number of queued output lines. A broker that logs faster than its lines are printed
/// is blocked.
const EVENTS_MAX: usize = 256;
/// The prefix of the line that a broker prints when it is ready.
const READY: &str = concat!("ottla ", env!("CARGO_PKG_VERSION"), " ready ");

/// An event from a broker process.
pub(super) enum Event {
    Line {
        broker: u16,
        line: String,
    },
    Ready,
    Ended {
        broker: u16,
        /// The exit code or signal of the process.
        how: String,
        /// Whether the broker shut down cleanly.
        is_clean: bool,
    },
}

/// A line from a broker's stderr (`Logged`) or stdout (`Said`), or the end of its output
/// (`Nothing`).
enum BrokerOutput {
    Logged(String),
    Said(String),
    Nothing,
}

struct Broker {
    pid: u32,
    /// The line that the broker printed when it was ready.
    ready_line: Option<String>,
    /// The child process, or `None` once it has exited.
    process: Option<Child>,
}

/// The broker processes and their data. Fields are dropped in declaration order, so the processes
/// are killed before their data is removed.
pub(super) struct Brokers {
    all: Vec<Broker>,
    heard: mpsc::Receiver<(u16, BrokerOutput)>,
    readers: JoinSet<()>,
    data: DataRoot,
}

impl Drop for Broker {
    fn drop(&mut self) {
        if let Some(process) = &mut self.process {
            // Errors are ignored: the process may have exited already, and `drop` cannot return
            // them.
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

impl Brokers {
    /// Starts the brokers of a plan.
    ///
    /// # Errors
    /// Fails if a process cannot be started. The brokers that were already started are then killed.
    pub(super) fn start(plan: &Plan, data: DataRoot) -> Result<Self, DevError> {
        let (tell, heard) = mpsc::channel(EVENTS_MAX);
        let mut brokers = Self {
            all: Vec::new(),
            heard,
            readers: JoinSet::new(),
            data,
        };
        for id in plan.brokers() {
            let doing = || DevError::io(format!("start broker-{id}"));
            let program = std::env::current_exe().map_err(doing())?;
            let mut command = Command::new(program);
            command.args(["serve", "--end-with", &std::process::id().to_string()]);
            command
                .env("OTTLA_KAFKA_ADVERTISE", "")
                .env("OTTLA_CLUSTER_ADVERTISE", "");
            command.envs(plan.environment(id, &brokers.data));
            command
                .stdin(Stdio::null())
                .stdout(Stdio::piped())
                .stderr(Stdio::piped());
            // Use a separate process group, so that Ctrl-C reaches only this process, which then
            // stops the brokers.
            let mut process = command.process_group(0).spawn().map_err(doing())?;
            let (stdout, stderr) = (process.stdout.take(), process.stderr.take());
            brokers.all.push(Broker {
                pid: process.id(),
                ready_line: None,
                process: Some(process),
            });
            let (stdout, stderr) = stdout.zip(stderr).expect("stdout and stderr are piped");
            let stdout = Receiver::from_owned_fd(stdout.into()).map_err(doing())?;
            let stderr = Receiver::from_owned_fd(stderr.into()).map_err(doing())?;
            brokers
                .readers
                .spawn(forward_output(id, stdout, stderr, tell.clone()));
        }
        Ok(brokers)
    }

    pub(super) fn data(&self) -> &DataRoot {
        &self.data
    }

    /// Returns a broker's process id, even if the process has exited.
    pub(super) fn pid(&self, broker: u16) -> u32 {
        self.all[usize::from(broker) - 1].pid
    }

    pub(super) fn running(&self) -> usize {
        self.all
            .iter()
            .filter(|broker| broker.process.is_some())
            .count()
    }

    pub(super) fn are_ready(&self) -> bool {
        self.all.iter().all(|broker| broker.ready_line.is_some())
    }

    pub(super) fn ready_lines(&self) -> impl Iterator<Item = &str> + Clone {
        self.all
            .iter()
            .filter_map(|broker| broker.ready_line.as_deref())
    }

    /// Waits for the next event. At least one broker must be running. This method is cancel safe.
    pub(super) async fn event(&mut self) -> Event {
        let (id, heard) = self
            .heard
            .recv()
            .await
            .expect("a running broker always reports the end of its output");
        let broker = &mut self.all[usize::from(id) - 1];
        match heard {
            BrokerOutput::Said(line) if line.starts_with(READY) => {
                broker.ready_line = Some(line);
                Event::Ready
            }
            BrokerOutput::Said(line) | BrokerOutput::Logged(line) => {
                Event::Line { broker: id, line }
            }
            BrokerOutput::Nothing => {
                let process = broker.process.take();
                // The broker has closed both pipes, so it is exiting and this wait is short.
                let (how, is_clean) = match process.expect("a broker exits only once").wait() {
                    Ok(status) => (status.to_string(), status.success()),
                    Err(error) => (error.to_string(), false),
                };
                Event::Ended {
                    broker: id,
                    how,
                    is_clean,
                }
            }
        }
    }

    pub(super) fn terminate(&self) {
        for process in self.all.iter().filter_map(|broker| broker.process.as_ref()) {
            // The process has not been reaped, so its pid cannot have been reused. Errors are
            // ignored because it may have just exited.
            let pid = i32::try_from(process.id()).ok().and_then(Pid::from_raw);
            let _ = kill_process(pid.expect("process ids are positive"), Signal::TERM);
        }
    }

    pub(super) fn kill(&mut self) {
        self.all.clear();
    }
}

/// Forwards a broker's stdout and stderr line by line until both are closed.
async fn forward_output(
    id: u16,
    stdout: Receiver,
    stderr: Receiver,
    tell: mpsc::Sender<(u16, BrokerOutput)>,
) {
    tokio::join!(
        lines(id, stdout, BrokerOutput::Said, &tell),
        lines(id, stderr, BrokerOutput::Logged, &tell)
    );
    // Sending fails only if the receiver has been dropped.
    let _ = tell.send((id, BrokerOutput::Nothing)).await;
}

async fn lines(
    id: u16,
    from: impl AsyncRead + Unpin,
    heard: fn(String) -> BrokerOutput,
    tell: &mpsc::Sender<(u16, BrokerOutput)>,
) {
    let mut from = BufReader::new(from);
    loop {
        let mut line = Vec::new();
        match from.read_until(b'\n', &mut line).await {
            Ok(1..) => {}
            Ok(0) | Err(_) => return,
        }
        let line = String::from_utf8_lossy(&line).trim_end().to_owned();
        if tell.send((id, heard(line))).await.is_err() {
            return;
        }
    }
}
