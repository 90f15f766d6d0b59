//! Reuses a thread's zstd decompression context, which costs more to create than a small batch costs to decompress.
//!
//! A context keeps the history buffer of earlier frames. With a buffer that is larger than its window, a corrupt
//! frame could refer to bytes outside that window and pass, although consumers reject it. So a context that has a
//! history buffer is reused only for frames that need one of the same size.

use std::cell::Cell;
use std::io;

use zstd::zstd_safe::{self, DCtx, ResetDirective};

/// The largest context that a thread keeps: one for a window of 8 MiB, which levels up to 19 use.
const MAX_KEPT_BYTES: usize = 9 << 20;
const MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
/// The bits of a frame header's descriptor that announce a content size.
const HAS_CONTENT_SIZE: u8 = 0b1110_0000;

thread_local! {
    static KEPT: Cell<Option<Context>> = const { Cell::new(None) };
}

struct Context {
    decompressor: DCtx<'static>,
    /// Its size without a history buffer.
    initial_bytes: usize,
    /// The [`window_descriptor`] of the data that it was last used for.
    window: Option<u8>,
}

/// Borrows the thread's context on first use, and gives it back when it is dropped.
#[derive(Default)]
pub(super) struct ZstdContext(Option<Context>);

impl ZstdContext {
    /// A context that treats `data` exactly as a new one would.
    pub(super) fn for_data(&mut self, data: &[u8]) -> io::Result<&mut DCtx<'static>> {
        let window = window_descriptor(data);
        let kept = KEPT.take().filter(|kept| {
            kept.decompressor.sizeof() == kept.initial_bytes
                || window.is_some() && kept.window == window
        });
        let mut context = match kept {
            Some(kept) => Context { window, ..kept },
            None => {
                let decompressor = DCtx::try_create().ok_or(io::ErrorKind::OutOfMemory)?;
                Context { initial_bytes: decompressor.sizeof(), decompressor, window }
            }
        };
        let reset = context.decompressor.reset(ResetDirective::SessionOnly);
        reset.map_err(|code| io::Error::other(zstd_safe::get_error_name(code)))?;
        Ok(&mut self.0.insert(context).decompressor)
    }
}

impl Drop for ZstdContext {
    fn drop(&mut self) {
        if let Some(context) = self.0.take()
            && context.decompressor.sizeof() <= MAX_KEPT_BYTES
        {
            KEPT.set(Some(context));
        }
    }
}

/// The byte that alone determines the size of the history buffer, if `data` is one frame without a content size.
fn window_descriptor(data: &[u8]) -> Option<u8> {
    let &[descriptor, window] = data.strip_prefix(&MAGIC)?.first_chunk()?;
    let is_one_frame = || zstd_safe::find_frame_compressed_size(data) == Ok(data.len());
    (descriptor & HAS_CONTENT_SIZE == 0 && is_one_frame()).then_some(window)
}
