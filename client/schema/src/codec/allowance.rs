//! Limits on what one message may decode to.

use crate::DecodeError;

/// How much a message may contain in total. The size of a frame does not bound this well: an element of one byte can
/// decode to a struct of a hundred, and a name that is sent once is copied for each element that it applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Allowance {
    /// Elements of all arrays, and tagged fields.
    pub elements: usize,
    /// Bytes of all strings.
    pub text_bytes: usize,
    /// Whether a string counts once more for each element that follows it within its struct, as a topic's name does
    /// for each of its partitions.
    pub repeats_names: bool,
}

/// What is left of an [`Allowance`] during decoding.
#[derive(Debug, Clone)]
pub(super) struct Remaining {
    left: Allowance,
    /// Bytes of the strings that were read so far in the structs around the current position.
    pub(super) enclosing_bytes: usize,
}

impl Remaining {
    pub(super) const UNLIMITED: Self =
        Self::new(Allowance { elements: usize::MAX, text_bytes: usize::MAX, repeats_names: false });

    pub(super) const fn new(left: Allowance) -> Self {
        Self { left, enclosing_bytes: 0 }
    }

    #[inline]
    pub(super) fn take_elements(&mut self, count: usize) -> Result<(), DecodeError> {
        let Some(left) = self.left.elements.checked_sub(count) else {
            return Err(DecodeError::ElementLimit);
        };
        self.left.elements = left;
        self.take_text(count.saturating_mul(self.enclosing_bytes))
    }

    #[inline]
    pub(super) fn take_string(&mut self, bytes: usize) -> Result<(), DecodeError> {
        if self.left.repeats_names {
            self.enclosing_bytes += bytes;
        }
        self.take_text(bytes)
    }

    #[inline]
    fn take_text(&mut self, bytes: usize) -> Result<(), DecodeError> {
        let Some(left) = self.left.text_bytes.checked_sub(bytes) else {
            return Err(DecodeError::TextLimit);
        };
        self.left.text_bytes = left;
        Ok(())
    }
}
