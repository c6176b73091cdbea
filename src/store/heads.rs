//! Reads a partition's newest head.

use ottla_base::ids::PartitionId;
use ottla_state::archive::Head;

use crate::bucket::Bucket;
use crate::envelope;
use crate::names::{Author, HEAD, ObjectName, partition_directory};
use crate::object_store::StoreError;

/// A live leader may replace its head between the listing and the download.
const ATTEMPTS: u32 = 3;

/// Returns the newest head of a partition, or `None` if it has none.
///
/// # Errors
/// Fails if the store fails, or the head is corrupt or from a newer release.
pub async fn newest(bucket: &Bucket, id: PartitionId) -> Result<Option<Head>, StoreError> {
    Ok(newest_with_author(bucket, id).await?.map(|(_, head)| head))
}

/// Like [`newest`], but also returns the leader that wrote the head.
///
/// # Errors
/// Fails like [`newest`].
pub async fn newest_with_author(
    bucket: &Bucket,
    id: PartitionId,
) -> Result<Option<(Author, Head)>, StoreError> {
    let (directory, mut attempts) = (partition_directory(id), 0);
    loop {
        let names = bucket.list_all(&directory, Some(HEAD)).await?;
        let as_head = |name| match ObjectName::parse(String::as_str(name))? {
            ObjectName::Head(author, _) => Some((name, author)),
            ObjectName::Row(..) => None,
        };
        let Some((name, author)) = names.iter().rev().find_map(as_head) else {
            return Ok(None);
        };
        let name = format!("{directory}/{name}");
        attempts += 1;
        let object = bucket.get(&name, None).await;
        match object.and_then(|object| envelope::open(&name, &object)) {
            Err(StoreError::NotFound(_) | StoreError::Corrupt(_)) if attempts < ATTEMPTS => {}
            body => {
                let unreadable = |why| StoreError::Unavailable(format!("object {name}: {why}"));
                return Head::read(&body?)
                    .map(|head| Some((author, head)))
                    .map_err(unreadable);
            }
        }
    }
}
