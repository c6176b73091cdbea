//! Starts, monitors and stops the broker processes. Dropping [`Brokers`] kills any that are still
//! running.

use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};
use tokio::net::unix::pipe::Receiver;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::error::DevError;
use super::http_ports::keep_addresses;
use super::logs::LogFile;
use super::plan::{DataRoot, Plan};

/// The maximum number of queued output lines. A broker that logs faster than its lines are written
/// is blocked.
const EVENTS_MAX: usize = 256;

/// The variable for `queues.drain_timeout_ms`.
const DRAIN_TIMEOUT: &str = "OTTLA_QUEUES_DRAIN_TIMEOUT_MS";
/// With the usual default, a broker that waits for a busy worker would be killed while it stops.
const DRAIN_TIMEOUT_MS: &str = "2000";

/// An event from a broker process.
pub(super) enum Event {
    Ready {
        broker: u16,
    },
    Ended {
        broker: u16,
        /// The exit code or signal of the process.
        how: String,
        /// Whether the broker shut down cleanly.
        is_clean: bool,
        /// The last lines of the broker's log.
        tail: String,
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
    /// The line that the broker printed when it was last ready.
    ready_line: Option<String>,
    /// The child process, or `None` once it has exited.
    process: Option<Child>,
    log: LogFile,
}

/// The broker processes and their data. Fields are dropped in declaration order, so the processes
/// are killed before their data is removed.
pub(super) struct Brokers {
    all: Vec<Broker>,
    /// The path of this program, which cannot be looked up once the file has been replaced.
    program: PathBuf,
    output_sender: mpsc::Sender<(u16, BrokerOutput)>,
    output: mpsc::Receiver<(u16, BrokerOutput)>,
    readers: JoinSet<()>,
    data: DataRoot,
}

impl Broker {
    fn signal(&self, signal: Signal) {
        if let Some(process) = &self.process {
            // The process has not been reaped, so its pid cannot have been reused. Errors are
            // ignored because it may have just exited.
            let _ = kill_process(Pid::from_child(process), signal);
            // A suspended broker would not handle the signal.
            let _ = kill_process(Pid::from_child(process), Signal::CONT);
        }
    }

    /// Waits for a broker that has closed both pipes. It is exiting, so the wait is short.
    fn reap(&mut self, id: u16) -> Event {
        let status = self
            .process
            .take()
            .expect("a broker exits only once")
            .wait();
        let is_clean = status.as_ref().is_ok_and(ExitStatus::success);
        // The log cannot explain a signal from outside.
        let from_outside = [Signal::KILL, Signal::TERM].map(|it| Some(it.as_raw()));
        let is_killed = status
            .as_ref()
            .is_ok_and(|it| from_outside.contains(&it.signal()));
        Event::Ended {
            broker: id,
            how: status.map_or_else(|error| error.to_string(), |status| status.to_string()),
            is_clean,
            tail: self.log.take_tail(!is_clean && !is_killed),
        }
    }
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
    /// Starts the brokers of a plan. If `shows_logs` is set, their logs are also printed.
    ///
    /// # Errors
    /// Fails if a process cannot be started. The brokers that were already started are then killed.
    pub(super) fn start(plan: &Plan, data: DataRoot, shows_logs: bool) -> Result<Self, DevError> {
        let (output_sender, output) = mpsc::channel(EVENTS_MAX);
        let mut brokers = Self {
            all: Vec::new(),
            program: std::env::current_exe().map_err(DevError::io("find this program"))?,
            output_sender,
            output,
            readers: JoinSet::new(),
            data,
        };
        for id in plan.brokers() {
            brokers.all.push(Broker {
                pid: 0,
                ready_line: None,
                process: None,
                log: LogFile::open(&brokers.data.logs(), &format!("broker-{id}"), shows_logs)?,
            });
            brokers.spawn(plan, id)?;
        }
        Ok(brokers)
    }

    /// Starts the process of a broker that is not running.
    pub(super) fn spawn(&mut self, plan: &Plan, id: u16) -> Result<(), DevError> {
        let doing = || DevError::io(format!("start broker-{id}"));
        let (stdout, stdout_writer) = std::io::pipe().map_err(doing())?;
        let (stderr, stderr_writer) = std::io::pipe().map_err(doing())?;
        let stdout = Receiver::from_owned_fd(stdout.into()).map_err(doing())?;
        let stderr = Receiver::from_owned_fd(stderr.into()).map_err(doing())?;
        let broker = &mut self.all[usize::from(id) - 1];
        let mut environment = plan.environment(id, &self.data);
        keep_addresses(
            &mut environment,
            broker.ready_line.as_deref().unwrap_or_default(),
        );
        if std::env::var_os(DRAIN_TIMEOUT).is_none() {
            environment.push((DRAIN_TIMEOUT, DRAIN_TIMEOUT_MS.to_owned()));
        }
        let process = Command::new(&self.program)
            .args(["serve", "--end-with", &std::process::id().to_string()])
            .env("OTTLA_KAFKA_ADVERTISE", "")
            .env("OTTLA_CLUSTER_ADVERTISE", "")
            .envs(environment)
            .stdin(Stdio::null())
            .stdout(stdout_writer)
            .stderr(stderr_writer)
            // Use a separate process group, so that Ctrl-C reaches only this process, which then
            // stops the brokers.
            .process_group(0)
            .spawn()
            .map_err(doing())?;

        broker.pid = process.id();
        broker.process = Some(process);
        while self.readers.try_join_next().is_some() {}
        let sender = self.output_sender.clone();
        self.readers
            .spawn(forward_output(id, stdout, stderr, sender));
        Ok(())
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

    pub(super) fn is_running(&self, broker: u16) -> bool {
        self.all[usize::from(broker) - 1].process.is_some()
    }

    /// Returns the log of the first broker that has never been ready, if there is one.
    pub(super) fn unready_log(&self) -> Option<&LogFile> {
        let broker = self.all.iter().find(|it| it.ready_line.is_none())?;
        Some(&broker.log)
    }

    pub(super) fn ready_lines(&self) -> impl Iterator<Item = &str> + Clone {
        self.all
            .iter()
            .filter_map(|broker| broker.ready_line.as_deref())
    }

    /// Writes the brokers' logs until the next event. If a broker fails, prints the end of its log.
    /// This method is cancel safe.
    pub(super) async fn event(&mut self) -> Event {
        loop {
            let (id, output) = self.output.recv().await.expect("a sender is kept");
            let broker = &mut self.all[usize::from(id) - 1];
            match output {
                // The line is `ottla VERSION ready ...`.
                BrokerOutput::Said(line) if line.split(' ').nth(2) == Some("ready") => {
                    broker.log.append(&line);
                    broker.ready_line = Some(line);
                    return Event::Ready { broker: id };
                }
                BrokerOutput::Said(line) | BrokerOutput::Logged(line) => broker.log.append(&line),
                BrokerOutput::Nothing => return broker.reap(id),
            }
        }
    }

    /// Sends a signal to a broker, if it is running.
    pub(super) fn signal(&self, broker: u16, signal: Signal) {
        self.all[usize::from(broker) - 1].signal(signal);
    }

    pub(super) fn terminate(&self) {
        for broker in &self.all {
            broker.signal(Signal::TERM);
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
