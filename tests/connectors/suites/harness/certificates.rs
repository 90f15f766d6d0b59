//! A certificate authority, with certificates for a server and a client.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use odeon_tls::{Authority, Usage};

use super::{Scratch, USER};

/// The paths of PEM files. A node that is started by [`Odeon`](super::Odeon) may read them.
pub(crate) struct Certificates {
    pub(crate) ca: String,
    pub(crate) server_certificate: String,
    pub(crate) server_key: String,
    /// Its common name is [`USER`].
    pub(crate) client_certificate: String,
    pub(crate) client_key: String,
    /// The client's key and certificate in one file.
    pub(crate) client_store: String,
    directory: Scratch,
}

impl Certificates {
    /// The server's certificate is for `localhost` and `127.0.0.1`.
    pub(crate) fn new() -> Self {
        Self::for_hosts(&["localhost", "127.0.0.1"])
    }

    pub(crate) fn for_hosts(hosts: &[&str]) -> Self {
        let validity = || 1_700_000_000..4_000_000_000;
        let authority = Authority::generate("Test CA", validity()).unwrap();
        let server = authority.issue(hosts[0], hosts, Usage::Server, validity()).unwrap();
        let client = authority.issue(USER, &[], Usage::Client, validity()).unwrap();
        let directory = Scratch::new();
        let certificates = Self {
            ca: directory.write("ca.pem", authority.certificate()),
            // MinIO needs these two names.
            server_certificate: directory.write("public.crt", &server.certificate),
            server_key: directory.write("private.key", &server.key),
            client_certificate: directory.write("client.crt", &client.certificate),
            client_key: directory.write("client.key", &client.key),
            client_store: directory.write("client.pem", client.key_store()),
            directory,
        };
        // PostgreSQL rejects a key that others can read.
        fs::set_permissions(&certificates.server_key, Permissions::from_mode(0o600)).unwrap();
        certificates.directory.give_to_server();
        certificates
    }

    pub(crate) fn directory(&self) -> String {
        self.directory.file("")
    }
}
