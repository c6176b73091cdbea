//! A read-only memory map of a file.

#![allow(unsafe_code)]

use std::ffi::{c_int, c_void};
use std::fs::File;
use std::io::{self, ErrorKind};

use bytes::Bytes;

use crate::disk::args::to_file_len;

/// A read-only memory map that starts at the beginning of a file. It may be longer than the file,
/// to leave space for the file to grow.
#[derive(Clone, Debug)]
pub(super) struct Map(Bytes);

/// The number of pages (1 MiB) that [`Map::resident`] queries per system call.
const PAGES_PER_QUERY: usize = 256;

unsafe extern "C" {
    /// See mincore(2). Writes one byte per page, whose lowest bit is set if the page is resident.
    fn mincore(addr: *mut c_void, length: usize, vec: *mut u8) -> c_int;
}

impl Map {
    pub(super) fn new(file: &File, len: usize) -> io::Result<Self> {
        // SAFETY: the map is read-only and shared. The data directory is locked, so no other
        // process writes to it. Within this process, the contract of `DiskFile::view` restricts
        // views to bytes that are already written and do not change while the view exists, so no
        // slice returned from this module is ever mutated. Bytes beyond the end of the file are
        // mapped but never included in a slice. The same contract forbids dereferencing the pages
        // in user space, so a bad page only fails the system call that reads it.
        let map = unsafe { memmap2::MmapOptions::new().len(len).map(file) }?;
        Ok(Self(Bytes::from_owner(map)))
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn slice(&self, start: usize, end: usize) -> Bytes {
        self.0.slice(start..end)
    }

    /// Returns whether all pages of `start..end` are in the page cache. The range must be within
    /// the map.
    pub(super) fn resident(&self, start: usize, end: usize) -> io::Result<bool> {
        assert!(
            start <= end && end <= self.len(),
            "the range must be within the map"
        );
        let page = rustix::param::page_size();
        let mut at = start / page * page;
        while at < end {
            let len = (end - at).min(PAGES_PER_QUERY * page);
            let mut pages = [0_u8; PAGES_PER_QUERY];
            // SAFETY: `at` is page-aligned and `at..at+len` is within the map (asserted above),
            // which `self` keeps alive. `pages` has one byte for each page in the range, because
            // `len` is at most `PAGES_PER_QUERY` pages. mincore writes only to `pages` and does not
            // read the mapped pages.
            let code = unsafe {
                mincore(
                    self.0.as_ptr().add(at).cast_mut().cast(),
                    len,
                    pages.as_mut_ptr(),
                )
            };
            if code != 0 {
                return Err(io::Error::last_os_error());
            }
            if pages[..len.div_ceil(page)].iter().any(|page| page & 1 == 0) {
                return Ok(false);
            }
            at += len;
        }
        Ok(true)
    }

    /// Removes the map's pages from this process's page table, so that the kernel can evict them
    /// from the page cache.
    pub(super) fn release_pages(&self) -> io::Result<()> {
        // SAFETY: the range is exactly one shared, read-only file mapping, which `self` keeps
        // alive. For such a mapping, `MADV_DONTNEED` only removes page table entries, so existing
        // views still see the same file contents.
        let advised = unsafe {
            rustix::mm::madvise(
                self.0.as_ptr().cast_mut().cast(),
                self.len(),
                ottla_base::platform::unmap_advice(),
            )
        };
        advised.map_err(io::Error::from)
    }
}

/// Returns the smallest multiple of `step` that covers both `end` and the whole file.
pub(super) fn map_len(end: usize, file_bytes: u64, step: usize) -> io::Result<usize> {
    let needed =
        usize::try_from(file_bytes.max(to_file_len(end))).map_err(|_| ErrorKind::InvalidInput)?;
    needed
        .checked_next_multiple_of(step)
        .ok_or_else(|| ErrorKind::InvalidInput.into())
}
