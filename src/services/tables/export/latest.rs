//! Exports the latest value of each key, by reading a changed partition twice and replacing its files.

use std::collections::HashMap;
use std::hash::BuildHasherDefault;
use std::ops::ControlFlow;

use siphasher::sip128::SipHasher13;
use tokio::time::Instant;

use super::Export;
use super::encoder::Encoder;
use super::reader::{Read, Reader};
use super::records::Chunk;
use crate::error::{Error, Result};
use crate::iceberg::manifest::DataFile;
use crate::leaders::Leader;
use crate::progress::Position;

/// A partition rests for this many times as long as its rewrite took.
const REST_FACTOR: u32 = 4;
/// The memory of a key while the map grows.
const KEY_BYTES: usize = 64;

/// The keys whose hashes end in `bits` bits of `suffix`.
#[derive(Clone, Copy, Default)]
struct Share {
    suffix: u128,
    bits: u32,
}

impl Share {
    const fn has(self, hash: u128) -> bool {
        hash & ((1 << self.bits) - 1) == self.suffix
    }
}

/// The latest offset of each key. Keys that do not fit are left to further passes.
struct Keys {
    hasher: SipHasher13,
    offsets: HashMap<u128, i64, BuildHasherDefault<std::hash::DefaultHasher>>,
    keys_max: usize,
    share: Share,
    others: Vec<Share>,
}

impl Keys {
    fn insert(&mut self, key: &[u8], offset: i64) {
        let hash = self.hasher.hash(key).as_u128();
        if self.share.has(hash) {
            self.offsets.insert(hash, offset);
        }
        if self.offsets.len() > self.keys_max {
            let Share { suffix, bits } = self.share;
            self.others.push(Share {
                suffix: suffix | 1 << bits,
                bits: bits + 1,
            });
            self.share.bits += 1;
            self.offsets.retain(|it, _| self.share.has(*it));
        }
    }

    /// Records without a key are from before the topic was compacted. Each is a row.
    fn is_latest(&self, key: Option<&[u8]>, offset: i64) -> bool {
        match key {
            Some(key) => self.offsets.get(&self.hasher.hash(key).as_u128()) == Some(&offset),
            None => self.share.suffix == 0,
        }
    }
}

struct Rewrite {
    partition: i32,
    encoder: Box<Encoder>,
    keys: Keys,
}

impl Rewrite {
    /// Finds the latest offsets, and the columns that are missing.
    fn scan(&mut self, chunk: &Chunk) -> Result<i64> {
        chunk.visit(self.encoder.record_bytes_max(), |record| {
            self.encoder.prepare(record);
            record
                .key
                .iter()
                .for_each(|it| self.keys.insert(it, record.offset));
            Ok(ControlFlow::Continue(()))
        })
    }

    fn write(&mut self, chunk: &Chunk) -> Result<i64> {
        chunk.visit(self.encoder.record_bytes_max(), |record| {
            match record.value.is_some()
                && !self.encoder.needs_columns
                && self.keys.is_latest(record.key.as_deref(), record.offset)
            {
                true => self.encoder.write(self.partition, record),
                false => Ok(ControlFlow::Continue(())),
            }
        })
    }
}

