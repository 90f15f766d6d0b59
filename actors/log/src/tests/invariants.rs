//! A caller's bug fails an assertion before it reaches readers or the disk.

use super::*;

/// Returns the writer of a log with three records of epoch 5.
fn writer(bed: &Bed) -> LogWriter {
    let mut writer = bed.create(LogConfig::default()).take_lease(lease(5)).unwrap();
    append(&mut writer, batch(3));
    writer
}

#[test]
#[should_panic(expected = "the high watermark 4 is after the log end 3")]
fn a_high_watermark_after_the_log_end_panics() {
    let bed = Bed::simulated();
    writer(&bed).log().view().set_high_watermark(4);
}

#[test]
#[should_panic(expected = "the offsets of orders-3 are out of order")]
fn an_append_before_the_log_start_panics() {
    let bed = Bed::simulated();
    let mut writer = writer(&bed);
    writer.delete_records(9, 9).unwrap();
    append(&mut writer, batch(1));
}

#[test]
#[cfg(debug_assertions)]
#[should_panic(expected = "a leader appends in an epoch that has ended")]
fn an_append_in_an_older_epoch_panics() {
    let mut bed = Bed::simulated();
    writer(&bed);
    append(&mut bed.restart().take_lease(lease(4)).unwrap(), batch(1));
}
