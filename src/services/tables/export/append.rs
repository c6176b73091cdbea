//! Exports every new record. The partitions share their files, so that many partitions do not mean
//! many small files.

use futures::StreamExt as _;
use tokio::time::Instant;

use super::Export;
use super::reader::{Read, Reader};
use crate::error::Result;
use crate::leaders::{CONCURRENT_COMMANDS, Leader};
use crate::progress::Position;

impl<'a> Export<'a> {
    pub(super) async fn append(&mut self, due: Vec<(Leader<'a>, Position)>) -> Result<()> {
        // The marks come first, so that a file stays valid if one of its partitions changes its leader.
        let began = Instant::now();
        let mark = |(leader, position): (Leader<'a>, Position)| async move {
            let reader = Reader::new(&leader.replica, position.offset);
            let mark = leader.record(&position, Some(reader.end())).await?;
            Ok((leader, reader, Position { mark, ..position }))
        };
        let marks = Vec::from_iter(due.into_iter().map(mark));
        let marked: Vec<Result<_>> = futures::stream::iter(marks)
            .buffered(CONCURRENT_COMMANDS)
            .collect()
            .await;

        let mut encoder = self.encoder().await?;
        for marked in marked {
            let Some((leader, mut reader, mut position)) = self.or_report(marked) else {
                continue;
            };
            let (partition, first) = (leader.partition(), position.offset);
            while !encoder.needs_columns && !self.is_out_of_time() {
                leader.update(self.runtime, |it| it.exported = Some((reader.end(), began)));
                let read = reader.next().await;
                self.step();
                let chunk = match self.or_report(read) {
                    None | Some(Read::End) => break,
                    Some(Read::Chunk(chunk)) => chunk,
                    Some(Read::Deleted(offsets)) => {
                        position.lost_offsets += offsets;
                        position.offset = reader.offset;
                        continue;
                    }
                };
                let write = move || encoder.write_all(partition, &chunk).map(|it| (encoder, it));
                (encoder, position.offset) = self.environment.compute(write).await?;
                reader.offset = position.offset;
                position.bad_records += std::mem::take(&mut encoder.bad_records);
                if encoder.is_full() {
                    let file;
                    (encoder, file) = self.upload(encoder, None).await?;
                    self.out.files.extend(file);
                }
            }
            encoder.needs_columns &= !encoder.has_envelope();
            if position.offset > first {
                self.out.positions.insert(partition, position);
            }
        }
        let (mut encoder, file) = self.upload(encoder, None).await?;
        self.out.files.extend(file);
        self.collect(&mut encoder);
        Ok(())
    }
}
