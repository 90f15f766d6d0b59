//! Bounds the memory of the responses that the clients of one HTTP port have not read.
//!
//! A new response is always sent. If the responses then exceed the limit, the oldest are discarded. Their clients get
//! fewer bytes than `Content-Length` and a closed connection, so they cannot mistake a part for the whole.

use std::cell::RefCell;
use std::io;
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll};

use actix_web::body::{BodySize, BoxBody, MessageBody};
use bytes::Bytes;

const MAX_UNSENT_BYTES: usize = 64 << 20;
/// The server copies each chunk into the connection's buffer. A response of one chunk is not counted.
const CHUNK_BYTES: usize = 32 << 10;

/// The large responses in progress, oldest first. A discarded one is empty.
#[derive(Default)]
pub(crate) struct Unsent(RefCell<Vec<Weak<RefCell<Bytes>>>>);

impl Unsent {
    /// Returns a body with the same content that counts against the limit.
    pub(crate) fn track(&self, body: BoxBody) -> BoxBody {
        if !matches!(body.size(), BodySize::Sized(bytes) if bytes > CHUNK_BYTES as u64) {
            return body;
        }
        let content = match body.try_into_bytes() {
            Ok(content) => content,
            Err(stream) => return stream,
        };
        let (size, mut responses) = (content.len(), self.0.borrow_mut());
        responses.retain(|response| response.strong_count() > 0);
        let mut total = size;
        for older in responses.iter().rev().filter_map(Weak::upgrade) {
            total += older.borrow().len();
            if total > MAX_UNSENT_BYTES {
                older.take();
            }
        }
        let content = Rc::new(RefCell::new(content));
        responses.push(Rc::downgrade(&content));
        BoxBody::new(Tracked { content, size, sent: 0 })
    }
}

struct Tracked {
    content: Rc<RefCell<Bytes>>,
    size: usize,
    sent: usize,
}

impl MessageBody for Tracked {
    type Error = io::Error;

    fn size(&self) -> BodySize {
        BodySize::Sized(self.size as u64)
    }

    fn poll_next(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<io::Result<Bytes>>> {
        let chunk = self.sent..self.size.min(self.sent + CHUNK_BYTES);
        self.sent = chunk.end;
        let content = self.content.borrow();
        Poll::Ready((!chunk.is_empty()).then(|| match content.is_empty() {
            true => {
                Err(io::Error::other("discarded an HTTP response that its client read too slowly"))
            }
            false => Ok(content.slice(chunk)),
        }))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn the_oldest_unread_responses_fail_and_the_newest_arrive_whole() {
        let (unsent, content) = (Unsent::default(), Bytes::from(vec![7; MAX_UNSENT_BYTES / 2 - 1]));
        let bodies = [(); 4].map(|()| unsent.track(BoxBody::new(content.clone())));
        let results = bodies.map(|body| {
            let read = actix_web::body::to_bytes(body).now_or_never().unwrap();
            read.ok().map(|read| read == content)
        });
        assert_eq!(results, [None, None, Some(true), Some(true)]);
    }
}
