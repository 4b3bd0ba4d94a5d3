//! The upload of one object to a bucket.

use super::requests::Requests;
use async_trait::async_trait;
use bytes::Bytes;
use farshore_core::catalogue::EXPORT_REPO;
use farshore_core::host::DiskFile;
use farshore_core::limits::{BUCKET_CLASS_BYTES_MIN, SMALL_TRANSFER_BYTES};
use farshore_core::shard::{SHARD_HEADER_BYTES, ShardHeader};
use farshore_core::transfer::{Direction, Request, Slot};
use object_store::path::Path;
use object_store::{Attributes, MultipartUpload, PutMultipartOptions, PutOptions, PutPayload, Result};
use std::io;
use std::sync::Arc;

/// An object being uploaded. It becomes visible only when synced. Parts that a killed process
/// uploaded remain until a lifecycle rule removes them.
pub(super) struct Upload {
    pub requests: Arc<Requests>,
    pub key: Path,
    /// Its attributes are those of a data shard.
    pub options: PutOptions,
    pub part_bytes: usize,
    pub pieces: Vec<Bytes>,
    /// Taken at the first bytes, so that only the running uploads are in memory.
    pub slot: Option<Slot>,
}

impl Upload {
    /// Waits for the turn of a file that starts with these bytes.
    async fn admit(&mut self, start: &[u8]) -> Slot {
        let request = match start.get(..SHARD_HEADER_BYTES).and_then(|bytes| ShardHeader::decode(bytes).ok())
        {
            Some(header) if header.repo == EXPORT_REPO => Request::Export(header.payload_len),
            Some(header) => Request::Shard(Direction::Up, header.payload_len),
            None if start.len() as u64 > SMALL_TRANSFER_BYTES => Request::Export(start.len() as u64),
            None => Request::Control,
        };
        // Exports and markers are replaced within the minimum age of any colder class.
        if !matches!(request, Request::Shard(_, BUCKET_CLASS_BYTES_MIN..)) {
            self.options.attributes = Attributes::new();
        }
        self.requests.queue.admit(request).await
    }

    async fn send(&self) -> Result<()> {
        let store = &self.requests.store;
        let payload = PutPayload::from_iter(self.pieces.iter().cloned());
        if payload.content_length() < self.part_bytes {
            return store.put_opts(&self.key, payload, self.options.clone()).await.map(drop);
        }
        let PutOptions { attributes, extensions, .. } = self.options.clone();
        let mut upload = store
            .put_multipart_opts(
                &self.key,
                PutMultipartOptions { attributes, extensions, ..Default::default() },
            )
            .await?;
        let sent = self.send_parts(&mut *upload).await;
        if sent.is_err() {
            // Its other parts would be billed.
            let _ = upload.abort().await;
        }
        sent
    }

    /// Some servers demand that all parts but the last have the same size.
    async fn send_parts(&self, upload: &mut dyn MultipartUpload) -> Result<()> {
        let mut part = Vec::new();
        let mut space = self.part_bytes;
        for mut piece in self.pieces.clone() {
            while piece.len() > space {
                part.push(piece.split_to(std::mem::replace(&mut space, self.part_bytes)));
                upload.put_part(PutPayload::from_iter(std::mem::take(&mut part))).await?;
            }
            space -= piece.len();
            part.push(piece);
        }
        upload.put_part(PutPayload::from_iter(part)).await?;
        upload.complete().await.map(drop)
    }
}

#[async_trait]
impl DiskFile for Upload {
    async fn append(&mut self, bytes: Bytes) -> io::Result<()> {
        if self.slot.is_none() {
            self.slot = Some(self.admit(&bytes).await);
        }
        self.pieces.push(bytes);
        Ok(())
    }

    /// Must be called once, after the last append.
    async fn sync(&mut self) -> io::Result<()> {
        let slot = match self.slot.take() {
            Some(slot) => slot,
            None => self.admit(&[]).await,
        };
        let sent = self.requests.send_in(&slot, &|| Box::pin(self.send())).await;
        sent.map(|()| slot.complete()).map_err(|error| self.requests.to_io_error(error))
    }
}
