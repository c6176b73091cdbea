//! The input of an import. It is read more than once, so piped input is first copied to a temporary
//! file.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, IsTerminal, Read, Seek};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use flate2::bufread::MultiGzDecoder;
use ottla_cli_common::connect::Failure;

use super::lines::ExportHeader;
use super::reader::Reader;
use crate::input_file::{InputFile, stdin};
use crate::progress::Progress;

const GZIP: &[u8] = b"\x1f\x8b";
const ZSTD: &[u8] = b"\x28\xb5\x2f\xfd";

/// Decompresses the input if it is in the gzip or zstd format.
pub(crate) fn decompressed(input: impl Read + 'static) -> io::Result<Box<dyn Read>> {
    let mut input = BufReader::new(input);
    let first = input.fill_buf()?;
    Ok(match (first.starts_with(GZIP), first.starts_with(ZSTD)) {
        (true, _) => Box::new(MultiGzDecoder::new(input)),
        (_, true) => Box::new(zstd::Decoder::with_buffer(input)?),
        _ => Box::new(input),
    })
}

pub(in crate::topic) struct Source {
    name: String,
    file: InputFile,
}

impl Source {
    /// Opens the file at `path`, or standard input if `path` is `-`.
    pub(in crate::topic) fn open(path: &Path) -> Result<Self, Failure> {
        let (name, file) = match path == Path::new("-") {
            true => ("standard input".to_owned(), stdin()),
            false => (path.display().to_string(), File::open(path)),
        };
        match file.and_then(|file| InputFile::of(&file)?.map_or_else(|| stored(file), Ok)) {
            Ok(file) => Ok(Self { name, file }),
            Err(error) => Err(Failure::Data {
                what: name,
                problem: error.to_string(),
            }),
        }
    }

    /// Returns a progress indicator for reading the file.
    pub(in crate::topic) fn progress(&self, what: &str) -> Progress {
        Progress::bytes(what, Some(self.file.bytes()))
    }

    /// Returns a reader positioned at the start of the file. The caller must have dropped any
    /// previous reader.
    pub(in crate::topic) fn read(&self, progress: &Progress) -> Result<Reader, Failure> {
        let unpacked = || decompressed(progress.reading(self.file.rewound()?));
        let input = unpacked().map_err(|error| Failure::Data {
            what: self.name.clone(),
            problem: error.to_string(),
        })?;
        Reader::open(&self.name, input)
    }

    /// Calls [`Source::read`], and fails if the file's header no longer equals `head`.
    pub(in crate::topic) fn read_again(
        &self,
        head: &ExportHeader,
        progress: &Progress,
    ) -> Result<Reader, Failure> {
        let changed = || Failure::Data {
            what: self.name.clone(),
            problem: "the file changed during the import".to_owned(),
        };
        Some(self.read(progress)?)
            .filter(|reader| reader.head == *head)
            .ok_or_else(changed)
    }
}

/// Copies a pipe to an unlinked temporary file, which is freed when the process exits.
fn stored(pipe: File) -> io::Result<InputFile> {
    if pipe.is_terminal() || pipe.metadata()?.is_dir() {
        return Err(io::Error::other("expected a file or a pipe"));
    }
    let directory = std::env::temp_dir();
    let path = directory.join(format!("ottla-import-{}", uuid::Uuid::new_v4()));
    let store = || {
        let mut file = File::options()
            .read(true)
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&path)?;
        fs::remove_file(&path)?;
        io::copy(&mut &pipe, &mut file)?;
        file.rewind()?;
        InputFile::of(&file)?.ok_or_else(|| io::Error::other("not a regular file"))
    };
    store().map_err(|error| {
        io::Error::other(format!(
            "failed to buffer the input in {}: {error}; set TMPDIR to use another directory",
            directory.display()
        ))
    })
}
