//! Turns chunks of a text file into records. It does no I/O, and all its state is in a [`Cursor`].

use bytes::Bytes;
use encoding_rs::{Encoding, UTF_8};
use odeon_connect_data::{ConfigError, Data, Value};
use serde::{Deserialize, Serialize};

use super::csv::{self, Layout};
use super::json;
use super::lines::{self, Line, Lines};
use super::output::Output;

/// The usual size of a read.
pub(super) const CHUNK_BYTES: usize = 256 << 10;
/// How much of an overlong line or an unreadable file goes into its rejection.
pub(super) const EXCERPT_BYTES: usize = 1024;
const ROW_CONTINUES: &str = "the row continues after its start was sent as a whole row, so that record is wrong; set \
    complete.after.ms above the writer's longest pause, and reset the offsets to read the files again";

/// The default of `max.line.bytes`: a little less than the default limit for a record.
pub(super) fn default_max_line_bytes() -> u32 {
    1_000_000
}

/// Returns the encoding that the key `encoding` names.
pub(super) fn encoding(label: Option<&str>) -> Result<Option<&'static Encoding>, ConfigError> {
    let Some(label) = label.filter(|label| !label.eq_ignore_ascii_case("auto")) else {
        return Ok(None);
    };
    // ISO-2022-JP has state that lasts beyond a line.
    let found = Encoding::for_label_no_replacement(label.as_bytes())
        .filter(|encoding| *encoding != encoding_rs::ISO_2022_JP);
    let reason =
        "expected an encoding such as utf-8, utf-16le, windows-1252, iso-8859-2 or shift_jis";
    found.map(Some).ok_or_else(|| ConfigError::invalid("encoding", label, reason))
}

#[derive(Debug)]
pub(super) enum Format {
    Lines,
    /// Lines in which invalid bytes become U+FFFD, as in Kafka.
    LossyLines,
    Jsonl,
    /// The elements of a JSON array.
    Json,
    Csv(csv::Options),
}

/// What is known about the end of a chunk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    /// More may follow.
    Open,
    /// The file ends here and has not changed for a while. That completes a CSV row or a whole JSON document.
    Idle,
    /// The file ends here and is complete.
    Complete,
}

/// How far a file has been read, and what is needed to continue from there.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Cursor {
    /// The number of bytes read.
    pub(super) position: u64,
    /// The number of lines read, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) line: Option<u64>,
    /// The encoding, if the file has shown it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) encoding: Option<String>,
    /// Whether the position is inside an overlong line, which has been rejected.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) skipping: bool,
    /// Whether the last line was sent without its terminator, which may still follow.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) unterminated: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) csv: Option<Layout>,
    /// Set while the position is inside an overlong JSON value, which has been rejected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) json: Option<json::Nesting>,
}

/// What a format makes of the text that starts at a line.
pub(super) enum Step {
    /// A value, or nothing for an empty row; the last line that it takes; and the number of lines.
    Take(Option<Data>, Line, u64),
    /// The line is bad.
    Reject(String),
    /// The lines up to this one are a bad row; their number; and the reason.
    RejectRow(Line, u64, String),
    /// The rest has not been written yet.
    Wait,
}

#[derive(Debug)]
pub(super) struct Parser {
    pub(super) format: Format,
    /// The configured encoding. A byte order mark overrides it.
    pub(super) encoding: Option<&'static Encoding>,
    pub(super) max_line_bytes: usize,
}

impl Parser {
    /// The size of a chunk in which [`parse`](Self::parse) always makes progress.
    pub(super) fn window(&self) -> usize {
        CHUNK_BYTES.max(self.max_line_bytes + 16)
    }

    /// Reads `chunk`, which starts at the cursor, until it ends or the output is full, and advances the cursor.
    ///
    /// # Errors
    /// Nothing of the file can be read. Neither the cursor nor the output has changed.
    pub(super) fn parse(
        &self,
        name: &str,
        cursor: &mut Cursor,
        chunk: &Bytes,
        end: End,
        output: &mut Output,
    ) -> Result<(), String> {
        match self.begin(name, cursor, chunk, end)? {
            Some(text) if matches!(self.format, Format::Json) => {
                json::parse(name, cursor, text, self.max_line_bytes, output)?;
            }
            Some(text) => self.parse_lines(name, cursor, text, end, output),
            None => {}
        }
        Ok(())
    }

