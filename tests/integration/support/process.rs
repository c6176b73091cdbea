//! A broker as users run it: the real binary, in a process of its own.

use std::io::{BufRead, BufReader, Read};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tempfile::TempDir;

use super::client::Client;
use super::port::ReservedPort;
use super::server::copy;

const BINARY: &str = env!("CARGO_BIN_EXE_ottla");
const EVIDENCE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/harness/evidence.py");
/// How long a test waits for the ready line, or a line of the log.
const PATIENCE: Duration = Duration::from_secs(120);

/// A running `ottla serve`, which is killed when it is dropped. If the test has failed, the end of
/// its log is shown.
pub struct Process {
    launch: Launch,
    child: Child,
    address: SocketAddr,
    /// The ready line of the latest start.
    ready: String,
    log: Mutex<Log>,
}

impl Process {
    /// Starts a broker on a free port, without HTTP ports, and with these settings, like
    /// `LIMITS_CONNECTIONS`.
    pub fn start(settings: &[(&str, &str)]) -> Self {
        Self::launch(None, None, &[], variables(settings))
    }

    /// Starts a broker whose allocator returns freed pages at once, instead of within ten seconds.
    pub fn start_without_retained_memory(settings: &[(&str, &str)]) -> Self {
        let mut variables = variables(settings);
        variables.push(("_RJEM_MALLOC_CONF".into(), "dirty_decay_ms:0".into()));
        Self::launch(None, None, &[], variables)
    }

    /// Starts a broker on a copy of a data directory.
    pub fn start_on_copy(data: &Path, settings: &[(&str, &str)]) -> Self {
        Self::launch(None, Some(data), &[], variables(settings))
    }

    /// Starts a broker on a copy of a data directory whose migration may have these effects.
    pub fn start_accepting(data: &Path, effects: &str, settings: &[(&str, &str)]) -> Self {
        let flags = ["--migrate-accept", effects];
        Self::launch(None, Some(data), &flags, variables(settings))
    }

    /// Starts a broker with a hard limit of `limit` open files.
    pub fn start_with_descriptors(limit: u32, settings: &[(&str, &str)]) -> Self {
        Self::launch(Some(limit), None, &[], variables(settings))
    }

    fn launch(
        descriptors: Option<u32>,
        data: Option<&Path>,
        flags: &[&str],
        variables: Variables,
    ) -> Self {
        let launch = Launch {
            descriptors,
            flags: flags.iter().map(|it| (*it).to_owned()).collect(),
            variables,
            data: tempfile::tempdir().unwrap(),
        };
        if let Some(data) = data {
            copy(data, &launch.data_dir());
        }
        let (child, ready, coming) = launch.run("127.0.0.1:0");
        Self {
            launch,
            child,
            address: address_in(&ready, "kafka").unwrap(),
            ready,
            log: Mutex::new(Log {
                lines: Vec::new(),
                coming,
            }),
        }
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the address of a port that the ready line names, such as `registry`.
    pub fn port(&self, name: &str) -> Option<SocketAddr> {
        address_in(&self.ready, name)
    }

    pub fn connect(&self) -> Client {
        Client::connect(self.address)
    }

    pub fn data_dir(&self) -> PathBuf {
        self.launch.data_dir()
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Kills the broker, and starts it again with the same settings, directory and address.
    pub fn kill_and_restart(&mut self) {
        self.kill();
        let _port = ReservedPort::at(self.address);
        let (child, ready, coming) = self.launch.run(&self.address.to_string());
        (self.child, self.ready) = (child, ready);
        self.log().coming = coming;
    }

    /// Waits until the broker ends by itself.
    pub fn wait(&mut self) -> ExitStatus {
        self.child.wait().unwrap()
    }

    /// Returns the first line of the log that has all of `parts`. Waits until there is one.
    pub fn wait_for_line(&self, parts: &[&str]) -> String {
        let has_all = |line: &String| parts.iter().all(|part| line.contains(part));
        let (mut log, until) = (self.log(), Instant::now() + PATIENCE);
        if let Some(line) = log.lines.iter().find(|line| has_all(line)) {
            return line.clone();
        }
        loop {
            let line = log
                .coming
                .recv_timeout(until.saturating_duration_since(Instant::now()));
            let line =
                line.unwrap_or_else(|error| panic!("the log has no line with {parts:?}: {error}"));
            log.lines.push(line.clone());
            if has_all(&line) {
                return line;
            }
        }
    }

    /// Returns the lines logged so far that have `part`.
    pub fn lines_with(&self, part: &str) -> Vec<String> {
        let log = &mut *self.log();
        log.lines.extend(log.coming.try_iter());
        log.lines
            .iter()
            .filter(|line| line.contains(part))
            .cloned()
            .collect()
    }

    /// Kills the broker if it still runs, and reads its log to the end.
    pub fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        let log = &mut *self.log();
        log.lines.extend(log.coming.iter());
    }

    fn log(&self) -> MutexGuard<'_, Log> {
        // Ignore poisoning, so that the log is still shown if a test panicked while holding the
        // lock.
        self.log.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if std::thread::panicking() && std::env::var_os("STAGE_EVIDENCE").is_some() {
            // Saves the state of the broker's threads, which CI prints if the stage fails.
            let _ = Command::new("python3")
                .args(["-I", EVIDENCE, "capture", &self.id().to_string()])
                .arg(std::thread::current().name().unwrap_or("a test"))
                .status();
        }
        self.kill();
        if std::thread::panicking() {
            let lines = &self.log().lines;
            eprintln!(
                "the broker's last words:\n{}",
                lines[lines.len().saturating_sub(30)..].join("\n")
            );
        }
    }
}

