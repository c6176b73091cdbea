//! Reads standard input on a detached thread, because a read from a terminal cannot be canceled.

use std::io::{self, IsTerminal, Read};

use bytes::Bytes;
use ottla_cli_common::connect::Failure;
use ottla_record_input::Converter;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use super::shape::InputFormat;
use super::structured;
use crate::input_file::{InputFile, stdin};
use crate::progress::Progress;
use crate::record_json::ParsedRecord;

/// The number of bytes read from standard input at a time.
const CHUNK_BYTES: usize = 64 << 10;
/// The maximum number of queued chunks.
const CHUNKS_WAITING: usize = 8;
/// The maximum number of queued records. A record larger than a chunk is queued only when the queue
/// is empty.
const RECORDS_WAITING: usize = 256;

pub(super) struct Input {
    /// Standard input as a file, or `None` if it is not a regular file.
    file: Option<InputFile>,
}

impl Input {
    pub(super) fn new() -> Result<Self, Failure> {
        Ok(Self {
            file: stdin()
                .and_then(|file| InputFile::of(&file))
                .map_err(unreadable)?,
        })
    }

    /// Returns a progress indicator for the bytes read from standard input. It is hidden if the
    /// input is a terminal.
    pub(super) fn progress(&self, what: &str) -> Progress {
        match io::stdin().is_terminal() {
            true => Progress::hidden(),
            false => Progress::bytes(what, self.file.as_ref().map(InputFile::bytes)),
        }
    }

    /// Validates the whole input before any record is written, and returns the highest partition
    /// that a record specifies. Does nothing for a pipe, which cannot be read twice.
    pub(super) fn check(
        &self,
        shape: &InputFormat,
        converter: &Converter,
    ) -> Result<Option<i32>, Failure> {
        let Some(file) = &self.file else {
            return Ok(None);
        };
        let mut highest = None;
        let input = self
            .progress("checking")
            .reading(file.rewound().map_err(unreadable)?);
        // The pass that writes prints the warnings.
        structured::read(
            input,
            shape,
            converter.clone(),
            |_| {},
            |_, record| {
                highest = highest.max(record.partition);
                Ok(())
            },
        )?;
        file.rewound().map_err(unreadable)?;
        Ok(highest)
    }
}

fn unreadable(source: io::Error) -> Failure {
    Failure::Io {
        what: "standard input",
        source,
    }
}

/// Returns a channel that streams standard input in chunks.
pub(super) fn chunks() -> mpsc::Receiver<Result<Bytes, Failure>> {
    let (sender, receiver) = mpsc::channel(CHUNKS_WAITING);
    std::thread::spawn(move || {
        let mut stdin = io::stdin().lock();
        let mut buffer = vec![0; CHUNK_BYTES];
        loop {
            let chunk = match stdin.read(&mut buffer) {
                Ok(0) => return,
                Ok(read) => Ok(Bytes::copy_from_slice(&buffer[..read])),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => Err(unreadable(error)),
            };
            let failed = chunk.is_err();
            if sender.blocking_send(chunk).is_err() || failed {
                return;
            }
        }
    });
    receiver
}

/// Returns a channel that streams the records parsed from JSON or CSV input, each with its line
/// number.
pub(super) fn records(
    shape: InputFormat,
    converter: Converter,
    progress: Progress,
) -> mpsc::Receiver<Result<(u64, ParsedRecord), Failure>> {
    let (sender, receiver) = mpsc::channel(RECORDS_WAITING);
    let runtime = Handle::current();
    std::thread::spawn(move || {
        let send = |line, record: ParsedRecord| {
            if bytes_of(&record) > CHUNK_BYTES {
                drop(runtime.block_on(sender.reserve_many(RECORDS_WAITING)));
            }
            sender
                .blocking_send(Ok((line, record)))
                .map_err(|_| Failure::Stopped)
        };
        let (input, warn) = (progress.reading(io::stdin().lock()), |note: &str| {
            progress.note(note)
        });
        if let Err(failure) = structured::read(input, &shape, converter, warn, send) {
            // The receiver is closed if the command has already failed for another reason.
            drop(sender.blocking_send(Err(failure)));
        }
    });
    receiver
}

fn bytes_of(record: &ParsedRecord) -> usize {
    let of = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
    let headers = record
        .headers
        .iter()
        .map(|header| size_of_val(header) + header.key.len() + of(&header.value));
    of(&record.key) + of(&record.value) + headers.sum::<usize>()
}