    fn parse_lines(
        &self,
        name: &str,
        cursor: &mut Cursor,
        (mut lines, mut at): (Lines<'_>, usize),
        end: End,
        output: &mut Output,
    ) {
        let chunk = lines.chunk;
        let (could_guess, mut lossy_lines) = (lines.may_guess, 0);
        let mut rows = match (&self.format, &cursor.csv) {
            (Format::Csv(options), Some(layout)) => {
                Some(csv::Rows::new(options, layout, self.max_line_bytes))
            }
            _ => None,
        };
        output.count_bytes(at);
        while at < chunk.len() && !output.is_full() {
            let line = lines.at(at);
            let (unit, rest) = (lines.unit(), chunk.len() - at);
            // Without a line, the last unit may be the CR of a terminator.
            let known = (rest - rest % unit).saturating_sub(unit);
            let length = line.as_ref().map_or(known, |line| line.text.len());
            let mut reject = |until: usize, reason: String| {
                let location = location(cursor.line, cursor.position + at as u64);
                output.reject(chunk.slice(at..until), format!("{name:?}, {location}: {reason}"))
            };
            if cursor.skipping || length > self.max_line_bytes {
                let limit = self.max_line_bytes;
                let reason = || format!("the line is longer than max.line.bytes ({limit} bytes)");
                if !cursor.skipping && !reject(at + length.min(EXCERPT_BYTES), reason()) {
                    break;
                }
                let next = line.as_ref().map_or(at + known, |line| line.next);
                output.count_bytes(next - at);
                at = next;
                cursor.skipping = !line.is_some_and(|line| line.is_terminated());
                cursor.unterminated = false;
                if cursor.skipping {
                    break;
                }
                cursor.line = cursor.line.map(|line| line.saturating_add(1));
                continue;
            }
            let Some(line) = line else { break };
            let step = match &mut rows {
                _ if cursor.unterminated && line.text.is_empty() => {
                    Step::Take(None, line.clone(), 1)
                }
                Some(_) if cursor.unterminated => Step::Reject(ROW_CONTINUES.into()),
                Some(rows) => rows.read(&mut lines, line.clone()),
                None if matches!(self.format, Format::LossyLines) => {
                    let text = lines.decode(&line).inspect_err(|_| lossy_lines += 1);
                    let text = text.unwrap_or_else(|_| lines.decode_lossy(&line));
                    Step::Take(Some(text.into()), line.clone(), 1)
                }
                None => self.read(&mut lines, line.clone(), end),
            };
            let (last, count) = match step {
                Step::Take(value, last, count) => {
                    if let Some(value) = value {
                        if let Value::Struct(row) = &value.value {
                            output.count_bytes(row.values().len() * 8);
                        }
                        output.push(value);
                    }
                    (last, count)
                }
                Step::Reject(reason) => match reject(line.text.end, reason) {
                    true => (line, 1),
                    false => break,
                },
                Step::RejectRow(last, count, reason) => match reject(last.text.end, reason) {
                    true => (last, count),
                    false => break,
                },
                Step::Wait => break,
            };
            output.count_bytes(last.next - at);
            at = last.next;
            cursor.unterminated = !last.is_terminated();
            let count = count - u64::from(cursor.unterminated);
            cursor.line = cursor.line.map(|line| line.saturating_add(count));
        }
        if let (Format::Csv(options), Some(rows), Some(layout)) =
            (&self.format, rows, &mut cursor.csv)
        {
            options.warn_once(name, lines.has_guessed, rows.saw_comma);
            rows.finish(layout);
        }
        if could_guess && !lines.may_guess {
            cursor.encoding = Some(UTF_8.name().into());
        }
        output.lossy_lines += lossy_lines;
        cursor.position += at as u64;
    }

    /// Reads the byte order mark and the CSV header, if they are still to come. Returns the lines and where the first
    /// record starts, or `None` if more of the file is needed.
    fn begin<'a>(
        &self,
        name: &str,
        cursor: &mut Cursor,
        chunk: &'a Bytes,
        end: End,
    ) -> Result<Option<(Lines<'a>, usize)>, String> {
        let mut at = 0;
        let label = cursor.encoding.as_ref();
        let mut shown = label.and_then(|it| Encoding::for_label(it.as_bytes()));
        let mut line = cursor.line;
        if cursor.position == 0 {
            let has_line =
                chunk.ends_with(b"\n") || (chunk.contains(&b'\n') && !chunk.contains(&0));
            if chunk.len() < 4 && end == End::Open && !has_line {
                return Ok(None);
            }
            let sniffed = lines::sniff(chunk)?;
            let sniffed = sniffed.filter(|(_, mark)| *mark > 0 || self.encoding.is_none());
            shown = sniffed.map(|(encoding, _)| encoding);
            at = sniffed.map_or(0, |(_, mark)| mark);
            line = Some(0);
        }
        let is_csv = matches!(self.format, Format::Csv(_));
        let lines = Lines {
            chunk,
            encoding: shown.or(self.encoding).unwrap_or(UTF_8),
            is_complete: end == End::Complete
                || (end == End::Idle && matches!(self.format, Format::Jsonl | Format::Csv(_))),
            may_guess: is_csv && shown.is_none() && self.encoding.is_none(),
            has_guessed: false,
        };
        if let (Format::Csv(options), None) = (&self.format, &cursor.csv) {
            let is_full = chunk.len() >= self.window();
            let Some(header) = csv::find_header(name, options, &lines, at, is_full)? else {
                return Ok(None);
            };
            (at, cursor.csv) = (header.next, Some(header.layout));
            line = line.map(|line| line.saturating_add(header.lines));
        }
        cursor.line = line;
        cursor.encoding = shown.map(|encoding| encoding.name().into());
        Ok(Some((lines, at)))
    }

    fn read(&self, lines: &mut Lines<'_>, line: Line, end: End) -> Step {
        let text = lines.decode(&line);
        let value = text.and_then(|text| match self.format {
            Format::Jsonl if text.trim().is_empty() => Ok(None),
            Format::Jsonl => match Value::from_json(text.as_bytes()) {
                Ok(value) => Ok(Some(value.into())),
                Err(error) => Err(format!(
                    "{error}; format=jsonl expects one value a line, and format=json an array"
                )),
            },
            _ => Ok(Some(Data::from(text))),
        });
        // An idle file may end in the middle of a line, and `12` may be the start of `123`.
        let is_whole = |value: &Data| matches!(value.value, Value::Map(_) | Value::Array(_));
        let may_continue = end == End::Idle && !line.is_terminated();
        match value {
            Ok(Some(value)) if is_whole(&value) => Step::Take(Some(value), line, 1),
            _ if may_continue => Step::Wait,
            Ok(value) => Step::Take(value, line, 1),
            Err(reason) => Step::Reject(reason),
        }
    }
}

/// Names the start of a record in a message.
fn location(lines_before: Option<u64>, position: u64) -> String {
    match lines_before {
        Some(lines) => format!("line {}", lines.saturating_add(1)),
        None => format!("byte {position}"),
    }
}
