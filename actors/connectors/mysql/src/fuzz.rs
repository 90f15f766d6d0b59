//! Entry points for fuzzing the parsers. They must not panic, whatever their input.

use bytes::Bytes;

use crate::binlog::dump::FileState;
use crate::binlog::event::{Change, Event, Header};
use crate::binlog::json;
use crate::binlog::rows::{self, Layout};
use crate::binlog::table_map::{self, TableMap};
use crate::cell::Cell;
use crate::charset::Collations;
use crate::ddl::{self, Session};
use crate::definitions::{Circumstances, Definitions};
use crate::reader::Reader;

/// Applies statements, which are separated by semicolons, to an empty catalog.
pub fn statements(input: &[u8]) {
    let session = Session {
        database: "d",
        is_mariadb: input.len().is_multiple_of(2),
        ..Session::default()
    };
    let circumstances = Circumstances {
        tracks: &|_| true,
        precedes: &|_| false,
        server_charset: Some("latin1"),
    };
    let mut definitions = Definitions::default();
    for sql in String::from_utf8_lossy(input).split(';') {
        definitions.apply(&ddl::parse(sql, &session), &circumstances);
    }
}

/// Decodes consecutive binlog events without checksums, and returns the number of row images in them.
pub fn binlog(mut input: &[u8]) -> usize {
    let (mut file, mut layout, mut images) = (FileState::default(), Vec::new(), 0);
    while let Ok(header) = Header::read(input)
        && let Some((bytes, rest)) = input.split_at_checked(header.size as usize)
        && let Ok(raw) = file.event(header, Bytes::copy_from_slice(bytes))
    {
        input = rest;
        match raw.parse() {
            Ok(Event::TableMap(_)) => {
                let map = table_map::name(&raw.body)
                    .and_then(|(_, rest)| TableMap::parse(rest, &Collations::default(), false));
                let storage = map.map(|map| map.storage).unwrap_or_default();
                layout = storage
                    .into_iter()
                    .map(|storage| Layout {
                        storage,
                        is_unsigned: false,
                    })
                    .collect();
            }
            Ok(Event::Rows(_)) if !layout.is_empty() => {
                images += raw
                    .rows()
                    .map_or(0, |rows| count_images(&rows.images, rows.change, &layout));
            }
            _ => {}
        }
    }
    images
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
