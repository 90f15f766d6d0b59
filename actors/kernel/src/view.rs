//! Read-only views of an actor's state.
//!
//! Only an actor changes its own state, and it exposes the result through a [`View`]. The actor owns the `View` and
//! publishes complete values. Readers hold a [`Watch`], with which they read the latest value without sending a
//! message, or wait for the next. A reader may miss intermediate values, but never the last one. When the actor stops,
//! its `View` is dropped and every `Watch` is closed; the last value stays readable.

use std::fmt::{self, Debug};
use std::sync::Arc;

use crate::signal::Signal;
use crate::watch;

#[cfg(test)]
mod tests;

/// The publishing end, owned by one actor. Dropping it closes all [`Watch`]es.
pub struct View<T> {
    sender: watch::Sender<Arc<T>>,
    signal: Signal,
}

impl<T: Send + Sync + 'static> View<T> {
    /// A view whose initial value is `value`.
    pub fn new(value: T) -> Self {
        Self { sender: watch::Sender::new(Arc::new(value)), signal: Signal::new() }
    }

    /// Replaces the value and wakes all waiting readers.
    pub fn publish(&self, value: T) {
        self.publish_arc(Arc::new(value));
    }

    /// Like [`View::publish`], for a value that is already in an `Arc`.
    pub fn publish_arc(&self, value: Arc<T>) {
        self.sender.send_replace(value);
        self.signal.notify();
    }

    /// The current value.
    pub fn get(&self) -> Arc<T> {
        Arc::clone(&self.sender.borrow())
    }

    /// Creates a reader.
    pub fn watch(&self) -> Watch<T> {
        Watch { receiver: self.sender.subscribe(), signal: self.signal.clone(), keep: None }
    }
}

impl<T> Drop for View<T> {
    fn drop(&mut self) {
        // Close the channel first, so that a reader that the signal wakes finds it closed.
        let (closed, _) = watch::channel(self.sender.borrow().clone());
        drop(std::mem::replace(&mut self.sender, closed));
        self.signal.notify();
    }
}

impl<T: Debug> Debug for View<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("View").field(&*self.sender.borrow()).finish()
    }
}

/// The publisher was dropped, so no further value will be published.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the publisher of this view has stopped")]
pub struct ViewClosed;

/// The reading end. Cheap to clone; a clone inherits which value was last seen.
pub struct Watch<T> {
    receiver: watch::Receiver<Arc<T>>,
    signal: Signal,
    keep: Option<Arc<watch::Sender<Arc<T>>>>,
}

impl<T: Send + Sync + 'static> Watch<T> {
    /// A watch on a value that never changes and never closes.
    pub fn fixed(value: T) -> Self {
        let (sender, receiver) = watch::channel(Arc::new(value));
        Self { receiver, signal: Signal::new(), keep: Some(Arc::new(sender)) }
    }

    /// Returns the latest value, even after the publisher has stopped. Does not mark it as seen.
    pub fn get(&self) -> Arc<T> {
        Arc::clone(&self.receiver.borrow())
    }

    /// Returns the latest value and marks it as seen, so that [`Watch::changed`] waits for a later one.
    pub fn see(&mut self) -> Arc<T> {
        Arc::clone(&self.receiver.borrow_and_update())
    }

    /// Whether there is a value that was not seen yet.
    pub fn has_changed(&self) -> bool {
        self.receiver.has_changed().unwrap_or(false)
    }

    /// Whether the publisher has ended.
    pub fn is_closed(&self) -> bool {
        self.receiver.has_changed().is_err()
    }

    /// Waits for a value that was not seen yet, marks it as seen and returns it. Cancel safe.
    ///
    /// # Errors
    /// [`ViewClosed`] when the publisher has ended and its last value was seen.
    pub async fn changed(&mut self) -> Result<Arc<T>, ViewClosed> {
        self.receiver.changed().await.map_err(|_| ViewClosed)?;
        Ok(self.see())
    }

    /// Waits until the newest value satisfies `wanted` and returns it. Cancel safe.
    ///
    /// # Errors
    /// [`ViewClosed`] when the publisher has ended and its last value does not satisfy `wanted`.
    pub async fn wait_for(
        &mut self,
        mut wanted: impl FnMut(&T) -> bool,
    ) -> Result<Arc<T>, ViewClosed> {
        match self.receiver.wait_for(|value| wanted(value)).await {
            Ok(value) => Ok(Arc::clone(&value)),
            Err(_) => Err(ViewClosed),
        }
    }

    /// A signal that is notified on every publication and when the view closes. Use it to wait on many views.
    pub fn signal(&self) -> &Signal {
        &self.signal
    }
}

impl<T> Clone for Watch<T> {
    fn clone(&self) -> Self {
        Self {
            receiver: self.receiver.clone(),
            signal: self.signal.clone(),
            keep: self.keep.clone(),
        }
    }
}

impl<T: Debug> Debug for Watch<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Watch").field(&*self.receiver.borrow()).finish()
    }
}
