//! Runs the dedicated thread for broker heartbeats, and detects heartbeat connections.
//!
//! Work on thousands of partitions at once can keep the other threads busy for longer than the
//! peers' heartbeat timeout.

use std::io;

use ottla_net::Connection;
use tokio::io::AsyncReadExt as _;
use tokio::runtime::{Builder, Handle, Runtime, RuntimeFlavor};

/// The HTTP/2 stream window of heartbeat connections. No other connection uses this value, so a
/// peer can identify heartbeat connections by it.
pub(super) const WINDOW_BYTES: u32 = 1 << 20;
/// The HTTP/2 connection preface (RFC 9113, 3.4). A `SETTINGS` frame follows it.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The size of a frame header, the type of a `SETTINGS` frame, and the size of one setting (RFC
/// 9113, 4.1 and 6.5).
const HEADER_BYTES: usize = 9;
const SETTINGS: u8 = 4;
const SETTING_BYTES: usize = 6;
/// The identifier of the setting for the stream window.
const INITIAL_WINDOW_SIZE: [u8; 2] = [0, 4];
/// More than the number of settings that HTTP/2 defines.
const SETTINGS_MAX: usize = 16;
const FIRST_BYTES_MAX: usize = PREFACE.len() + HEADER_BYTES + SETTINGS_MAX * SETTING_BYTES;

/// A thread that only sends, receives and responds to heartbeats.
#[derive(Debug)]
pub struct BeatThread(Option<Runtime>);

impl BeatThread {
    /// Starts the thread. On a single-threaded runtime, as in the simulation, no thread is started
    /// and the current runtime is used instead.
    ///
    /// # Errors
    /// Fails if the operating system cannot create the thread.
    pub fn start() -> io::Result<Self> {
        Self::named("beats")
    }

    /// Starts such a thread for other work that must not wait for the main runtime.
    ///
    /// # Errors
    /// Fails if the operating system cannot create the thread.
    pub fn named(name: &str) -> io::Result<Self> {
        if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
            return Ok(Self(None));
        }
        Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .thread_name(name)
            .build()
            .map(|own| Self(Some(own)))
    }

    /// Returns the runtime on which to spawn heartbeat tasks.
    #[must_use]
    pub fn handle(&self) -> Handle {
        self.0
            .as_ref()
            .map_or_else(Handle::current, |own| own.handle().clone())
    }
}

impl Drop for BeatThread {
    fn drop(&mut self) {
        // This may run on a runtime thread, which must not block.
        self.0
            .take()
            .into_iter()
            .for_each(Runtime::shutdown_background);
    }
}

/// Peeks at a connection's first frame and returns whether it is a heartbeat connection. The
/// returned connection replays the peeked bytes.
///
/// # Errors
/// Fails if reading from the connection fails.
pub async fn is_for_beats(connection: Connection) -> io::Result<(Connection, bool)> {
    let Connection {
        mut reader,
        writer,
        peer,
        probe,
    } = connection;
    let (mut first, mut length) = ([0; FIRST_BYTES_MAX], 0);
    let is_for_beats = loop {
        if let Some(known) = has_window_of_beats(&first[..length]) {
            break known;
        }
        match reader.read(&mut first[length..]).await? {
            0 => break false,
            read => length += read,
        }
    };
    let reader = Box::new(io::Cursor::new(first[..length].to_vec()).chain(reader));
    Ok((
        Connection {
            reader,
            writer,
            peer,
            probe,
        },
        is_for_beats,
    ))
}

