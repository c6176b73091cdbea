//! Reads a partition's newest head.

use ottla_base::ids::PartitionId;
use ottla_state::archive::Head;

use crate::bucket::Bucket;
use crate::envelope;
use crate::names::{HEAD, ObjectName, partition_directory};
use crate::object_store::StoreError;

/// A live leader may replace its head between the listing and the download.
const ATTEMPTS: u32 = 3;

/// Returns the newest head of a partition, or `None` if it has none.
///
/// # Errors
/// Fails if the store fails, or the head is corrupt or from a newer release.
pub async fn newest(bucket: &Bucket, id: PartitionId) -> Result<Option<Head>, StoreError> {
    let (directory, mut attempts) = (partition_directory(id), 0);
    loop {
        let names = bucket.list_all(&directory, Some(HEAD)).await?;
        let is_head =
            |name: &&String| matches!(ObjectName::parse(name), Some(ObjectName::Head(..)));
        let Some(name) = names.iter().rfind(is_head) else {
            return Ok(None);
        };
        let name = format!("{directory}/{name}");
        attempts += 1;
        let object = bucket.get(&name, None).await;
        match object.and_then(|object| envelope::open(&name, &object)) {
            Err(StoreError::NotFound(_) | StoreError::Corrupt(_)) if attempts < ATTEMPTS => {}
            body => {
                let unreadable = |why| StoreError::Unavailable(format!("object {name}: {why}"));
                return Head::read(&body?).map(Some).map_err(unreadable);
            }
        }
    }
}
