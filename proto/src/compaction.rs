//! The client and the server of the Compaction service, with our message limits.

use crate::channel::Channel;
use crate::wire::compaction_client::CompactionClient;
use crate::wire::compaction_server::{Compaction, CompactionServer};
use farshore_core::limits::MESSAGE_BYTES_MAX;
use std::sync::Arc;

/// A client that orders compactions.
pub fn compaction_client(channel: Channel) -> CompactionClient<Channel> {
    CompactionClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

/// The service that runs them.
pub fn compaction_server<T: Compaction>(service: Arc<T>) -> CompactionServer<T> {
    CompactionServer::from_arc(service)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}
