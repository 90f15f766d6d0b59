//! Entry points for fuzzing the parsers. They must not panic, whatever their input.

use std::pin::pin;
use std::task::{Context, Poll, Waker};

use odeon_connect::{Password, TaskContext};

use crate::binlog::dump::Dump;
use crate::binlog::event::{Change, Event, HEADER_BYTES, Header};
use crate::binlog::json;
use crate::binlog::rows::{self, Layout};
use crate::binlog::table_map::{self, TableMap};
use crate::cell::Cell;
use crate::charset::Charsets;
use crate::connection::{Settings, SslMode};
use crate::ddl::{self, Session};
use crate::definitions::{Circumstances, Definitions};
use crate::gtid::GtidSet;
use crate::protocol::Client;
use crate::reader::Reader;
use crate::table::Kind;

/// Applies statements, which are separated by semicolons, to an empty catalog.
pub fn statements(input: &[u8]) {
    let session =
        Session { database: "d", is_mariadb: input.len().is_multiple_of(2), ..Session::default() };
    let circumstances =
        Circumstances { tracks: &|_| true, precedes: &|_| false, server_charset: Some("latin1") };
    let mut definitions = Definitions::default();
    for sql in String::from_utf8_lossy(input).split(';') {
        definitions.apply(&ddl::parse(sql, &session), &circumstances);
        drop(ddl::cascades(sql, &session));
    }
}

/// A client to which the server sends these messages, numbered from `sequence` in steps of `step`.
fn client<'a>(messages: impl Iterator<Item = &'a [u8]>, mut sequence: u8, step: u8) -> Client {
    let mut bytes = Vec::new();
    for message in messages {
        bytes.extend(&(message.len() as u32).to_le_bytes()[..3]);
        bytes.push(sequence);
        bytes.extend(message);
        sequence = sequence.wrapping_add(step);
    }
    let stream = tokio::io::join(std::io::Cursor::new(bytes), tokio::io::sink());
    Client::over(stream, TaskContext::new("fuzz", 0, 1))
}

/// Runs a future that never has to wait.
fn finish<T>(future: impl Future<Output = T>) -> Option<T> {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => Some(output),
        Poll::Pending => None,
    }
}

/// Takes messages, which are separated by line feeds, as a login, as a query's result and as values.
pub fn responses(input: &[u8]) {
    let messages = || input.split(|byte| *byte == b'\n');
    let mut settings = Settings::new("unused", 0);
    settings.password = Some(Password::new("password"));
    if let Ok(settings) = settings.with_tls(SslMode::Disabled, Ok::<_, ()>) {
        finish(client(messages(), 0, 2).log_in(&settings));
    }
    finish(client(messages(), 1, 1).query(""));
    for text in messages() {
        for kind in [Kind::Integer(8), Kind::Decimal, Kind::Time, Kind::Timestamp] {
            Cell::parse(kind, text);
        }
        drop(String::from_utf8_lossy(text).parse().map(|set: GtidSet| set.encode()));
    }
}

/// Receives consecutive binlog events, and returns the number of row images in them and the error at their end.
pub fn binlog(mut input: &[u8]) -> (usize, String) {
    let mut events = Vec::new();
    while let Ok(header) = Header::read(input)
        && let Some(event) = input.split_off(..(header.size as usize).max(HEADER_BYTES))
    {
        events.push([&[0], event].concat());
    }
    let mut dump = Dump::new(client(events.iter().map(Vec::as_slice), 0, 1));
    let (mut layout, mut images) = (Vec::new(), 0);
    loop {
        let raw = match finish(dump.next()) {
            Some(Ok(raw)) => raw,
            other => {
                return (
                    images,
                    other
                        .and_then(Result::err)
                        .map_or_else(String::new, |end| end.error.to_string()),
                );
            }
        };
        match raw.parse() {
            Ok(Event::TableMap(_)) => {
                let map = table_map::name(&raw.body)
                    .and_then(|(_, rest)| TableMap::parse(rest, &Charsets::default(), false));
                let storage = map.map(|map| map.storage).unwrap_or_default();
                layout = storage
                    .into_iter()
                    .map(|storage| Layout { storage, is_unsigned: false })
                    .collect();
            }
            Ok(Event::Rows(_)) if !layout.is_empty() => {
                images +=
                    raw.rows().map_or(0, |rows| count_images(&rows.images, rows.change, &layout));
            }
            _ => {}
        }
    }
}

fn count_images(bytes: &[u8], change: Change, layout: &[Layout]) -> usize {
    let (mut reader, mut count) = (Reader::new(bytes), 0);
    let (mut before, mut after) = (Vec::new(), Vec::new());
    while rows::image(&mut reader, layout, &mut before).is_ok() {
        count += 1;
        for cell in &before {
            match cell {
                Cell::BinaryJson(bytes) => drop(json::to_text(bytes)),
                Cell::Civil(civil) => drop(civil.since_epoch()),
                _ => {}
            }
        }
        if change == Change::PartialUpdate {
            count +=
                usize::from(rows::partial_image(&mut reader, layout, &before, &mut after).is_ok());
        }
    }
    count
}