/// What the broker has logged, over all its restarts.
struct Log {
    lines: Vec<String>,
    coming: Receiver<String>,
}

type Variables = Vec<(String, String)>;

fn variables(settings: &[(&str, &str)]) -> Variables {
    settings
        .iter()
        .map(|(key, value)| (format!("OTTLA_{key}"), (*value).to_owned()))
        .collect()
}

/// The launch settings, reused on every restart.
struct Launch {
    descriptors: Option<u32>,
    flags: Vec<String>,
    variables: Variables,
    data: TempDir,
}

impl Launch {
    fn data_dir(&self) -> PathBuf {
        self.data.path().join("data")
    }

    /// Starts the broker and waits until it is ready. Returns its ready line and its log, too.
    fn run(&self, listen: &str) -> (Child, String, Receiver<String>) {
        let mut command = Command::new(BINARY);
        if let Some(limit) = self.descriptors {
            command = Command::new("sh");
            command.args([
                "-c",
                "ulimit -n \"$1\" && shift && exec \"$@\"",
                "sh",
                &limit.to_string(),
                BINARY,
            ]);
        }
        command
            .arg("serve")
            .arg("--data-dir")
            .arg(self.data_dir())
            .args(["--listen", listen])
            .args(&self.flags);
        command
            .env("OTTLA_ADMIN_LISTEN", "")
            .env("OTTLA_REGISTRY_LISTEN", "")
            .env("OTTLA_GATEWAY_LISTEN", "")
            .envs(self.variables.iter().cloned());
        command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let log = lines(child.stderr.take().unwrap());
        let ready = lines(child.stdout.take().unwrap())
            .recv_timeout(PATIENCE)
            .unwrap_or_default();
        if address_in(&ready, "kafka").is_none() {
            let _ = child.kill();
            let _ = child.wait();
            panic!(
                "the broker is not ready: {ready}\n{}",
                log.iter().collect::<Vec<_>>().join("\n")
            );
        }
        (child, ready, log)
    }
}

fn address_in(ready: &str, name: &str) -> Option<SocketAddr> {
    let mut fields = ready.split(' ').filter_map(|field| field.split_once('='));
    Some(fields.find(|field| field.0 == name)?.1.parse().unwrap())
}

/// The lines of a stream, as they come.
pub fn lines(stream: impl Read + Send + 'static) -> Receiver<String> {
    let (tell, told) = channel();
    let lines = BufReader::new(stream).lines();
    std::thread::spawn(move || {
        lines
            .map_while(Result::ok)
            .try_for_each(|line| tell.send(line))
    });
    told
}
