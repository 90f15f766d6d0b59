//! Converts between records and the values of handlers.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Reject;
use crate::{ConsumedRecord, Record};

/// The memory of a queued record without its bytes: the struct, its allocations and its index entries.
const OVERHEAD_BYTES: usize = 384;
const HEADER_OVERHEAD_BYTES: usize = 128;

/// The argument of a handler: any serde type, which is read from the [JSON value](ConsumedRecord::json), or the whole
/// [`ConsumedRecord`].
pub trait FromRecord: Sized + Send + 'static {
    /// Decodes a record.
    ///
    /// # Errors
    /// The record is invalid.
    fn from_record(record: ConsumedRecord) -> Result<Self, Reject>;
}

impl<T: DeserializeOwned + Send + 'static> FromRecord for T {
    fn from_record(record: ConsumedRecord) -> Result<Self, Reject> {
        record.json()
    }
}

impl FromRecord for ConsumedRecord {
    fn from_record(record: ConsumedRecord) -> Result<Self, Reject> {
        Ok(record)
    }
}

impl ConsumedRecord {
    /// Decodes the value as JSON. A tombstone is read as `null`, so an `Option<T>` accepts it.
    ///
    /// # Errors
    /// The value is not a `T`.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, Reject> {
        let value = self.value.as_deref().unwrap_or(b"null");
        let value = value.strip_prefix("\u{feff}".as_bytes()).unwrap_or(value);
        serde_json::from_slice(value)
            .map_err(|error| Reject::undecodable(format!("cannot decode the value: {error}")))
    }

    /// Returns the value of the last header with this name, or `None` if there is none or its value is null.
    pub fn header(&self, name: &str) -> Option<&Bytes> {
        let header = self.headers.iter().rfind(|header| header.key == name)?;
        header.value.as_ref()
    }

    /// Copies the record's bytes, which would otherwise keep their whole fetch response in memory.
    pub(crate) fn detach(&mut self) {
        let headers = self.headers.iter_mut();
        let headers = headers.flat_map(|one| std::iter::once(&mut one.key).chain(&mut one.value));
        for bytes in self.key.iter_mut().chain(&mut self.value).chain(headers) {
            *bytes = Bytes::copy_from_slice(bytes);
        }
    }

    /// Estimates the memory of a [detached](Self::detach) record in a queue.
    pub(crate) fn memory_bytes(&self) -> usize {
        let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
        let headers = self.headers.iter();
        let headers = headers.map(|one| HEADER_OVERHEAD_BYTES + one.key.len() + length(&one.value));
        OVERHEAD_BYTES + length(&self.key) + length(&self.value) + headers.sum::<usize>()
    }
}

impl Record {
    /// Sets the value to the JSON of `value`, which [`ConsumedRecord::json`] and handlers read.
    ///
    /// ```
    /// #[derive(serde::Serialize)]
    /// struct Order { cents: u64 }
    ///
    /// let record = odeon_client::Record::to("orders").json(&Order { cents: 250 });
    /// assert_eq!(record.value.unwrap(), r#"{"cents":250}"#);
    /// ```
    ///
    /// # Panics
    /// Where [`try_json`](Self::try_json) fails, as `serde_json::json!` does.
    #[must_use]
    #[track_caller]
    pub fn json<T: Serialize + ?Sized>(self, value: &T) -> Self {
        match self.try_json(value) {
            Ok(record) => record,
            Err(error) => panic!("cannot encode the record's value as JSON: {error}"),
        }
    }

    /// Like [`json`](Self::json), for a type that may have no JSON form.
    ///
    /// # Errors
    /// The type's `Serialize` fails, or it has a map whose keys are not strings or numbers.
    pub fn try_json<T: Serialize + ?Sized>(self, value: &T) -> Result<Self, serde_json::Error> {
        Ok(self.value(serde_json::to_vec(value)?))
    }
}
