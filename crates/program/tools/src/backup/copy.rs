//! Copies one object between buckets. It appears at the destination only if its size and checksum are those of the catalogue.

use model::ObjectMeta;
use object_store::path::Path;
use object_store::{MultipartUpload, ObjectStore, ObjectStoreExt, PutPayload};

/// The size of one request; a store accepts 10,000 parts.
const PART_BYTES: u64 = 8 << 20;

/// Why an object was not copied.
#[derive(Debug, thiserror::Error)]
pub(super) enum CopyError {
    /// The source does not have the bytes that were written.
    #[error("{key}: {error}")]
    Damaged { key: String, error: String },
    #[error("reading the source")]
    Read(#[source] object_store::Error),
    #[error("writing the backup")]
    Write(#[source] object_store::Error),
}

/// Reads an object part by part, and checks it with the last one.
struct CheckedParts<'a> {
    source: &'a dyn ObjectStore,
    object: &'a ObjectMeta,
    offset: u64,
    crc32c: u32,
}

pub(super) async fn copy(
    source: &dyn ObjectStore,
    destination: &dyn ObjectStore,
    object: &ObjectMeta,
) -> Result<(), CopyError> {
    let path = Path::from(object.key.as_str());
    let size_bytes = source.head(&path).await.map_err(|error| read_error(object, error))?.size;
    if size_bytes != object.size_bytes {
        return Err(damaged(object, format!("it has {size_bytes} bytes, expected {}", object.size_bytes)));
    }
    let mut parts = CheckedParts { source, object, offset: 0, crc32c: 0 };
    if size_bytes <= PART_BYTES {
        return destination.put(&path, parts.next_part().await?).await.map(drop).map_err(CopyError::Write);
    }
    let mut upload = destination.put_multipart(&path).await.map_err(CopyError::Write)?;
    let sent = parts.send(&mut *upload).await;
    if sent.is_err() {
        // If this fails too, the bucket's lifecycle rule removes the parts.
        let _ = upload.abort().await;
    }
    sent
}

impl CheckedParts<'_> {
    async fn send(&mut self, upload: &mut dyn MultipartUpload) -> Result<(), CopyError> {
        while self.offset < self.object.size_bytes {
            let part = self.next_part().await?;
            upload.put_part(part).await.map_err(CopyError::Write)?;
        }
        upload.complete().await.map(drop).map_err(CopyError::Write)
    }

    async fn next_part(&mut self) -> Result<PutPayload, CopyError> {
        let object = self.object;
        let end = object.size_bytes.min(self.offset + PART_BYTES);
        let bytes = self.source.get_range(&Path::from(object.key.as_str()), self.offset..end).await;
        let bytes = bytes.map_err(|error| read_error(object, error))?;
        self.offset = end;
        self.crc32c = crc32c::crc32c_append(self.crc32c, &bytes);
        if end == object.size_bytes && self.crc32c != object.crc32c {
            return Err(damaged(
                object,
                format!("checksum {:08x}, expected {:08x}", self.crc32c, object.crc32c),
            ));
        }
        Ok(bytes.into())
    }
}

fn damaged(object: &ObjectMeta, error: String) -> CopyError {
    CopyError::Damaged { key: object.key.clone(), error }
}

fn read_error(object: &ObjectMeta, error: object_store::Error) -> CopyError {
    match error {
        object_store::Error::NotFound { .. } => damaged(object, "it is missing".to_owned()),
        error => CopyError::Read(error),
    }
}

#[cfg(test)]
mod tests {
    use object_store::memory::InMemory;

    use super::*;

    #[tokio::test]
    async fn only_intact_objects_arrive() {
        for size_bytes in [10, PART_BYTES + 10] {
            let bytes = vec![7; size_bytes as usize];
            let intact = ObjectMeta {
                key: "b/x".to_owned(),
                size_bytes,
                tail_bytes: 0,
                crc32c: crc32c::crc32c(&bytes),
            };
            let path = Path::from("b/x");
            let source = InMemory::new();
            let destination = InMemory::new();
            source.put(&path, bytes.clone().into()).await.expect("memory takes it");
            for other in [
                ObjectMeta { crc32c: 1, ..intact.clone() },
                ObjectMeta { size_bytes: size_bytes + 1, ..intact.clone() },
                ObjectMeta { key: "b/y".to_owned(), ..intact.clone() },
            ] {
                assert!(matches!(copy(&source, &destination, &other).await, Err(CopyError::Damaged { .. })));
                assert!(destination.head(&path).await.is_err(), "{other:?}");
            }
            copy(&source, &destination, &intact).await.expect("it is intact");
            let copied =
                destination.get(&path).await.expect("it is there").bytes().await.expect("it is there");
            assert!(copied == bytes);
        }
    }
}
