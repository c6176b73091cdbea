//! `ottla produce --file`: each file is the value of one record.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use ottla_cli_common::connect::Failure;
use ottla_record_input::decoded::LINE_MAX_BYTES;
use ottla_schema::framing::Framed;

use crate::input_file::{InputFile, stdin};

/// The size of a magic byte and a GUID.
const FRAMING_BYTES_MAX: u64 = 17;

/// A file that becomes one record.
pub(super) struct ValueFile {
    path: PathBuf,
    /// The size, which is unknown for a pipe.
    bytes: Option<u64>,
}

/// The maximum size of a file, and the advice for a larger one.
#[derive(Clone, Copy)]
pub(super) struct SizeLimit {
    bytes: u64,
    reason: &'static str,
}

impl SizeLimit {
    /// The topic's limit applies to the encoded and compressed record, so only the broker can check
    /// it if the value `may_shrink`.
    pub(super) fn new(topic_bytes: usize, may_shrink: bool) -> Self {
        match may_shrink || topic_bytes > LINE_MAX_BYTES {
            true => Self {
                bytes: LINE_MAX_BYTES as u64,
                reason: "this command produces no larger records",
            },
            false => Self {
                bytes: topic_bytes as u64,
                reason: "raise the topic's max.message.bytes, or try --compression",
            },
        }
    }
}

impl ValueFile {
    /// Checks that the file exists. `-` is standard input.
    pub(super) fn new(path: &Path) -> Result<Self, Failure> {
        let size = || {
            if path == "-" {
                return Ok(InputFile::of(&stdin()?)?.map(|file| file.bytes()));
            }
            let metadata = path.metadata()?;
            match metadata.is_dir() {
                true => Err(io::Error::from(io::ErrorKind::IsADirectory)),
                false => Ok(metadata.is_file().then_some(metadata.len())),
            }
        };
        Ok(Self {
            path: path.to_owned(),
            bytes: size()
                .map_err(|error| Failure::Usage(format!("--file {}: {error}", path.display())))?,
        })
    }

    pub(super) fn error(&self, problem: String) -> Failure {
        Failure::Data {
            what: format!("--file {}", self.path.display()),
            problem,
        }
    }

    /// Returns whether the file is known not to start with a schema id.
    pub(super) fn is_unencoded(&self) -> bool {
        let mut head = Vec::new();
        let read = |file: File| file.take(FRAMING_BYTES_MAX).read_to_end(&mut head);
        self.bytes.is_some()
            && self.path != Path::new("-")
            && File::open(&self.path).and_then(read).is_ok()
            && Framed::parse(None, &head).is_none()
    }

    /// Fails if the file is known to exceed the limit.
    pub(super) fn check(&self, SizeLimit { bytes: max, reason }: SizeLimit) -> Result<(), Failure> {
        match self.bytes {
            Some(bytes) if bytes > max => Err(self.error(format!(
                "its {bytes} bytes exceed the limit of {max} bytes: {reason}"
            ))),
            _ => Ok(()),
        }
    }

    /// Reads the file, and stops as soon as it exceeds the limit.
    pub(super) async fn read(
        &self,
        SizeLimit { bytes: max, reason }: SizeLimit,
    ) -> Result<Bytes, Failure> {
        let (path, (sender, receiver)) = (self.path.clone(), tokio::sync::oneshot::channel());
        // A detached thread, because a read from a pipe or a terminal cannot be canceled.
        std::thread::spawn(move || {
            let file = if path.as_path() == "-" {
                stdin()
            } else {
                File::open(path)
            };
            let mut value = Vec::new();
            let read = file.and_then(|file| file.take(max + 1).read_to_end(&mut value));
            let _ = sender.send(read.map(|_| value));
        });
        match receiver.await.map_err(|_| Failure::Stopped)? {
            Ok(value) if value.len() as u64 <= max => Ok(value.into()),
            Ok(_) => Err(self.error(format!("it exceeds the limit of {max} bytes: {reason}"))),
            Err(error) => Err(self.error(error.to_string())),
        }
    }
}
