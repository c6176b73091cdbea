//! A minimal program that replicates records durably. It is the lower bound for `benches/small`.
//!
//! `floor follower FILE` and `floor leader FILE FOLLOWER FOLLOWER` each print their address. The
//! leader serves one connection of `ottla bench echo` at a time. It forwards whatever it has read
//! to both followers, writes and syncs it, and responds once it and one follower have synced it.
//! Requests that arrive during a sync share the next one.
//!
//! This file uses only the standard library, so that `rustc` builds it in seconds.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::process::ExitCode;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;

const FILE_BYTES: u64 = 32 << 20;
const BUFFER_BYTES: usize = 1 << 20;
/// The size of a response after its size field, as in `ottla bench echo`.
const RESPONSE_BYTES: u8 = 64;

/// A circular log. Its blocks are written in advance, so a sync changes no file system metadata.
struct Log {
    file: File,
    /// The number of bytes appended so far.
    end: u64,
}

impl Log {
    fn create(path: &str) -> io::Result<Self> {
        let mut file = File::create_new(path)?;
        let size = FILE_BYTES + BUFFER_BYTES as u64;
        io::copy(&mut io::repeat(0).take(size), &mut file)?;
        file.sync_all()?;
        Ok(Self { file, end: 0 })
    }

    /// Appends durably and returns the new end.
    fn append(&mut self, bytes: &[u8]) -> io::Result<u64> {
        self.file.write_all_at(bytes, self.end % FILE_BYTES)?;
        self.file.sync_data()?;
        self.end += bytes.len() as u64;
        Ok(self.end)
    }
}

/// The leader's requests that are not committed yet.
#[derive(Default)]
struct Pending {
    client: Option<TcpStream>,
    /// The end of each request in the log, and its correlation id.
    requests: VecDeque<(u64, [u8; 4])>,
    synced_by_leader: u64,
    synced_by_a_follower: u64,
}

impl Pending {
    fn respond(&mut self) {
        let committed = self.synced_by_leader.min(self.synced_by_a_follower);
        let count = self.requests.partition_point(|(end, _)| *end <= committed);
        let mut responses = Vec::new();
        for (_, correlation_id) in self.requests.drain(..count) {
            responses.extend(u32::from(RESPONSE_BYTES).to_be_bytes());
            responses.extend(correlation_id);
            responses.resize(responses.len() + usize::from(RESPONSE_BYTES) - 4, 0);
        }
        if let Some(client) = &mut self.client {
            // The reading thread notices if the client has disconnected.
            drop(client.write_all(&responses));
        }
    }
}

fn lock(pending: &Mutex<Pending>) -> MutexGuard<'_, Pending> {
    pending.lock().unwrap_or_else(PoisonError::into_inner)
}

fn listen() -> io::Result<TcpListener> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    println!("{}", listener.local_addr()?);
    Ok(listener)
}

fn follow(mut log: Log) -> io::Result<()> {
    let (mut leader, _) = listen()?.accept()?;
    leader.set_nodelay(true)?;
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let read = leader.read(&mut buffer)?;
        if read == 0 {
            return Ok(());
        }
        leader.write_all(&log.append(&buffer[..read])?.to_be_bytes())?;
    }
}

fn lead(mut log: Log, followers: [&str; 2]) -> io::Result<()> {
    let pending: &'static Mutex<Pending> = Box::leak(Box::default());
    let mut streams = Vec::new();
    for address in followers {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        let acks = stream.try_clone()?;
        thread::spawn(move || read_acks(acks, pending));
        streams.push(stream);
    }

    let mut buffer = vec![0; BUFFER_BYTES];
    for client in listen()?.incoming() {
        let client = client?;
        client.set_nodelay(true)?;
        lock(pending).requests.clear();
        lock(pending).client = Some(client.try_clone()?);
        serve(client, &mut buffer, &mut log, &mut streams, pending)?;
    }
    Ok(())
}

fn read_acks(mut follower: TcpStream, pending: &Mutex<Pending>) {
    let mut end = [0; 8];
    while follower.read_exact(&mut end).is_ok() {
        let mut pending = lock(pending);
        pending.synced_by_a_follower = pending.synced_by_a_follower.max(u64::from_be_bytes(end));
        pending.respond();
    }
}

/// Replicates a client's requests until it disconnects.
fn serve(
    mut client: TcpStream,
    buffer: &mut [u8],
    log: &mut Log,
    followers: &mut [TcpStream],
    pending: &Mutex<Pending>,
) -> io::Result<()> {
    let mut filled = 0;
    while let Ok(read @ 1..) = client.read(&mut buffer[filled..]) {
        filled += read;
        let mut complete = 0;
        while let Some((size, correlation_id)) = first_request(&buffer[complete..filled]) {
            complete += size;
            let end = log.end + complete as u64;
            lock(pending).requests.push_back((end, correlation_id));
        }
        if complete == 0 {
            continue;
        }

        for follower in followers.iter_mut() {
            follower.write_all(&buffer[..complete])?;
        }
        let synced = log.append(&buffer[..complete])?;
        buffer.copy_within(complete..filled, 0);
        filled -= complete;

        let mut pending = lock(pending);
        pending.synced_by_leader = synced;
        pending.respond();
    }
    Ok(())
}

/// Returns the size and correlation id of the first Kafka request, if it is complete.
fn first_request(bytes: &[u8]) -> Option<(usize, [u8; 4])> {
    let size = 4 + u32::from_be_bytes(*bytes.first_chunk()?) as usize;
    let correlation_id = *bytes.get(8..size)?.first_chunk()?;
    Some((size, correlation_id))
}

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let result = match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["follower", file] => Log::create(file).and_then(follow),
        ["leader", file, one, two] => Log::create(file).and_then(|log| lead(log, [one, two])),
        // `cargo bench` and `cargo test --all-targets` run every benchmark like this.
        [] | [.., "--bench"] => return ExitCode::SUCCESS,
        _ => Err(io::Error::other(
            "usage: floor follower FILE | floor leader FILE ADDRESS ADDRESS",
        )),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("floor: {error}");
            ExitCode::FAILURE
        }
    }
}