impl<'a> Export<'a> {
    pub(super) async fn rewrite(&mut self, due: Vec<(Leader<'a>, Position)>) -> Result<()> {
        for (leader, position) in due {
            let began = Instant::now();
            if leader.led.rests_until > Some(began) || self.is_out_of_time() {
                continue;
            }
            let outcome = Box::pin(self.rewrite_partition(&leader, position)).await;
            // Without a result, the next round adds columns or meets the same problem.
            if let Some((position, files)) = self.or_report(outcome).flatten() {
                self.out.positions.insert(leader.partition(), position);
                self.out.files.extend(files);
                let rests_until = Some(Instant::now() + began.elapsed() * REST_FACTOR);
                leader.update(self.runtime, |it| {
                    (it.exported, it.rests_until) = (Some((position.offset, began)), rests_until)
                });
            }
        }
        Ok(())
    }

    async fn rewrite_partition(
        &mut self,
        leader: &Leader<'_>,
        position: Position,
    ) -> Result<Option<(Position, Vec<DataFile>)>> {
        let (replica, environment) = (&leader.replica, self.environment);
        let _pause = replica.pause_compaction();
        let start = replica.log_start().0;
        let whole = Reader::new(replica, start);
        let mark = leader.record(&position, Some(whole.end())).await?;
        let keys = Keys {
            hasher: SipHasher13::new_with_keys(environment.random(), environment.random()),
            offsets: HashMap::default(),
            keys_max: environment.file_bytes / KEY_BYTES,
            share: Share::default(),
            others: vec![Share::default()],
        };
        let (partition, encoder, mut files) =
            (leader.partition(), self.encoder().await?, Vec::new());
        let mut rewrite = Rewrite {
            partition,
            encoder,
            keys,
        };
        while let Some(share) = rewrite.keys.others.pop() {
            rewrite.keys.share = share;
            rewrite.keys.offsets.clear();
            for pass in [Rewrite::scan, Rewrite::write] {
                rewrite = self.pass(whole.clone(), rewrite, pass, &mut files).await?;
                if rewrite.encoder.needs_columns {
                    self.collect(&mut rewrite.encoder);
                    return Ok(None);
                }
            }
        }
        let (mut encoder, file) = self.upload(rewrite.encoder, Some(partition)).await?;
        files.extend(file);
        self.collect(&mut encoder);
        // A later leader may have removed a key's value for one that this export has not read.
        if replica.cleaning().upto.0 > whole.end() {
            return Err(Error::failed(format!(
                "partition {partition} was compacted during its export"
            )));
        }
        let (offset, bad_records) = (whole.end(), encoder.bad_records);
        Ok(Some((
            Position {
                offset,
                mark,
                start,
                bad_records,
                lost_offsets: 0,
            },
            files,
        )))
    }

    async fn pass(
        &self,
        mut reader: Reader,
        mut rewrite: Rewrite,
        visit: fn(&mut Rewrite, &Chunk) -> Result<i64>,
        files: &mut Vec<DataFile>,
    ) -> Result<Rewrite> {
        loop {
            self.step();
            let chunk = match reader.next().await? {
                Read::End => return Ok(rewrite),
                // The table reflects an earlier log start offset, so it is rewritten again.
                Read::Deleted(_) => continue,
                Read::Chunk(chunk) => chunk,
            };
            (rewrite, reader.offset) = (self.environment)
                .compute(move || visit(&mut rewrite, &chunk).map(|it| (rewrite, it)))
                .await?;
            if rewrite.encoder.is_full() {
                let file;
                (rewrite.encoder, file) = self
                    .upload(rewrite.encoder, Some(rewrite.partition))
                    .await?;
                files.extend(file);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_that_exceed_the_memory_are_each_found_in_one_pass() {
        let mut keys = Keys {
            hasher: SipHasher13::new(),
            offsets: HashMap::default(),
            keys_max: 10,
            share: Share::default(),
            others: vec![Share::default()],
        };
        let (log, mut latest) = (
            Vec::from_iter((0..300).map(|it| ((it % 100).to_string(), it))),
            Vec::new(),
        );
        while let Some(share) = keys.others.pop() {
            keys.share = share;
            keys.offsets.clear();
            log.iter().for_each(|it| keys.insert(it.0.as_bytes(), it.1));
            assert!(keys.offsets.len() <= 11);
            latest.extend(
                log.iter()
                    .filter(|it| keys.is_latest(Some(it.0.as_bytes()), it.1))
                    .map(|it| it.1),
            );
            latest.extend(keys.is_latest(None, 300).then_some(300));
        }
        latest.sort_unstable();
        assert_eq!(latest, Vec::from_iter(200..=300));
    }
}
