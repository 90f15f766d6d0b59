//! Log directories after a power loss, with both journal files live and a fence. Version 6 also has summaries, a lost
//! tail and a lost range. Every later release must open them. Do not regenerate the files.

use std::io::IoSlice;

use super::*;

fn fixture(version: u32) -> PathBuf {
    format!("src/tests/journal/format{version}").into()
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
    copy_tree((&RealDisk, &fixture(5)), (&disk, Path::new(DIR)));
    assert_eq!(journal_files(&disk, DIR).len(), 3);
    let (manager, summary) = restart(&disk);
    assert_eq!((summary.journaled, ends(&manager)), (2, vec![7, 3]));
    assert_eq!(manager.losses(), []);
    let batches: Vec<_> = (0..7).map(|offset| (offset, 1)).collect();
    assert_eq!(read_from(&manager.logs()[0].reader(), 0), batches);
    assert_eq!(read_from(&manager.logs()[1].reader(), 0), batches[..3]);
}

#[test]
fn a_directory_of_format_6_opens_with_its_journal_summaries_and_losses() {
    let disk = SimDisk::new(clock());
    copy_tree((&RealDisk, &fixture(6)), (&disk, Path::new(DIR)));
    let checkpoints = DirState::new(Arc::new(disk.clone()), DIR.into(), Uuid::ZERO).checkpoints;
    assert!(checkpoints.load().unwrap());
    let (manager, summary) = restart(&disk);
    assert_eq!((summary.journaled, ends(&manager)), (2, vec![7, 3]));
    assert_eq!(manager.losses(), [(name(1), TOPIC_ID)]);
    let logs = manager.logs();
    assert_eq!(checkpoints.summary(&name(0)), Some(logs[0].summary()));
    assert_eq!((logs[0].lost_ranges().pop(), logs[1].shared.lost_end()), (Some(2..4), Some(6)));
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
    node.writers[0].log().record_loss(2..4).unwrap();
    node.writers[1].shared.set_lost_end(Some(6)).unwrap();
    node.manager.checkpoint();
    node.disk.power_cut_losing_all();
    copy_tree((&node.disk, Path::new(DIR)), (&RealDisk, &fixture(6)));
}
