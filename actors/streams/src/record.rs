//! Records, and the traits that their keys and values need.

use serde::Serialize;
use serde::de::DeserializeOwned;

/// A record of a stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record<K, V> {
    /// The key, which Kafka allows to be null.
    pub key: Option<K>,
    /// The value.
    pub value: V,
    /// The event time in milliseconds since the Unix epoch.
    pub timestamp: i64,
}

impl<K, V> Record<K, V> {
    /// Creates a record with a key.
    pub fn new(key: K, value: V, timestamp: i64) -> Self {
        Self { key: Some(key), value, timestamp }
    }

    #[inline]
    pub(crate) fn map<W>(self, map: impl FnOnce(V) -> W) -> Record<K, W> {
        Record { key: self.key, value: map(self.value), timestamp: self.timestamp }
    }
}

/// An update of a table's row.
#[derive(Debug, Clone)]
pub(crate) struct Change<V> {
    /// `None` deletes the row.
    pub(crate) new: Option<V>,
    /// The previous value, if the table knows it and an operator downstream has requested it.
    pub(crate) old: Option<V>,
    /// False for an update of a versioned table that is not its key's newest.
    pub(crate) is_newest: bool,
}

impl<V> Change<V> {
    pub(crate) fn new(new: Option<V>, old: Option<V>) -> Self {
        Self { new, old, is_newest: true }
    }
}

/// A type that can flow through a topology: `Clone + Send + 'static`. A record is cloned where a stream forks.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot flow through a stream",
    label = "must be `Clone + Send + 'static`",
    note = "add `#[derive(Clone)]`, and use owned types such as `String` instead of references"
)]
pub trait Data: Clone + Send + 'static {}

#[diagnostic::do_not_recommend]
impl<T: Clone + Send + 'static> Data for T {}

/// A type that can be kept in a state store or sent through a repartition topic.
///
/// It is stored as MessagePack with field names, so a later version of the type can add fields that have
/// `#[serde(default)]`. Storing `Some` of a null value, such as `Some(None)`, is an error, because it would be read as
/// `None`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be kept in a state store or a repartition topic",
    label = "this operator stores values of type `{Self}`",
    note = "add `#[derive(Clone, serde::Serialize, serde::Deserialize)]` to it, and use owned fields"
)]
pub trait Stored: Data + Serialize + DeserializeOwned {}

#[diagnostic::do_not_recommend]
impl<T: Data + Serialize + DeserializeOwned> Stored for T {}
