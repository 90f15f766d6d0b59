//! Queues of records in one temporary file.
//!
//! The file has no name, so a killed worker leaves nothing behind. It is divided into blocks that are reused, and each
//! queue keeps less than one block in memory.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

const BLOCK_BYTES: usize = 4096;
/// Each record follows its length.
const LENGTH_BYTES: usize = size_of::<u32>();

pub(crate) struct Spool {
    file: File,
    blocks: Mutex<Blocks>,
}

#[derive(Default)]
struct Blocks {
    total: u32,
    free: Vec<u32>,
}

impl Spool {
    pub(crate) fn create() -> io::Result<Arc<Self>> {
        let file = tempfile::tempfile().map_err(failed)?;
        Ok(Arc::new(Self { file, blocks: Mutex::default() }))
    }

    /// The space that a record takes.
    pub(crate) fn size_of(record: &[u8]) -> usize {
        LENGTH_BYTES + record.len()
    }

    pub(crate) fn queue(self: &Arc<Self>) -> Queue {
        Queue { spool: Arc::clone(self), blocks: VecDeque::new(), tail: Vec::new(), start: 0 }
    }

    fn blocks(&self) -> MutexGuard<'_, Blocks> {
        self.blocks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self, bytes: &[u8]) -> io::Result<u32> {
        let mut blocks = self.blocks();
        let block = blocks.free.pop().unwrap_or(blocks.total);
        blocks.total = blocks.total.max(block + 1);
        self.file.write_all_at(bytes, position(block)).map_err(failed)?;
        Ok(block)
    }

    fn release(&self, released: impl Iterator<Item = u32>) {
        let mut blocks = self.blocks();
        blocks.free.extend(released);
        // If the file cannot shrink, its blocks are still reused.
        if blocks.total > 0
            && blocks.free.len() == blocks.total as usize
            && self.file.set_len(0).is_ok()
        {
            *blocks = Blocks::default();
        }
    }
}

fn position(block: u32) -> u64 {
    u64::from(block) * BLOCK_BYTES as u64
}

fn failed(error: io::Error) -> io::Error {
    let directory = std::env::temp_dir();
    let message = format!("the S3 sink cannot use its temporary file in {directory:?}: {error}");
    io::Error::new(error.kind(), message)
}

/// Records in the order of their arrival.
pub(crate) struct Queue {
    spool: Arc<Spool>,
    blocks: VecDeque<u32>,
    /// The bytes after the last full block.
    tail: Vec<u8>,
    /// Where the oldest record starts in the first block, or in the tail if there is no block.
    start: usize,
}

impl Queue {
    pub(crate) fn push(&mut self, record: &[u8]) -> io::Result<()> {
        let length = u32::try_from(record.len()).map_err(io::Error::other)?;
        self.append(&length.to_le_bytes())?;
        self.append(record)
    }

    fn append(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let (now, later) = bytes.split_at(bytes.len().min(BLOCK_BYTES - self.tail.len()));
            self.tail
                .reserve_exact((self.tail.len() + now.len()).next_power_of_two() - self.tail.len());
            self.tail.extend_from_slice(now);
            if self.tail.len() == BLOCK_BYTES {
                self.blocks.push_back(self.spool.write(&self.tail)?);
                self.tail.clear();
            }
            bytes = later;
        }
        Ok(())
    }

    pub(crate) fn bytes(&self) -> usize {
        self.blocks.len() * BLOCK_BYTES + self.tail.len() - self.start
    }

    /// Reads from the oldest record, without removing anything.
    pub(crate) fn reader(&self) -> Reader<'_> {
        Reader {
            queue: self,
            position: self.start,
            block: Vec::new(),
            loaded: None,
            record: Vec::new(),
        }
    }

    /// Removes the oldest records.
    pub(crate) fn remove(&mut self, records: usize) -> io::Result<()> {
        let mut reader = self.reader();
        for _ in 0..records {
            let length = reader.length()?;
            reader.position += length;
        }
        let end = reader.position;
        self.start = end % BLOCK_BYTES;
        self.spool.release(self.blocks.drain(..end / BLOCK_BYTES));
        Ok(())
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        self.spool.release(self.blocks.drain(..));
    }
}

pub(crate) struct Reader<'a> {
    queue: &'a Queue,
    position: usize,
    block: Vec<u8>,
    /// The index in the queue of the block in `block`.
    loaded: Option<usize>,
    record: Vec<u8>,
}

impl Reader<'_> {
    pub(crate) fn next_record(&mut self) -> io::Result<&[u8]> {
        let length = self.length()?;
        self.read(length)
    }

    fn length(&mut self) -> io::Result<usize> {
        let bytes = self.read(LENGTH_BYTES)?.try_into().map_err(io::Error::other)?;
        Ok(u32::from_le_bytes(bytes) as usize)
    }

    fn read(&mut self, length: usize) -> io::Result<&[u8]> {
        self.record.clear();
        while self.record.len() < length {
            let (index, start) = (self.position / BLOCK_BYTES, self.position % BLOCK_BYTES);
            let bytes = match self.queue.blocks.get(index) {
                Some(block) => {
                    if self.loaded.replace(index) != Some(index) {
                        self.block.resize(BLOCK_BYTES, 0);
                        let file = &self.queue.spool.file;
                        file.read_exact_at(&mut self.block, position(*block)).map_err(failed)?;
                    }
                    &self.block[start..]
                }
                None if start < self.queue.tail.len() => &self.queue.tail[start..],
                None => return Err(failed(io::ErrorKind::UnexpectedEof.into())),
            };
            let bytes = &bytes[..bytes.len().min(length - self.record.len())];
            self.record.extend_from_slice(bytes);
            self.position += bytes.len();
        }
        Ok(&self.record)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { cases: 40, rng_seed: RngSeed::Fixed(24), ..ProptestConfig::default() })]

        #[test]
        fn queues_return_their_records_and_the_file_holds_no_more_than_their_peak(
            steps in prop::collection::vec((0..3_usize, 0..4_usize, 0..10_000_usize), 0..80),
        ) {
            let spool = Spool::create().unwrap();
            let mut queues = [(); 3].map(|()| (spool.queue(), VecDeque::new()));
            let mut peak = 0;
            for (fill, (index, action, size)) in (0_u8..).zip(steps) {
                let (queue, model) = &mut queues[index];
                if action == 0 {
                    let count = size % (model.len() + 1);
                    queue.remove(count).unwrap();
                    model.drain(..count);
                } else {
                    model.push_back(vec![fill; [0, BLOCK_BYTES - LENGTH_BYTES, size][action - 1]]);
                    queue.push(model.back().unwrap()).unwrap();
                }
                let mut reader = queue.reader();
                for record in model.iter() {
                    prop_assert_eq!(reader.next_record().unwrap(), record);
                }
                prop_assert!(reader.next_record().is_err() && queue.tail.capacity() <= BLOCK_BYTES);
                peak = peak.max(queues.iter().map(|(queue, _)| queue.bytes() + queue.start).sum());
                prop_assert!(spool.file.metadata().unwrap().len() <= peak as u64);
            }
            drop(queues);
            prop_assert_eq!(spool.file.metadata().unwrap().len(), 0);
        }
    }
}
