//! The file that tells the image's health check, `packaging/image/odeon-healthcheck`, where to find the node.
//!
//! It is empty while the node starts. Then it has the console's host and port, or `off`.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use odeon_kernel::disk::OpenMode;
use odeon_kernel::{Disk, RealDisk};

/// This directory is empty at each start of a container, and is writable even if the root file system is not.
const PATH: &str = "/dev/shm/odeon-health";

/// Creates the file. It is not truncated, because a node may already be running in this container.
pub(super) fn starting() {
    report(RealDisk.open(Path::new(PATH), OpenMode::Create).map(drop));
}

pub(super) fn started(console: Option<SocketAddr>) {
    let line = match console {
        Some(address) if address.ip().is_unspecified() => {
            format!("{} {}\n", Ipv4Addr::LOCALHOST, address.port())
        }
        Some(address) => format!("{} {}\n", address.ip(), address.port()),
        None => "off\n".to_owned(),
    };
    report(RealDisk.write_atomic(Path::new(PATH), line.as_bytes()));
}

fn report(written: io::Result<()>) {
    if let Err(error) = written {
        tracing::warn!(%error, "failed to write {PATH}; the image's health check will not reflect this node");
    }
}
