//! Reads standard input on a detached thread, because a read from a terminal cannot be canceled.

use std::io::{self, IsTerminal, Read};

use bytes::Bytes;
use ottla_cli_common::connect::Failure;
use ottla_record_input::Converter;
use ottla_record_input::decoded::DecodingReader;
use ottla_record_input::options::Options;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use super::args::Args;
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

    /// Like [`Self::check`] for plain lines, which must be text.
    pub(super) fn check_lines(&self, format: &LineFormat) -> Result<(), Failure> {
        let (Some(file), LineFormat::Text { .. }) = (&self.file, format) else {
            return Ok(());
        };
        let input = file.rewound().map_err(unreadable)?;
        format.read(self.progress("checking").reading(input), |_| Ok(()))?;
        file.rewound().map(drop).map_err(unreadable)
    }
}

fn unreadable(source: io::Error) -> Failure {
    Failure::Io {
        what: "standard input",
        source,
    }
}

/// How the bytes of plain lines are read.
pub(super) enum LineFormat {
    Raw,
    Text {
        options: Box<Options>,
        allows_nul: bool,
    },
}

impl LineFormat {
    pub(super) fn of(args: &Args, converter: &Converter, key_separator: Option<&[u8]>) -> Self {
        match args.raw {
            true => Self::Raw,
            false => Self::Text {
                options: Box::new(converter.options().clone()),
                allows_nul: key_separator.is_some_and(|it| it.contains(&0)),
            },
        }
    }

    /// Passes the input to `take` in chunks. Text is converted to UTF-8.
    fn read(
        &self,
        mut input: impl Read,
        mut take: impl FnMut(Bytes) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        if let Self::Text {
            options,
            allows_nul,
        } = self
        {
            let mut text = DecodingReader::with_options(input, options).allowing_nul(*allows_nul);
            loop {
                match text.read_chunk().map_err(structured::input_error)? {
                    chunk if chunk.is_empty() => return Ok(()),
                    chunk => take(chunk.into())?,
                }
            }
        }
        let mut buffer = vec![0; CHUNK_BYTES];
        loop {
            match input.read(&mut buffer) {
                Ok(0) => return Ok(()),
                Ok(read) => take(Bytes::copy_from_slice(&buffer[..read]))?,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(unreadable(error)),
            }
        }
    }
}

/// Returns a channel that streams standard input in chunks.
pub(super) fn chunks(
    format: LineFormat,
    progress: Progress,
) -> mpsc::Receiver<Result<Bytes, Failure>> {
    let (sender, receiver) = mpsc::channel(CHUNKS_WAITING);
    std::thread::spawn(move || {
        let send = |chunk| {
            sender
                .blocking_send(Ok(chunk))
                .map_err(|_| Failure::Stopped)
        };
        if let Err(failure) = format.read(progress.reading(io::stdin().lock()), send) {
            // The receiver is closed if the command has already failed for another reason.
            drop(sender.blocking_send(Err(failure)));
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
