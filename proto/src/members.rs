//! The client and the server of the Members service, with our message limits.

use crate::channel::Channel;
use crate::wire::members_client::MembersClient;
use crate::wire::members_server::{Members, MembersServer};
use farshore_core::limits::MESSAGE_BYTES_MAX;
use std::sync::Arc;

/// A client for the list of members.
pub fn members_client(channel: Channel) -> MembersClient<Channel> {
    MembersClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

/// The service for the list of members.
pub fn members_server<T: Members>(service: Arc<T>) -> MembersServer<T> {
    MembersServer::from_arc(service)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}
