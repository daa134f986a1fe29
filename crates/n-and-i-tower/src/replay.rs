//! Streams a request's body, and keeps a copy so that a retry can send it again.
//!
//! The size of the copy is limited. Once more than the limit has been read, the copy is dropped,
//! and the request cannot be sent again.
//!
//! Each attempt reads the body through its own numbered reader. The HTTP client may still poll the
//! reader of an earlier attempt, so only the latest reader yields data, and earlier readers return
//! an error.

use std::mem::take;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use http::HeaderMap;
use http_body::{Body as _, Frame, SizeHint};

use crate::body::{Body, NextFrame};
use crate::mutex::lock;

/// A body that can be read again from its start, until more than `limit` bytes of it have been
/// read. Dropping it frees the copy, and lets the current reader finish.
///
/// Holds `None` for an empty body, which needs no state.
pub(crate) struct Replay(Option<Arc<Mutex<Shared>>>);

#[derive(Default)]
struct Shared {
    source: Body,
    has_ended: bool,
    has_failed: bool,
    limit: usize,
    /// Everything that has been read from the source, or `None` if the copy has been dropped.
    copy: Option<Copy>,
    /// The data to replay to the current reader, before it continues with the source.
    backlog: Copy,
    /// The number of the current reader. The client may still poll an earlier one.
    reader: u64,
    waker: Option<Waker>,
}

/// A copy of a body. The frames are merged into one buffer, so that many small frames take no more
/// memory than the limit allows.
#[derive(Clone, Default)]
struct Copy {
    data: Vec<u8>,
    trailers: Option<HeaderMap>,
}

impl Replay {
    pub(crate) fn new(source: Body, limit: usize) -> Self {
        if source.is_end_stream() {
            return Self(None);
        }
        let shared = Shared { source, limit, copy: Some(Copy::default()), ..Shared::default() };
        Self(Some(Arc::new(Mutex::new(shared))))
    }

    /// Returns a new reader that starts at the beginning of the body, or `None` if the copy has
    /// been dropped. Once there is a new reader, earlier readers return an error.
    pub(crate) fn rewind(&self) -> Option<Body> {
        let Some(state) = &self.0 else { return Some(Body::default()) };
        let mut shared = lock(state);
        shared.backlog = shared.copy.clone()?;
        shared.reader += 1;
        let number = shared.reader;
        let earlier = shared.waker.take();
        drop(shared);
        earlier.into_iter().for_each(Waker::wake);
        Some(Body::new(Reader { shared: Arc::clone(state), number }))
    }

    /// Makes the current reader return an error. Otherwise a failed attempt could keep reading, and
    /// exceed the replay limit.
    pub(crate) fn pause(&self) {
        let Some(state) = &self.0 else { return };
        let mut shared = lock(state);
        shared.reader += 1;
        let earlier = shared.waker.take();
        drop(shared);
        earlier.into_iter().for_each(Waker::wake);
    }

    pub(crate) fn can_rewind(&self) -> bool {
        self.0.as_ref().is_none_or(|state| lock(state).copy.is_some())
    }

    /// Returns whether the source has returned an error.
    pub(crate) fn has_failed(&self) -> bool {
        self.0.as_ref().is_some_and(|state| lock(state).has_failed)
    }
}

impl Drop for Replay {
    fn drop(&mut self) {
        if let Some(state) = &self.0 {
            lock(state).copy = None;
        }
    }
}

impl Shared {
    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<NextFrame> {
        if !self.backlog.data.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(take(&mut self.backlog.data).into()))));
        }
        if let Some(trailers) = self.backlog.trailers.take() {
            return Poll::Ready(Some(Ok(Frame::trailers(trailers))));
        }
        if self.has_ended {
            return Poll::Ready(None);
        }
        self.waker = Some(cx.waker().clone());
        let next = ready!(Pin::new(&mut self.source).poll_frame(cx));
        match &next {
            Some(Ok(frame)) => self.keep(frame),
            Some(Err(_)) => {
                self.has_failed = true;
                self.copy = None;
            }
            None => self.has_ended = true,
        }
        Poll::Ready(next)
    }

    fn keep(&mut self, frame: &Frame<Bytes>) {
        let Some(copy) = &mut self.copy else { return };
        match frame.data_ref() {
            Some(data) if data.len() > self.limit - copy.data.len() => self.copy = None,
            Some(data) => copy.data.extend_from_slice(data),
            None => copy.trailers = frame.trailers_ref().cloned(),
        }
    }
}

struct Reader {
    shared: Arc<Mutex<Shared>>,
    number: u64,
}

impl Reader {
    fn current(&self) -> Option<MutexGuard<'_, Shared>> {
        Some(lock(&self.shared)).filter(|shared| shared.reader == self.number)
    }
}

impl http_body::Body for Reader {
    type Data = Bytes;
    type Error = tower::BoxError;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<NextFrame> {
        match self.current() {
            Some(mut shared) => shared.poll_frame(cx),
            // A later attempt has taken over the body, so end this reader with an error. If it
            // ended normally, the receiver would mistake the partial body for a complete one.
            None => Poll::Ready(Some(Err("this attempt was abandoned for a retry".into()))),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.current().is_some_and(|shared| {
            let has_backlog = !shared.backlog.data.is_empty() || shared.backlog.trailers.is_some();
            !has_backlog && (shared.has_ended || shared.source.is_end_stream())
        })
    }

    fn size_hint(&self) -> SizeHint {
        let exact = self.current().and_then(|shared| {
            shared.source.size_hint().exact()?.checked_add(shared.backlog.data.len() as u64)
        });
        exact.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::{BodyExt, Channel, Full};

    use super::*;

    #[tokio::test]
    async fn a_retry_gets_the_whole_body_and_the_earlier_reader_fails() {
        let (mut sender, source) = Channel::<Bytes>::new(4);
        let replay = Replay::new(Body::new(source), 4);
        let mut first = replay.rewind().unwrap();
        sender.send_data("ab".into()).await.unwrap();
        first.frame().await.unwrap().unwrap();
        let waiting = tokio::spawn(first.collect());
        tokio::task::yield_now().await;

        let second = replay.rewind().unwrap();
        assert!(waiting.await.unwrap().is_err());
        let trailers = HeaderMap::from_iter([(http::header::ETAG, 1.into())]);
        sender.send_data("cd".into()).await.unwrap();
        sender.send_trailers(trailers.clone()).await.unwrap();
        drop(sender);
        for all in [second.collect().await, replay.rewind().unwrap().collect().await] {
            let all = all.unwrap();
            assert_eq!(all.trailers(), Some(&trailers));
            assert_eq!(all.to_bytes(), "abcd");
        }
    }

    #[tokio::test]
    async fn a_body_larger_than_the_replay_buffer_cannot_be_replayed() {
        let replay = Replay::new(Body::new(Full::from("abcde")), 4);
        drop(replay.rewind().unwrap());
        assert_eq!(replay.rewind().unwrap().collect().await.unwrap().to_bytes(), "abcde");
        assert!(replay.rewind().is_none());
    }
}
