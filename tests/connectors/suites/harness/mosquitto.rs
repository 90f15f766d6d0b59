//! Mosquitto, an MQTT broker.

use tokio::net::TcpStream;

use super::{Certificates, Process, Scratch, free_port, installed};

pub(crate) struct Mosquitto {
    pub(crate) process: Process,
    /// The plaintext listener.
    pub(crate) port: u16,
    /// The TLS listener, which is open if the server was started with certificates.
    pub(crate) tls_port: u16,
    /// The working directory, where `persistence true` stores the sessions.
    pub(crate) directory: Scratch,
}

impl Mosquitto {
    /// `lines` end the configuration file. Anonymous clients are allowed unless a line sets `allow_anonymous`.
    pub(crate) async fn start_with(lines: &[&str], tls: Option<&Certificates>) -> Self {
        let (directory, port, tls_port) = (Scratch::new(), free_port(), free_port());
        let mut config = vec![format!("listener {port} 127.0.0.1")];
        if !lines.iter().any(|line| line.starts_with("allow_anonymous")) {
            config.push("allow_anonymous true".to_owned());
        }
        if let Some(tls) = tls {
            config.push(format!("listener {tls_port} 127.0.0.1\ncafile {}", tls.ca));
            config.push(format!("certfile {}\nkeyfile {}", tls.server_certificate, tls.server_key));
        }
        config.extend(lines.iter().map(ToString::to_string));
        let file = directory.write("mosquitto.conf", config.join("\n") + "\n");
        directory.give_to_server();
        let mut process = Process::server(&installed("mosquitto/sbin/mosquitto"), &directory);
        process.add_args(["-c", &file]);
        let mut server = Self { process, port, tls_port, directory };
        server.restart().await;
        server
    }

    /// Kills the server if it runs, starts it, and waits until it accepts connections.
    pub(crate) async fn restart(&mut self) {
        self.process.spawn();
        let address = ("127.0.0.1", self.port);
        self.process.wait_ready(async || TcpStream::connect(address).await).await;
    }
}
