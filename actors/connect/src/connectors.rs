//! The built-in connectors. They reach the runtime only through the crate's public API.
#![expect(
    clippy::disallowed_methods,
    reason = "connectors use the operator's files and programs, on threads of their own"
)]

mod csv;
mod datagen;
mod file_source;
mod file_stream_sink;
mod file_stream_source;
mod json;
mod lines;
mod output;
mod parser;
mod singer;
#[cfg(test)]
mod tests;

pub(crate) use datagen::DatagenSource;
pub(crate) use file_source::FileSource;
pub(crate) use file_stream_sink::FileStreamSink;
pub(crate) use file_stream_source::FileStreamSource;
pub(crate) use singer::SingerSource;
