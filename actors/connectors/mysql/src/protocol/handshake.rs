//! The start of a connection: capabilities, TLS and authentication.

use aws_lc_rs::digest::{self, SHA1_FOR_LEGACY_USE_ONLY, SHA256};
use aws_lc_rs::rsa::{OAEP_SHA1_MGF1SHA1, OaepPublicEncryptingKey, PublicEncryptingKey};
use odeon_connect::tls::rustls::pki_types::pem::PemObject;
use odeon_connect::tls::rustls::pki_types::{ServerName, SubjectPublicKeyInfoDer};
use odeon_connect::{ConnectError, DatabaseCause, Password, Result};
use tokio_rustls::TlsConnector;

use super::packets::Packets;
use super::{END, ERROR, Failure, OK};
use crate::connection::{Settings, SslMode};
use crate::reader::{Reader, lossy, malformed};

/// Long passwords, protocol 4.1, transactions, 4.1 authentication and authentication plugins. Local files and multiple
/// statements are deliberately absent.
const CAPABILITIES: u32 = 0x1 | 0x200 | 0x2000 | 0x8000 | 0x8_0000;
const SSL: u32 = 0x800;
const UTF8MB4: u8 = 45;
const NONCE_BYTES: usize = 20;
const MORE_DATA: u8 = 0x01;
const NATIVE: &str = "mysql_native_password";
const CACHING_SHA2: &str = "caching_sha2_password";

struct Challenge {
    plugin: String,
    nonce: Vec<u8>,
}

pub(super) async fn log_in(mut packets: Packets, settings: &Settings) -> Result<Packets> {
    let (offered, challenge) = greeting(&packets.message().await?)?;
    let (mode, tls) = settings.tls();
    let is_secure = match mode {
        SslMode::Disabled => false,
        _ if offered & SSL != 0 => true,
        SslMode::Preferred => false,
        _ => {
            let message = "database.ssl.mode requires TLS, but the server does not offer it";
            return Err(ConnectError::fatal(message).with_database_cause(DatabaseCause::Tls));
        }
    };
    let mut response = (CAPABILITIES | if is_secure { SSL } else { 0 }).to_le_bytes().to_vec();
    response.extend((1_u32 << 30).to_le_bytes());
    response.push(UTF8MB4);
    response.extend([0; 23]);
    if is_secure {
        let unusable = |error| ConnectError::fatal(error).with_database_cause(DatabaseCause::Tls);
        let connector = TlsConnector::from(tls.shared_client_config().map_err(unusable)?);
        let name = ServerName::try_from(settings.host.clone()).map_err(ConnectError::fatal)?;
        packets.write(&response).await?;
        packets = Box::pin(packets.upgrade(|stream| connector.connect(name, stream))).await?;
    }
    let password = settings.password.as_ref().map_or("", Password::expose).as_bytes();
    let proof = challenge.proof(password)?;
    response.extend(settings.user.bytes().filter(|byte| *byte != 0));
    response.extend([0, proof.len() as u8]);
    response.extend(proof);
    response.extend(challenge.plugin.bytes().chain([0]));
    packets.write(&response).await?;
    authenticate(&mut packets, challenge, password, is_secure).await?;
    Ok(packets)
}

/// The server's capabilities and its first challenge.
fn greeting(packet: &[u8]) -> Result<(u32, Challenge)> {
    let mut reader = Reader::new(packet);
    match reader.byte()? {
        10 => {}
        ERROR => return Err(Failure::of_packet(packet).error.into_retriable()),
        _ => {
            return Err(ConnectError::fatal("the server does not speak MySQL's protocol"));
        }
    }
    let _version = reader.terminated();
    let _connection_id = reader.take(4)?;
    let mut nonce = reader.take(9)?[..8].to_vec();
    let capabilities = reader.little(2)? as u32;
    // The character set, the status, more capabilities, the nonce's length and reserved bytes.
    reader.take(1 + 2 + 2 + 1 + 10)?;
    nonce.extend(&reader.take(13)?[..12]);
    // For any other default plugin, the server switches to the account's plugin after the first response.
    let is_sha2 = reader.terminated() == CACHING_SHA2.as_bytes();
    let plugin = if is_sha2 { CACHING_SHA2 } else { NATIVE }.to_owned();
    Ok((capabilities, Challenge { plugin, nonce }))
}

async fn authenticate(
    packets: &mut Packets,
    mut challenge: Challenge,
    password: &[u8],
    is_secure: bool,
) -> Result<()> {
    const CACHED: u8 = 3;
    const NOT_CACHED: u8 = 4;
    const SEND_PUBLIC_KEY: u8 = 2;
    let terminated = [password, &[0]].concat();
    // The connect timeout ends an exchange that does not finish.
    loop {
        let packet = packets.message().await?;
        let reply = match &packet[..] {
            [OK, ..] => return Ok(()),
            // The server may reject a login only for a time, as while a password is rotated.
            [ERROR, ..] => return Err(Failure::of_packet(&packet).error.into_retriable()),
            [END, switch @ ..] => {
                let mut reader = Reader::new(switch);
                challenge.plugin = lossy(reader.terminated());
                challenge.nonce = reader.rest().iter().copied().take(NONCE_BYTES).collect();
                challenge.proof(password)?
            }
            [MORE_DATA, CACHED] => continue,
            [MORE_DATA, NOT_CACHED] if is_secure => terminated.clone(),
            [MORE_DATA, NOT_CACHED] => vec![SEND_PUBLIC_KEY],
            [MORE_DATA, key @ ..] => encrypt(&xor(&terminated, &challenge.nonce), key)
                .ok_or_else(|| malformed("the public key for the password is invalid"))?,
            _ => return Err(malformed("an unknown packet during authentication")),
        };
        packets.write(&reply).await?;
    }
}

impl Challenge {
    fn proof(&self, password: &[u8]) -> Result<Vec<u8>> {
        let algorithm = match self.plugin.as_str() {
            NATIVE => &SHA1_FOR_LEGACY_USE_ONLY,
            CACHING_SHA2 => &SHA256,
            other => {
                return Err(ConnectError::fatal(format!(
                    "the account uses the authentication plugin {other:?}; \
                     the supported plugins are {CACHING_SHA2} and {NATIVE}"
                )));
            }
        };
        if password.is_empty() {
            return Ok(Vec::new());
        }
        let hash = |parts: &[&[u8]]| digest::digest(algorithm, &parts.concat()).as_ref().to_vec();
        let once = hash(&[password]);
        let twice = hash(&[&once]);
        let mask = match self.plugin.as_str() {
            NATIVE => hash(&[&self.nonce, &twice]),
            _ => hash(&[&twice, &self.nonce]),
        };
        Ok(xor(&once, &mask))
    }
}

fn xor(bytes: &[u8], mask: &[u8]) -> Vec<u8> {
    let pairs = bytes.iter().zip(mask.iter().cycle());
    pairs.map(|(byte, mask)| byte ^ mask).collect()
}

fn encrypt(plain: &[u8], pem: &[u8]) -> Option<Vec<u8>> {
    let der = SubjectPublicKeyInfoDer::from_pem_slice(pem).ok()?;
    let key = OaepPublicEncryptingKey::new(PublicEncryptingKey::from_der(&der).ok()?).ok()?;
    let mut encrypted = vec![0; key.ciphertext_size()];
    key.encrypt(&OAEP_SHA1_MGF1SHA1, plain, &mut encrypted, None).ok()?;
    Some(encrypted)
}
