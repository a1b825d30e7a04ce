//! Moves shipped objects between temporary files and the bucket, one part in memory at a time.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use model::ErrorReason;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt, PutPayload};

use super::ShippingError;
use crate::bucket::ClusterBucket;

/// Larger objects take several requests.
const PART_BYTES: u64 = 16 << 20;

/// Runs work that blocks.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    service::blocking(work).await.map_err(io::Error::other)?
}

/// Writes an object, which appears whole or not at all.
pub(super) async fn upload(bucket: &ClusterBucket, path: &Path, file: File) -> Result<(), ShippingError> {
    let size = file.metadata()?.len();
    let file = Arc::new(file);
    if size <= PART_BYTES {
        bucket.objects.put(path, read_part(file, 0, size).await?).await?;
    } else {
        let mut parts = bucket.objects.put_multipart(path).await?;
        let sent: Result<(), ShippingError> = async {
            for start in (0..size).step_by(PART_BYTES as usize) {
                let part = read_part(file.clone(), start, size).await?;
                parts.put_part(part).await?;
            }
            Ok(parts.complete().await.map(drop)?)
        }
        .await;
        if sent.is_err() {
            // Otherwise the parts stay until the bucket's own rule removes them.
            let _ = parts.abort().await;
        }
        sent?;
    }
    bucket.metrics.shipped_bytes.inc_by(size);
    Ok(())
}

async fn read_part(file: Arc<File>, start: u64, size: u64) -> io::Result<PutPayload> {
    let mut part = vec![0; PART_BYTES.min(size - start) as usize];
    blocking(move || file.read_exact_at(&mut part, start).map(|()| PutPayload::from(part))).await
}

/// Reads an object, and passes it to `read` as a file.
///
/// # Errors
/// [`ShippingError::Damaged`] if `read` fails for another reason than a full disk.
pub(super) async fn download<T: Send + 'static>(
    objects: &dyn ObjectStore,
    object: &ObjectMeta,
    directory: &std::path::Path,
    read: impl FnOnce(File) -> io::Result<T> + Send + 'static,
) -> Result<T, ShippingError> {
    let mut file = tempfile::tempfile_in(directory)?;
    for start in (0..object.size).step_by(PART_BYTES as usize) {
        let part = objects.get_range(&object.location, start..object.size.min(start + PART_BYTES)).await?;
        file = blocking(move || file.write_all_at(&part, start).map(|()| file)).await?;
    }
    blocking(move || read(file)).await.map_err(|error| match error.kind() {
        io::ErrorKind::StorageFull => ShippingError::Spool(error),
        _ => {
            ShippingError::Damaged { object: object.location.clone(), reason: ErrorReason::from_cause(error) }
        }
    })
}
