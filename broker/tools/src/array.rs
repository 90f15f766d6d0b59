//! Splits a stream with one JSON array into its elements, and holds only one at a time.

use serde_json::value::RawValue;

/// Why an array cannot be read further.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// An element exceeds this limit.
    #[error("it is longer than {0} bytes")]
    TooLong(usize),
    /// The input is not one JSON array.
    #[error("{0}")]
    Invalid(String),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Before,
    Within,
    InString,
    InEscape,
    After,
}

/// Takes an array byte by byte. Its elements lose the white space between their tokens, and nothing else.
#[derive(Debug, Default)]
pub struct Splitter {
    longest: usize,
    state: State,
    depth: usize,
    element: Vec<u8>,
    has_elements: bool,
    previous: u8,
    line_breaks: u64,
    line_breaks_before_element: u64,
}

impl Splitter {
    /// A splitter for elements of at most `longest` bytes.
    pub fn new(longest: usize) -> Self {
        Self { longest, ..Self::default() }
    }

    /// The line on which the element starts that was just returned or rejected.
    pub fn line(&self) -> u64 {
        self.line_breaks_before_element + 1
    }

    /// Returns the element that this byte ends.
    ///
    /// # Errors
    /// See [`Error`]. The splitter cannot continue after one.
    pub fn push(&mut self, byte: u8) -> Result<Option<Vec<u8>>, Error> {
        let is_space = |byte| matches!(byte, b' ' | b'\t' | b'\n' | b'\r');
        let is_word = |byte: &u8| !b"{}[],:\"".contains(byte);
        let previous = std::mem::replace(&mut self.previous, byte);
        if self.element.is_empty() {
            self.line_breaks_before_element = self.line_breaks;
        }
        self.line_breaks += u64::from(byte == b'\r' || byte == b'\n' && previous != b'\r');
        match (self.state, byte) {
            (State::InString, b'\n' | b'\r') => return invalid("a string lacks its closing quote"),
            (State::InString, b'"') => self.state = State::Within,
            (State::InString, b'\\') => self.state = State::InEscape,
            (State::InString | State::InEscape, _) | (State::Within, b'"') => {
                self.state = State::InString
            }
            _ if is_space(byte) => return Ok(None),
            (State::Before, b'[') => {
                self.state = State::Within;
                return Ok(None);
            }
            (State::Before, _) => return invalid("the input does not start with a JSON array"),
            (State::After, _) => return invalid("more text follows the array"),
            (_, b',' | b']') if self.depth == 0 => return self.end_element(byte == b']'),
            (_, b'{' | b'[') => self.depth += 1,
            (_, b'}' | b']') => self.depth = self.depth.saturating_sub(1),
            // Without their space, `1 2` would be valid.
            _ if is_space(previous)
                && is_word(&byte)
                && self.element.last().is_some_and(is_word) =>
            {
                self.element.push(b' ')
            }
            _ => {}
        }
        if self.element.len() >= self.longest {
            return Err(Error::TooLong(self.longest));
        }
        self.element.push(byte);
        Ok(None)
    }

    fn end_element(&mut self, is_last: bool) -> Result<Option<Vec<u8>>, Error> {
        if is_last {
            self.state = State::After;
        }
        let is_first = !std::mem::replace(&mut self.has_elements, true);
        if self.element.is_empty() {
            return if is_first && is_last {
                Ok(None)
            } else {
                invalid("the array has a comma too many")
            };
        }
        if let Err(error) = serde_json::from_slice::<&RawValue>(&self.element) {
            // The position is not that in the input.
            let reason = format!("invalid JSON: {error}");
            return invalid(reason.split(" at line ").next().unwrap_or_default());
        }
        Ok(Some(std::mem::take(&mut self.element)))
    }

    /// Notes the end of the input.
    ///
    /// # Errors
    /// If the array has not ended.
    pub fn finish(&self) -> Result<(), Error> {
        match self.state {
            State::After => Ok(()),
            State::Before => invalid("the input is empty"),
            _ => invalid("the input ends before the array's closing bracket"),
        }
    }
}

fn invalid<T>(reason: &str) -> Result<T, Error> {
    Err(Error::Invalid(reason.to_owned()))
}
