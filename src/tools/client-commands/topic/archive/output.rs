//! The destination of an export. A file is renamed into place only when it is complete and synced,
//! so a failure preserves the previous export.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use flate2::write::GzEncoder;
use ottla_cli_common::connect::Failure;
use ottla_cli_common::output::check_stdout_is_open;

const BUFFER_BYTES: usize = 256 << 10;

enum Sink {
    Plain(File),
    Gzip(Box<GzEncoder<File>>),
    Zstd(zstd::Encoder<'static, File>),
}

impl Write for Sink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Plain(file) => file.write(bytes),
            Self::Gzip(encoder) => encoder.write(bytes),
            Self::Zstd(encoder) => encoder.write(bytes),
        }
    }

    /// Does nothing, because [`Output::finish`] flushes and finishes the encoders.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A temporary file that is removed on drop unless it has been renamed to its destination.
struct PartialFile {
    path: PathBuf,
    destination: PathBuf,
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path);
    }
}

pub(crate) struct Output {
    /// The file name, or `None` for standard output.
    name: Option<String>,
    sink: BufWriter<Sink>,
    partial: Option<PartialFile>,
}

impl Output {
    /// Opens standard output or a file, which is compressed if its name ends in `.gz` or `.zst`.
    pub(crate) fn open(path: Option<&Path>) -> Result<Self, Failure> {
        let name = path.map(|path| path.display().to_string());
        let (sink, partial) = open(path).map_err(|error| failure(name.as_deref(), error))?;
        Ok(Self {
            name,
            sink: BufWriter::with_capacity(BUFFER_BYTES, sink),
            partial,
        })
    }

    /// Returns whether a temporary file would be left behind if the process exited now.
    pub(in crate::topic) fn needs_cleanup(&self) -> bool {
        self.partial.is_some()
    }

    pub(crate) fn write(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        self.sink
            .write_all(bytes)
            .map_err(|error| failure(self.name.as_deref(), error))
    }

    /// Like [`Self::finish`], but fails if the file exists by now.
    pub(crate) fn finish_new(self) -> Result<(), Failure> {
        if let Some(partial) = &self.partial {
            File::create_new(&partial.destination)
                .map_err(|it| failure(self.name.as_deref(), it))?;
        }
        self.finish()
    }

    pub(crate) fn finish(self) -> Result<(), Failure> {
        let Self {
            name,
            sink,
            partial,
        } = self;
        let finish = || {
            let file = match sink.into_inner()? {
                Sink::Plain(file) => file,
                Sink::Gzip(encoder) => encoder.finish()?,
                Sink::Zstd(encoder) => encoder.finish()?,
            };
            let Some(partial) = &partial else {
                return Ok(());
            };
            file.sync_all()?;
            fs::rename(&partial.path, &partial.destination)?;
            partial
                .destination
                .parent()
                .map_or(Ok(()), |directory| File::open(directory)?.sync_all())
        };
        finish().map_err(|error| failure(name.as_deref(), error))
    }
}

fn open(path: Option<&Path>) -> io::Result<(Sink, Option<PartialFile>)> {
    let Some(path) = path else {
        check_stdout_is_open()?;
        return Ok((
            Sink::Plain(io::stdout().as_fd().try_clone_to_owned()?.into()),
            None,
        ));
    };
    // Write directly to a device or named pipe, because a rename would replace it.
    let (file, partial) = if fs::metadata(path).is_ok_and(|there| !there.is_file()) {
        (File::options().write(true).open(path)?, None)
    } else {
        let destination = path.canonicalize().or_else(|_| std::path::absolute(path))?;
        let beside =
            destination.with_added_extension(format!("{:08x}.partial", rand::random::<u32>()));
        // Make the file private, because the broker serves these records only to authorized
        // clients.
        let file = File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&beside)?;
        (
            file,
            Some(PartialFile {
                path: beside,
                destination,
            }),
        )
    };
    let sink = match path.extension().and_then(OsStr::to_str) {
        Some("gz") => Sink::Gzip(Box::new(GzEncoder::new(
            file,
            flate2::Compression::default(),
        ))),
        Some("zst") => Sink::Zstd(zstd::Encoder::new(file, zstd::DEFAULT_COMPRESSION_LEVEL)?),
        _ => Sink::Plain(file),
    };
    Ok((sink, partial))
}

fn failure(name: Option<&str>, error: io::Error) -> Failure {
    match name {
        Some(name) => Failure::Data {
            what: name.to_owned(),
            problem: error.to_string(),
        },
        None => Failure::lost_product(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_second_of_two_new_files_with_one_name_fails() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("export");
        let [mut first, second] = [(); 2].map(|()| Output::open(Some(&path)).unwrap());
        first.write(b"first").unwrap();
        first.finish_new().unwrap();
        assert!(second.finish_new().is_err());
        assert_eq!(fs::read(path).unwrap(), b"first");
    }
}
