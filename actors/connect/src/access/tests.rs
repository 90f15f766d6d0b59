use std::os::unix::fs::symlink;

use tempfile::TempDir;

use super::*;

/// Allows `files` except `files/data`. Both that and `outside` hold a file named `secret`.
fn setup() -> (TempDir, PathBuf, Access) {
    let dir = TempDir::new().unwrap();
    let root = dir.path().canonicalize().unwrap();
    for name in ["files/data", "outside"] {
        fs::create_dir_all(root.join(name)).unwrap();
        fs::write(root.join(name).join("secret"), "secret").unwrap();
    }
    let (files, data) = (root.join("files"), root.join("files/data"));
    (dir, root, Access::new(vec![files], vec![data], BTreeMap::new()))
}

#[test]
fn paths_that_lead_outside_or_into_the_data_directory_are_denied() {
    let (_dir, root, access) = setup();
    symlink(root.join("outside"), root.join("files/out")).unwrap();
    symlink("data/secret", root.join("files/in")).unwrap();
    let (absolute, sibling) = (root.join("outside/secret"), root.join("files2/x"));
    let relative =
        ["../outside/secret", "out/secret", "out/new", "in", "data/new/x", "./data/../data"];
    for path in relative.map(PathBuf::from).into_iter().chain([absolute, sibling]) {
        for error in [access.open(&path).unwrap_err(), access.append(&path).unwrap_err()] {
            let message = error.to_string();
            assert_eq!(error.kind(), ErrorKind::PermissionDenied, "{message}");
            assert!(message.contains(FILE_DIRS) && message.contains(root.to_str().unwrap()));
        }
    }
    assert!(access.resolve("missing/../../outside/secret").is_err());
    assert!(Access::default().resolve("anything").is_err());
}

#[test]
fn links_and_dots_within_the_allowed_directory_work() {
    let (_dir, root, access) = setup();
    access.append("real").unwrap();
    symlink("real", root.join("files/link")).unwrap();
    assert_eq!(access.resolve("../files/link").unwrap(), root.join("files/real"));
    access.open("link").unwrap();
}

#[test]
fn dangling_link_does_not_create_a_file_outside() {
    let (_dir, root, access) = setup();
    symlink(root.join("outside/new"), root.join("files/link")).unwrap();
    assert!(access.append("link").is_err());
    assert!(!root.join("outside/new").exists());
}

#[test]
fn link_swapped_in_after_the_check_is_not_followed() {
    let (_dir, root, access) = setup();
    let checked = ["dir/secret", "dir/new", "file"].map(|path| access.resolve(path).unwrap());
    symlink(root.join("outside"), root.join("files/dir")).unwrap();
    symlink(root.join("outside/secret"), root.join("files/file")).unwrap();
    for real in checked {
        assert!(no_follow::open(&real, OpenOptions::new().append(true).create(true)).is_err());
    }
    assert!(!root.join("outside/new").exists());
}

#[test]
fn fifo_is_rejected_without_blocking() {
    let (_dir, root, access) = setup();
    let fifo = root.join("files/fifo");
    let made = std::process::Command::new("mkfifo").arg(&fifo).status();
    assert!(made.unwrap().success());
    for result in [access.open("fifo"), access.append("fifo")] {
        assert!(result.unwrap_err().to_string().contains("not a regular file"));
    }
    no_follow::open(&fifo, OpenOptions::new().read(true)).unwrap();
}

#[test]
fn allowed_directory_is_created_only_when_a_file_is_needed() {
    let dir = TempDir::new().unwrap();
    let files = dir.path().join("odeon-files");
    let access = Access::new(vec![files.clone()], Vec::new(), BTreeMap::new());
    access.check("file", "out.txt").unwrap();
    assert!(!files.exists());
    access.append("out.txt").unwrap();
    assert!(files.join("out.txt").is_file());
}

#[test]
fn another_brokers_log_directory_is_forbidden() {
    let root = tempfile::tempdir().unwrap();
    let access = Access::new(vec![root.path().to_owned()], Vec::new(), BTreeMap::new());
    fs::create_dir(root.path().join("node-2")).unwrap();
    assert!(access.resolve("node-2/t-0/0.log").is_ok());
    for name in ["meta.properties", ".lock"] {
        fs::write(root.path().join("node-2").join(name), "").unwrap();
    }
    let error = access.resolve("node-2/t-0/0.log").unwrap_err();
    assert!(error.to_string().contains("data directory"), "{error}");
}
