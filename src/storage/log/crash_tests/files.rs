//! Checks that recovery never drops data silently: every segment byte must be kept, superseded,
//! purged, or listed in the recovery report.

use std::collections::BTreeMap;

use ottla_base::ids::LogId;

use crate::disk::{Disk, Open};
use crate::name::{CUT, LOG, SegmentName};
use crate::segment::path;
use crate::test_kit::PARTITION;
use crate::{Log, LogRecoveryReport, directory};

/// The segment files of a log, each with its data length up to the last non-zero byte.
pub(super) type Files = BTreeMap<SegmentName, u64>;

pub(super) fn list(disk: &dyn Disk) -> std::io::Result<Files> {
    let dir = directory(PARTITION);
    let entries = match disk.list(&dir) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Files::new()),
        other => other?,
    };
    let mut files = Files::new();
    for entry in entries {
        let Some(name) = entry.name.strip_suffix(LOG).and_then(SegmentName::parse) else {
            continue;
        };
        let file = disk.open(&path(&dir, name, LOG), Open::ReadOnly)?;
        let mut bytes = vec![0; usize::try_from(file.len()?).expect("a small file")];
        file.read_at(0, &mut bytes)?;
        let used = bytes
            .iter()
            .rposition(|byte| *byte != 0)
            .map_or(0, |last| last + 1);
        files.insert(name, u64::try_from(used).expect("a length"));
    }
    Ok(files)
}

/// Checks a recovery that started with the files `before`. `reset_to` is the snapshot entry to
/// which the log may have been reset, regardless of its files.
pub(super) fn check(
    before: &Files,
    disk: &dyn Disk,
    log: &Log,
    recovered: &LogRecoveryReport,
    reset_to: Option<LogId>,
) -> Result<(), String> {
    let segments = log.segments();
    let state = log.state();
    if reset_to.is_some() && reset_to == state.purged && reset_to == state.last {
        return Ok(());
    }

    let cut = recovered.cut.as_ref();
    let mut unnamed = cut.map_or(0, |cut| cut.bytes);
    for (name, used) in before {
        let after = segments.iter().position(|it| {
            (it.first_index, it.base_offset) == (name.first_index, name.first_offset)
        });
        let superseded = before
            .keys()
            .any(|it| it.generation > name.generation && it.first_index <= name.first_index);
        let purged = state.purged.is_some_and(|purged| {
            let next = before
                .keys()
                .filter(|it| it.first_index > name.first_index)
                .min();
            next.is_some_and(|next| next.first_index <= purged.index.next())
        });
        let file = path(&directory(PARTITION), *name, LOG);
        match after.map(|number| (&segments[number], segments.get(number + 1))) {
            _ if superseded || (purged && after.is_none()) => {}
            Some((segment, next)) => {
                let gone = used.saturating_sub(segment.size_bytes);
                let ends = before.keys().any(|it| {
                    it.generation > name.generation
                        && next.is_some_and(|next| next.first_index == it.first_index)
                });
                let named =
                    cut.is_some_and(|cut| cut.path == file && cut.position == segment.size_bytes);
                if gone > 0 && !ends && !(named && unnamed >= gone) {
                    return Err(format!(
                        "{gone} bytes of {file} were truncated but not reported: {recovered:?}"
                    ));
                }
                unnamed = unnamed.saturating_sub(if ends { 0 } else { gone });
            }
            None => {
                let aside = disk
                    .open(&path(&directory(PARTITION), *name, CUT), Open::ReadOnly)
                    .is_ok();
                let named = cut.is_some_and(|cut| cut.path == file && cut.position == 0);
                if *used > 0 && !((aside || named) && unnamed >= *used) {
                    return Err(format!(
                        "{file} with {used} bytes was removed but not reported: {recovered:?}"
                    ));
                }
                unnamed = unnamed.saturating_sub(*used);
            }
        }
    }
    Ok(())
}
