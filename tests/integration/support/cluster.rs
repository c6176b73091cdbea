//! Three broker processes that form a cluster.

use std::fmt::Debug;
use std::time::{Duration, Instant};

use super::port::ReservedPort;
use super::process::Process;

const PATIENCE: Duration = Duration::from_secs(60);

pub struct Cluster {
    brokers: [Process; 3],
    /// The others keep calling a killed broker's port, so no other test may get it.
    _ports: [ReservedPort; 3],
}

impl Cluster {
    /// Starts brokers 1 to 3, each with the settings for its id.
    pub fn start(settings: impl Fn(i32) -> Vec<(&'static str, String)>) -> Self {
        let ports = [(); 3].map(|()| ReservedPort::any());
        let addresses = ports.each_ref().map(|port| port.address().to_string());
        // No broker is ready until all seeds respond, so they start at once.
        let brokers = std::thread::scope(|scope| {
            let starting = [1, 2, 3].map(|id| {
                let mut all = settings(id);
                all.extend([
                    ("BROKER_ID", id.to_string()),
                    ("CLUSTER_LISTEN", addresses[index(id)].clone()),
                    ("CLUSTER_SEEDS", addresses.join(",")),
                ]);
                scope.spawn(move || {
                    let all: Vec<_> = all.iter().map(|(key, it)| (*key, it.as_str())).collect();
                    Process::start(&all)
                })
            });
            starting.map(|it| it.join().unwrap())
        });
        Self {
            brokers,
            _ports: ports,
        }
    }

    pub fn broker(&self, id: i32) -> &Process {
        &self.brokers[index(id)]
    }

    pub fn restart(&mut self, id: i32) {
        self.brokers[index(id)].kill_and_restart();
    }

    pub fn kill(&mut self, id: i32) {
        self.brokers[index(id)].kill();
    }
}

/// Repeats `ask` until its response is the expected one, and returns that response.
#[track_caller]
pub fn eventually<T: Debug>(
    what: &str,
    mut ask: impl FnMut() -> T,
    is_expected: impl Fn(&T) -> bool,
) -> T {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let response = ask();
        if is_expected(&response) {
            return response;
        }
        assert!(
            Instant::now() < deadline,
            "timed out waiting until {what}; the last response was {response:?}"
        );
        std::thread::sleep(Duration::from_millis(20));
    }
}

fn index(id: i32) -> usize {
    usize::try_from(id - 1).unwrap()
}
