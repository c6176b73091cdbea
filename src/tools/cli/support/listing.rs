//! Lists the names, sizes and modification times of the files in a data directory, without opening
//! them.

use std::collections::VecDeque;
use std::fmt::Write as _;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use ottla_base::ids::Timestamp;
use ottla_notation::value::shown;
use ottla_security::audit::rfc_3339;

const FILES_MAX: usize = 100_000;

/// Lists the directory breadth-first, so that a truncated listing still includes the broker's
/// top-level files.
pub(super) fn listing(data_dir: &Path) -> Result<String, String> {
    fs::read_dir(data_dir).map_err(|error| format!("{}: {error}", data_dir.display()))?;
    let mut text = format!(
        "# {}: mode, owner, bytes, bytes on disk, modified, name\n",
        data_dir.display()
    );
    let (mut directories, mut left) = (VecDeque::from([data_dir.to_owned()]), FILES_MAX);
    // Writing to a string does not fail.
    while let Some(directory) = directories.pop_front().filter(|_| left > 0) {
        let entries = fs::read_dir(&directory)
            .inspect_err(|it| text += &format!("# {}: {it}\n", directory.display()));
        let mut paths: Vec<_> = entries
            .into_iter()
            .flatten()
            .flatten()
            .take(left)
            .map(|entry| entry.path())
            .collect();
        left -= paths.len();
        paths.sort();
        for path in paths {
            // A running broker may delete files during the scan.
            let Ok(about) = fs::symlink_metadata(&path) else {
                continue;
            };
            let name = shown(
                &path
                    .strip_prefix(data_dir)
                    .unwrap_or(&path)
                    .to_string_lossy(),
            );
            let changed = rfc_3339(Timestamp(about.mtime().saturating_mul(1000)));
            let (mode, owner, bytes, held) =
                (about.mode(), about.uid(), about.len(), about.blocks() * 512);
            let _ = writeln!(
                text,
                "{mode:06o} {owner:>5} {bytes:>12} {held:>12} {changed} {name}"
            );
            directories.extend(about.is_dir().then_some(path));
        }
    }
    Ok(if left == 0 {
        text + &format!("# truncated after {FILES_MAX} files\n")
    } else {
        text
    })
}
