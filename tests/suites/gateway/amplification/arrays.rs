//! Finds the arrays in an encoded request and refills them. The decoder is the only source of knowledge about the
//! layout, so this works for every API that has a sample.

use bytes::Bytes;
use odeon_protocol::{DecodeError, Encoder, decode_request_header};

use crate::gateway::samples::Sample;

/// A count that the decoder rejects with an error that repeats it, which shows that it was read as a count.
const PROBE: usize = 1_234_567;

/// One array of a sample.
pub(super) struct Array<'a> {
    sample: &'a Sample,
    /// The position of its count in the sample's frame.
    pub(super) position: usize,
    /// The position after its last element.
    end: usize,
}

/// Finds all arrays of a sample, at any depth.
pub(super) fn find(sample: &Sample) -> Vec<Array<'_>> {
    let frame = &sample.frame;
    let header = decode_request_header(Bytes::copy_from_slice(&frame[4..])).unwrap();
    let arrays = (4 + header.body.position()..frame.len()).filter_map(|position| {
        let mut array = Array { sample, position, end: 0 };
        array.end = Some(array.start()).filter(|start| *start <= frame.len())?;
        let probed = array.parse(PROBE, &[]);
        if !matches!(probed, Err(DecodeError::TooManyElements { count: PROBE, .. })) {
            return None;
        }
        let mut candidates =
            (array.start()..=frame.len()).map(|end| Array { sample, position, end });
        candidates.find(|array| array.holds(array.count(), array.elements()))
    });
    arrays.collect()
}

impl Array<'_> {
    fn is_flexible(&self) -> bool {
        self.sample.version >= self.sample.key.flexible_from()
    }

    /// The position of the first element. The arrays of samples are short, so a varint count has one byte.
    fn start(&self) -> usize {
        self.position + if self.is_flexible() { 1 } else { 4 }
    }

    fn count(&self) -> usize {
        match self.sample.frame[self.position..self.start()] {
            [compact] => usize::from(compact).saturating_sub(1),
            [a, b, c, d] => usize::try_from(i32::from_be_bytes([a, b, c, d])).unwrap_or(0),
            _ => unreachable!("a count has one byte or four"),
        }
    }

    fn elements(&self) -> &[u8] {
        &self.sample.frame[self.start()..self.end]
    }

    /// The sample's frame with other elements in this array.
    pub(super) fn frame_with(&self, count: usize, elements: &[u8]) -> Vec<u8> {
        let mut encoded = Encoder::new();
        match self.is_flexible() {
            true => encoded.uvarint(u32::try_from(count + 1).unwrap()),
            false => encoded.i32(i32::try_from(count).unwrap()),
        }
        let (frame, count) = (&self.sample.frame, encoded.finish_contiguous());
        let mut frame = [&frame[..self.position], &count, elements, &frame[self.end..]].concat();
        let length = u32::try_from(frame.len() - 4).unwrap();
        frame[..4].copy_from_slice(&length.to_be_bytes());
        frame
    }

    fn parse(&self, count: usize, elements: &[u8]) -> Result<(), DecodeError> {
        (self.sample.parse)(Bytes::from(self.frame_with(count, elements)).slice(4..))
    }

    /// Whether `elements` are exactly `count` elements of this array.
    fn holds(&self, count: usize, elements: &[u8]) -> bool {
        (0..4).all(|times| self.parse(count * times, &elements.repeat(times)).is_ok())
    }

    /// At least the number of elements in this array's first element, itself included.
    pub(super) fn weight(&self, all: &[Array<'_>]) -> usize {
        let inner = all.iter().filter(|other| (self.start()..self.end).contains(&other.position));
        1 + inner.map(Array::count).sum::<usize>()
    }

    /// The sample's first element, if it has one.
    pub(super) fn first_element(&self) -> Option<Vec<u8>> {
        let prefixes = (1..=self.elements().len()).map(|length| &self.elements()[..length]);
        prefixes.into_iter().find(|prefix| self.holds(1, prefix)).map(<[u8]>::to_vec)
    }

    /// An element whose strings and arrays are all empty.
    pub(super) fn tiny_element(&self) -> Option<Vec<u8>> {
        let empty = u8::from(self.is_flexible());
        // A struct ends with its count of tagged fields.
        let candidates = (1..80).flat_map(|length| {
            [0, empty].map(|last| [vec![empty; length - 1], vec![last]].concat())
        });
        candidates.into_iter().find(|element| self.holds(1, element))
    }

    /// `count` copies of an element that differ in the first four bytes of a name or number.
    pub(super) fn distinct_elements(&self, element: &[u8], count: usize) -> Option<Vec<u8>> {
        let numbered = |at: usize, number: usize| {
            let letters =
                [1, 26, 26 * 26, 26 * 26 * 26].map(|unit| b'a' + (number / unit % 26) as u8);
            [&element[..at], &letters, &element[at + 4..]].concat()
        };
        let at =
            (0..element.len().saturating_sub(3)).find(|at| self.holds(1, &numbered(*at, 0)))?;
        Some((0..count).map(|number| numbered(at, number)).collect::<Vec<_>>().concat())
    }
}
