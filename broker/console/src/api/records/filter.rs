//! Decides whether a record contains a text: in its stored bytes, in its decoded JSON, or in JSON as a page indents it.

use std::time::Duration;

use memchr::memmem::Finder;
use odeon_formats::client::{Part, RegistryError};
use odeon_kernel::SharedClock;
use odeon_records::RecordView;
use serde::de::IgnoredAny;

use super::SCAN_TIME;
use super::decode::{Decoder, framed, may_be_number};

/// How much indented JSON is searched at a time.
const WINDOW_BYTES: usize = 64 << 10;

/// The filter of one request.
#[derive(Debug)]
pub(super) struct Filter {
    /// In lower case.
    needle: Finder<'static>,
    /// The needle with one space for each run of white space, if it has any.
    spaced: Option<Finder<'static>>,
    decoder: Option<(Decoder, SharedClock)>,
    decoding_time: Duration,
    /// How many records did not match and have data that cannot be decoded, and the reason for the first.
    pub(super) undecoded: Option<(u64, String)>,
    /// Why records that may well be decodable were searched only as bytes.
    pub(super) failure: Option<String>,
}

impl Filter {
    pub(super) fn new(text: &str, decoder: Option<(Decoder, SharedClock)>) -> Self {
        let (needle, mut spaced) = (text.as_bytes().to_ascii_lowercase(), Vec::new());
        needle.iter().for_each(|byte| push(&mut spaced, *byte));
        Self {
            needle: Finder::new(&needle).into_owned(),
            spaced: (spaced.contains(&b' ')).then(|| Finder::new(&spaced).into_owned()),
            decoder,
            decoding_time: Duration::ZERO,
            undecoded: None,
            failure: None,
        }
    }

    /// Whether [`Filter::matches`] may wait for the schema registry.
    pub(super) fn decodes(&self) -> bool {
        self.decoder.is_some()
    }

    /// Whether the scan must end after the current batch.
    pub(super) fn is_spent(&self) -> bool {
        self.decoding_time >= SCAN_TIME
    }

    pub(super) fn matches(&mut self, record: &RecordView, scratch: &mut Vec<u8>) -> bool {
        let headers = (record.headers.iter()).flat_map(|one| [Some(&one.key), one.value.as_ref()]);
        let fields = [record.key.as_ref(), record.value.as_ref()].into_iter();
        let is_in_bytes = fields.chain(headers).flatten().any(|field| {
            scratch.clear();
            scratch.extend_from_slice(field);
            self.is_in(scratch)
        });
        is_in_bytes || self.matches_decoded(record)
    }

    fn matches_decoded(&mut self, record: &RecordView) -> bool {
        let mut errors = Vec::new();
        for part in [Part::Value, Part::Key] {
            let Some(decoded) = self.decode(record, part) else {
                continue;
            };
            match decoded.map(|json| self.is_in(&mut json.into_bytes())) {
                Ok(true) => return true,
                Ok(false) => {}
                Err(error) => errors.push(error),
            }
        }
        let mut rejection = None;
        for error in errors {
            match error {
                RegistryError::Unavailable(reason) => self.failure.get_or_insert(reason),
                RegistryError::Rejected(reason) => rejection.get_or_insert(reason),
            };
        }
        if let Some(reason) = rejection {
            self.undecoded.get_or_insert((0, reason)).0 += 1;
        }
        false
    }

    /// Returns `None` if the data is shown as it is stored.
    fn decode(&mut self, record: &RecordView, part: Part) -> Option<Result<String, RegistryError>> {
        let (decoder, clock) = self.decoder.as_mut()?;
        let framed = framed(record, part)?;
        // A backward scan cannot end within a batch, so the rest of the batch is only searched as bytes.
        if self.decoding_time >= 2 * SCAN_TIME {
            let reason = format!("decoding took over {:?}", 2 * SCAN_TIME);
            return Some(Err(RegistryError::Unavailable(reason)));
        }
        let started = clock.monotonic();
        let is_number = matches!(&framed, Ok((id, payload)) if may_be_number(*id, payload));
        let decoded = framed.and_then(|(id, payload)| decoder.decode(part, id, &payload));
        self.decoding_time += clock.monotonic().saturating_sub(started);
        match decoded {
            Err(RegistryError::Rejected(_)) if is_number => None,
            decoded => Some(decoded.map(|(json, _)| json)),
        }
    }

    fn is_in(&self, data: &mut [u8]) -> bool {
        data.make_ascii_lowercase();
        self.needle.find(data).is_some()
            || (self.spaced.as_ref()).is_some_and(|needle| is_in_indented(needle, data))
    }
}

/// Appends a byte, but only one space for a run of white space.
fn push(text: &mut Vec<u8>, byte: u8) {
    if !byte.is_ascii_whitespace() {
        text.push(byte);
    } else if text.last() != Some(&b' ') {
        text.push(b' ');
    }
}

/// Searches a JSON object or array in the layout of a page, with one space for each run of white space.
fn is_in_indented(needle: &Finder<'_>, data: &[u8]) -> bool {
    let json = data.trim_ascii_start();
    if !matches!(json.first(), Some(b'{' | b'[')) {
        return false;
    }
    let (mut window, mut previous) = (Vec::new(), 0);
    let (mut is_in_string, mut is_escaped) = (false, false);
    for &byte in json {
        if is_in_string {
            is_in_string = is_escaped || byte != b'"';
            is_escaped = !is_escaped && byte == b'\\';
        } else if byte.is_ascii_whitespace() {
            continue;
        } else {
            let (opens, closes) = (matches!(previous, b'{' | b'['), matches!(byte, b'}' | b']'));
            if opens != closes || matches!(previous, b',' | b':') {
                window.push(b' ');
            }
            (previous, is_in_string) = (byte, byte == b'"');
        }
        push(&mut window, byte);
        if window.len() >= WINDOW_BYTES + needle.needle().len() {
            if needle.find(&window).is_some() {
                break;
            }
            window.drain(..WINDOW_BYTES);
        }
    }
    needle.find(&window).is_some() && serde_json::from_slice::<IgnoredAny>(json).is_ok()
}

#[cfg(test)]
mod tests;
