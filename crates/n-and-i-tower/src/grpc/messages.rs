//! Relays a gRPC response in whole messages, so that the layer can end it with a status at any
//! time.
//!
//! If a stream ends in the middle of a message, the client reports `INTERNAL`, regardless of the
//! trailers. So the first part of a message is held back until the rest has arrived. The client
//! could not have used an incomplete message anyway.

use bytes::{Bytes, BytesMut};

/// The length of a message's prefix: one byte for the compression flag, and four for the length.
const PREFIX: usize = 5;
/// The size of the largest message that is held back until it is complete. This is also the largest
/// message that clients accept by default.
const MAX_HELD: usize = 4 << 20;

#[derive(Default)]
pub(crate) struct Messages {
    held: BytesMut,
    /// If the first part of a message has been passed on, the number of its bytes still to come.
    missing: usize,
}

impl Messages {
    /// Takes the next data of the stream, and returns what can be passed on, which may be nothing.
    pub(crate) fn push(&mut self, mut data: Bytes) -> Bytes {
        if self.held.is_empty() {
            let length = passable_length(&data, &mut self.missing);
            self.held.extend_from_slice(&data[length..]);
            data.truncate(length);
            return data;
        }
        self.held.extend_from_slice(&data);
        let length = passable_length(&self.held, &mut self.missing);
        if length == 0 {
            return Bytes::new();
        }
        // Copy the rest into a new buffer. Otherwise a quiet stream would keep the allocation for
        // its largest message.
        let rest = BytesMut::from(&self.held[length..]);
        self.held.truncate(length);
        std::mem::replace(&mut self.held, rest).freeze()
    }

    /// Returns the data that is held back.
    pub(crate) fn into_held(self) -> Bytes {
        self.held.freeze()
    }

    pub(crate) fn holds_data(&self) -> bool {
        !self.held.is_empty()
    }

    /// Returns whether the data that was passed on ends with a whole message.
    pub(crate) fn is_at_boundary(&self) -> bool {
        self.missing == 0
    }
}

/// Returns how much of `data` can be passed on, and updates `missing` for that part.
fn passable_length(data: &[u8], missing: &mut usize) -> usize {
    let mut rest = data;
    loop {
        let passed = rest.len().min(*missing);
        *missing -= passed;
        rest = &rest[passed..];
        let Some(&[_, length @ ..]) = rest.first_chunk::<PREFIX>() else { break };
        let length = u32::from_be_bytes(length) as usize;
        if length <= MAX_HELD && rest.len() < PREFIX + length {
            break;
        }
        *missing = length.saturating_add(PREFIX);
    }
    data.len() - rest.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_messages_pass_however_the_stream_is_split() {
        let stream = b"\0\0\0\0\x02ab\0\0\0\0\0\x01\0\0\0\x03cde";
        for size in 1..=stream.len() {
            let mut messages = Messages::default();
            let mut passed = Vec::new();
            let mut received = 0;
            for part in stream.chunks(size) {
                passed.extend(messages.push(Bytes::from_static(part)));
                received += part.len();
                let boundary = [20, 12, 7, 0].into_iter().find(|&end| end <= received).unwrap();
                assert_eq!(passed, stream[..boundary]);
                assert!(messages.is_at_boundary());
            }
        }
    }

    #[test]
    fn a_huge_message_is_not_held_back() {
        let mut messages = Messages::default();
        assert_eq!(messages.push(Bytes::from_static(b"\0\0\x50\0\0a")).len(), 6);
        assert!(!messages.is_at_boundary());
        // The rest of the message, and two bytes of the next one.
        assert_eq!(messages.push(vec![0; 0x50_0001].into()).len(), 0x4f_ffff);
        assert!(messages.is_at_boundary());
        assert_eq!(messages.into_held().len(), 2);
    }
}
