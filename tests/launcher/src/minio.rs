//! MinIO, the S3 server of the tests. `cargo xtask` installs it.

use std::path::Path;
use std::process::Command;
use std::{fs, io};

use crate::Process;

/// The program's path in the directory of installed servers.
pub const PROGRAM: &str = "minio/bin/minio";
/// The directory of the buckets, in the server's working directory.
pub const DATA: &str = "minio";
/// The root user's name.
pub const ACCESS_KEY: &str = "testkey";
/// The root user's password.
pub const SECRET_KEY: &str = "testsecret";
/// Sets the root user, and turns off the update check and the web console.
pub const ENVIRONMENT: [(&str, &str); 4] = [
    ("MINIO_ROOT_USER", ACCESS_KEY),
    ("MINIO_ROOT_PASSWORD", SECRET_KEY),
    ("MINIO_UPDATE", "off"),
    ("MINIO_BROWSER", "off"),
];

/// The arguments for a server on a loopback port. With a directory of `certificates`, it uses TLS.
pub fn arguments(port: u16, certificates: Option<&str>) -> [String; 6] {
    let address = format!("127.0.0.1:{port}");
    // The default is in the user's home directory.
    let certificates = certificates.unwrap_or("certs");
    ["server", "--certs-dir", certificates, "--address", address.as_str(), DATA].map(String::from)
}

/// Starts `command`, which runs [`PROGRAM`], in `directory` with one bucket. Does not wait until it serves.
pub fn start(
    mut command: Command,
    directory: &Path,
    port: u16,
    bucket: &str,
) -> io::Result<Process> {
    fs::create_dir_all(directory.join(DATA).join(bucket))?;
    command.args(arguments(port, None)).envs(ENVIRONMENT).current_dir(directory);
    Process::start(&mut command, &directory.join("minio.log"))
}