/// Returns whether a connection that starts with `first` is a heartbeat connection, or `None` if
/// more bytes are needed. [`FIRST_BYTES_MAX`] bytes are always enough.
fn has_window_of_beats(first: &[u8]) -> Option<bool> {
    if !PREFACE.starts_with(&first[..first.len().min(PREFACE.len())]) {
        return Some(false);
    }
    let (header, settings) = first
        .get(PREFACE.len()..)?
        .split_first_chunk::<HEADER_BYTES>()?;
    let length = usize::try_from(u32::from_be_bytes([0, header[0], header[1], header[2]]))
        .unwrap_or(usize::MAX);
    if header[3] != SETTINGS || length > SETTINGS_MAX * SETTING_BYTES {
        return Some(false);
    }
    let is_window = |setting: &[u8; SETTING_BYTES]| {
        setting
            .strip_prefix(&INITIAL_WINDOW_SIZE)
            .is_some_and(|value| value == WINDOW_BYTES.to_be_bytes())
    };
    Some(
        settings
            .get(..length)?
            .as_chunks::<SETTING_BYTES>()
            .0
            .iter()
            .any(is_window),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the preface and `SETTINGS` frame that a client with these settings sends.
    fn opening(settings: &[(u16, u32)]) -> Vec<u8> {
        let length = u32::try_from(settings.len() * SETTING_BYTES).unwrap();
        let mut bytes = PREFACE.to_vec();
        bytes.extend_from_slice(&length.to_be_bytes()[1..]);
        bytes.extend_from_slice(&[SETTINGS, 0, 0, 0, 0, 0]);
        for (setting, value) in settings {
            bytes.extend_from_slice(&setting.to_be_bytes());
            bytes.extend_from_slice(&value.to_be_bytes());
        }
        bytes
    }

    #[test]
    fn a_connection_for_beats_is_known_by_its_window_as_soon_as_that_is_there() {
        let beats = opening(&[(2, 0), (4, WINDOW_BYTES), (6, 16_384)]);
        for length in 0..beats.len() {
            assert_eq!(
                has_window_of_beats(&beats[..length]),
                None,
                "{length} bytes"
            );
        }
        assert_eq!(has_window_of_beats(&beats), Some(true));
        assert_eq!(
            has_window_of_beats(&opening(&[(2, 0), (4, super::super::WINDOW_BYTES)])),
            Some(false)
        );
        assert_eq!(
            has_window_of_beats(&opening(&[(5, WINDOW_BYTES)])),
            Some(false)
        );
        assert_eq!(has_window_of_beats(&opening(&[])), Some(false));
    }

    #[test]
    fn whatever_else_comes_is_decided_within_the_bytes_that_are_read() {
        assert_eq!(has_window_of_beats(b"GET / HTTP/1.1"), Some(false));
        assert_eq!(
            has_window_of_beats(&opening(&[(1, 1); SETTINGS_MAX + 1])[..FIRST_BYTES_MAX]),
            Some(false)
        );
        assert_eq!(
            has_window_of_beats(&opening(&[(1, 1); SETTINGS_MAX])[..FIRST_BYTES_MAX]),
            Some(false)
        );
        let mut other = opening(&[(4, WINDOW_BYTES)]);
        other[PREFACE.len() + 3] = 1;
        assert_eq!(has_window_of_beats(&other), Some(false));
    }

    #[tokio::test]
    async fn what_was_looked_at_is_read_again() {
        let beats = [opening(&[(4, WINDOW_BYTES)]), b"and what follows".to_vec()].concat();
        for (sent, is_one) in [
            (&beats[..], true),
            (b"GET / HTTP/1.1", false),
            (&beats[..30], false),
            (b"", false),
        ] {
            let peer = "127.0.0.1:1".parse().unwrap();
            let reader = Box::new(io::Cursor::new(sent.to_vec()));
            let came = Connection {
                reader,
                writer: Box::new(tokio::io::sink()),
                peer,
                probe: None,
            };
            let (mut connection, known) = is_for_beats(came).await.unwrap();
            let mut read = Vec::new();
            connection.reader.read_to_end(&mut read).await.unwrap();
            assert_eq!((&read[..], known), (sent, is_one));
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn its_tasks_go_on_while_a_broker_s_own_threads_are_busy() {
        let thread = BeatThread::start().unwrap();
        let (tell, told) = std::sync::mpsc::channel();
        thread
            .handle()
            .spawn(async move { tell.send(std::thread::current().name().map(str::to_owned)) });
        // This blocks the test runtime's thread, so the task must run on another one.
        assert_eq!(told.recv().unwrap().as_deref(), Some("beats"));
    }
}
