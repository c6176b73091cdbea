//! Opens the data directory of a stopped broker, for commands that work on its files.

use std::path::Path;
use std::sync::Arc;

use ottla_cli_common::exit::Exit;
use ottla_cli_common::notice;
use ottla_config::Flag;
use ottla_log::disk::Disk;
use ottla_log::disk::mmap::{MmapDisk, MmapOptions};

use crate::config::{environment, load};

/// Opens the data directory given on the command line, or else the configured one. Never creates
/// the directory.
///
/// # Errors
/// Returns the command's exit code, after printing the reason to stderr.
pub fn open(config: Option<&Path>, data_dir: Option<&str>) -> Result<Arc<dyn Disk>, Exit> {
    let flag = |value: &str| Flag {
        name: "--data-dir",
        key: "broker.data_dir",
        value: value.to_owned(),
    };
    let config = load(
        config,
        environment(),
        data_dir.map(flag).into_iter().collect(),
    )
    .map_err(|error| {
        notice!("{error}");
        Exit::Usage
    })?;

    let directory = config.broker.data_dir;
    if !directory.join("topics").is_dir() {
        // `MmapDisk::open` would create the directory.
        notice!(
            "ottla: {} is not a data directory: it has no topics/",
            directory.display()
        );
        return Err(Exit::Failed);
    }

    let disk = MmapDisk::open(directory.clone(), MmapOptions::default()).map_err(|error| {
        notice!("ottla: open {}: {error}", directory.display());
        Exit::Failed
    })?;
    Ok(Arc::new(disk))
}
