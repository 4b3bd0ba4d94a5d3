//! The bytes of commands and replies, in the log and between replicas: a version byte, then postcard.
//!
//! Commands have two versions. The first holds those before `Tick`. The second holds the others, and numbers
//! them from zero; their replies have a numbering of their own too.

use bytes::Bytes;
use farshore_core::catalogue::{Actor, Asked, Command, Proposal, Reply};
use farshore_core::limits::COMMAND_BYTES_MAX;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Version byte in front of every message between replicas.
pub const MESSAGE_VERSION: u8 = 1;
const FIRST_VERSION: u8 = 1;
const SECOND_VERSION: u8 = 2;
/// The position of `Tick` in [`Command`].
pub const SECOND_VERSION_FROM: u8 = 32;
/// The position in [`Reply`] of each reply to a command of the second version.
const SECOND_VERSION_REPLIES: [u8; 6] = [0, 4, 7, 3, 6, 8];

/// An encoded [`Proposal`]. It stays encoded, so a replica can store and forward an entry without decoding it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Payload(pub Bytes);

/// Why an encoded command cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PayloadError {
    /// Written by a newer release. The replica must stop, because skipping the entry would make it
    /// diverge.
    #[error("command has version {0}, this node knows up to {SECOND_VERSION}: upgrade this node")]
    Newer(u8),
    /// Not a command, or one that only a later release knows.
    #[error("command does not decode; if a later release wrote it, upgrade this node")]
    Garbage,
    /// Above [`COMMAND_BYTES_MAX`].
    #[error("command has {0} bytes, the limit is {COMMAND_BYTES_MAX}")]
    TooLarge(usize),
}

impl fmt::Display for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

impl Payload {
    /// Encodes a proposal.
    pub fn seal(Proposal { time_ms, actor, command }: &Proposal) -> Result<Self, PayloadError> {
        let bytes = seal_command(&(time_ms, actor), command);
        if bytes.len() > COMMAND_BYTES_MAX {
            Err(PayloadError::TooLarge(bytes.len()))
        } else {
            Ok(Payload(bytes))
        }
    }

    /// Decodes the proposal.
    pub fn open(&self) -> Result<Proposal, PayloadError> {
        open_command(&self.0).map(|((time_ms, actor), command)| Proposal { time_ms, actor, command })
    }
}

/// Encodes a command that a node forwards to the leader.
pub fn seal_asked(asked: &Asked) -> Bytes {
    seal_command(&asked.actor, &asked.command)
}

/// Decodes the output of [`seal_asked`].
pub fn open_asked(bytes: &[u8]) -> Result<Asked, PayloadError> {
    open_command::<Actor>(bytes).map(|(actor, command)| Asked { actor, command })
}

/// Encodes the leader's reply to the output of [`seal_asked`].
pub fn seal_reply(asked: &[u8], reply: &Reply) -> Bytes {
    let mut bytes = encode(&(MESSAGE_VERSION, reply));
    if asked.starts_with(&[SECOND_VERSION]) {
        let number = SECOND_VERSION_REPLIES.iter().position(|position| *position == bytes[1]);
        bytes[1] = number.expect("the command has no other replies") as u8;
    }
    bytes.into()
}

/// Decodes the output of [`seal_reply`].
pub fn open_reply(asked: &[u8], bytes: &[u8]) -> Result<Reply, PayloadError> {
    let mut bytes = bytes.to_vec();
    if let ([SECOND_VERSION, ..], Some(number)) = (asked, bytes.get_mut(1)) {
        *number = *SECOND_VERSION_REPLIES.get(usize::from(*number)).ok_or(PayloadError::Garbage)?;
    }
    open_message(MESSAGE_VERSION, &bytes)
}

/// Encodes a value behind a version byte.
pub fn seal_message<T: Serialize>(version: u8, value: &T) -> Bytes {
    encode(&(version, value)).into()
}

/// Decodes the output of [`seal_message`]. Trailing bytes are an error.
pub fn open_message<T: DeserializeOwned>(version: u8, bytes: &[u8]) -> Result<T, PayloadError> {
    match bytes.split_first() {
        Some((found, body)) if *found == version => decode(body),
        Some((found, _)) if *found > version => Err(PayloadError::Newer(*found)),
        _ => Err(PayloadError::Garbage),
    }
}

/// postcard starts an enum with its variant's position, in one byte while that is below 128.
fn seal_command(head: &impl Serialize, command: &Command) -> Bytes {
    let mut bytes = encode(&(FIRST_VERSION, head, command));
    let position = encode(&(FIRST_VERSION, head)).len();
    if bytes[position] >= SECOND_VERSION_FROM {
        bytes[0] = SECOND_VERSION;
        bytes[position] -= SECOND_VERSION_FROM;
    }
    bytes.into()
}

fn open_command<Head: DeserializeOwned>(bytes: &[u8]) -> Result<(Head, Command), PayloadError> {
    let (&version, body) = bytes.split_first().ok_or(PayloadError::Garbage)?;
    if version > SECOND_VERSION {
        return Err(PayloadError::Newer(version));
    }
    let (head, command) = postcard::take_from_bytes(body).map_err(|_| PayloadError::Garbage)?;
    match (version, command) {
        (FIRST_VERSION, [..SECOND_VERSION_FROM, ..]) => Ok((head, decode(command)?)),
        (SECOND_VERSION, [number @ ..64, fields @ ..]) => {
            Ok((head, decode(&[&[number + SECOND_VERSION_FROM], fields].concat())?))
        }
        _ => Err(PayloadError::Garbage),
    }
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_vec(value).expect("our own types always encode into memory")
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, PayloadError> {
    postcard::from_bytes_exact(bytes).map_err(|_| PayloadError::Garbage)
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_core::id::{ClusterId, NodeId};
    use proptest::prelude::*;

    #[test]
    fn a_newer_command_is_distinguished_from_garbage() {
        for (version, command) in
            [(1, Command::FormCluster { cluster: ClusterId([3; 16]) }), (2, Command::Tick)]
        {
            let proposal = Proposal { time_ms: 7, actor: Actor::Node(NodeId(1)), command };
            let sealed = Payload::seal(&proposal).unwrap();
            assert_eq!((sealed.0[0], sealed.open()), (version, Ok(proposal)));
            assert_eq!(Payload([&[3], &sealed.0[1..]].concat().into()).open(), Err(PayloadError::Newer(3)));
            assert_eq!(Payload([&sealed.0[..], &[0]].concat().into()).open(), Err(PayloadError::Garbage));
        }
        assert_eq!(Payload(Bytes::new()).open(), Err(PayloadError::Garbage));
    }

    #[test]
    fn the_first_version_has_no_command_of_the_second() {
        let asked = Asked { actor: Actor::Node(NodeId(1)), command: Command::Tick };
        assert_eq!(open_asked(&seal_message(FIRST_VERSION, &asked)), Err(PayloadError::Garbage));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn rubbish_never_panics(bytes: Vec<u8>) {
            let _ = Payload(bytes.into()).open();
        }
    }
}
