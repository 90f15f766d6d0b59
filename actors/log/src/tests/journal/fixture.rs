//! Format version 5: a log directory after a power loss, with both journal files live and a fence. Every later
//! release must open it. Do not regenerate the files.

use std::io::IoSlice;

use super::*;

fn fixture() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("src/tests/journal/format5")
}

fn copy_tree((from, source): (&dyn Disk, &Path), (to, target): (&dyn Disk, &Path)) {
    to.create_dir_all(target).unwrap();
    for entry in from.read_dir(source).unwrap() {
        let (source, target) = (source.join(&entry.name), target.join(&entry.name));
        if entry.is_dir {
            copy_tree((from, &source), (to, &target));
        } else if !entry.name.starts_with('.') {
            let file = to.open(&target, OpenMode::CreateNew).unwrap();
            let bytes = from.read(&source).unwrap();
            file.write_all_at(&[IoSlice::new(&bytes)], 0).unwrap();
        }
    }
}

#[test]
fn a_directory_of_format_5_with_a_live_journal_opens() {
    let disk = SimDisk::new(clock());
    copy_tree((&RealDisk, &fixture()), (&disk, Path::new(DIR)));
    assert_eq!(journal_files(&disk, DIR).len(), 3);
    let (manager, summary) = restart(&disk);
    assert_eq!((summary.journaled, ends(&manager)), (2, vec![7, 3]));
    let batches: Vec<_> = (0..7).map(|offset| (offset, 1)).collect();
    assert_eq!(read_from(&manager.logs()[0].reader(), 0), batches);
    assert_eq!(read_from(&manager.logs()[1].reader(), 0), batches[..3]);
}

#[test]
#[ignore = "shows how the fixture was made"]
fn write_the_fixture() {
    let mut node = Node::new(2, 3_000);
    for _ in 0..5 {
        node.round(10).unwrap();
    }
    node.writers[1].truncate_to(2).unwrap();
    node.round(10).unwrap();
    node.disk.power_cut_losing_all();
    copy_tree((&node.disk, Path::new(DIR)), (&RealDisk, &fixture()));
}
