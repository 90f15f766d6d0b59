use std::io::Write;
use std::os::fd::BorrowedFd;

use odeon_kernel::Rng;
use tokio::net::{TcpListener, TcpStream};

use super::*;

async fn pair() -> (Connection, Connection) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let near = TcpStream::connect(listener.local_addr().unwrap());
    let near = Connection::new(Wire::Plain(near.await.unwrap()));
    let (far, _) = listener.accept().await.unwrap();
    (near, Connection::new(Wire::Plain(far)))
}

#[derive(Debug)]
struct Range(Bytes);

impl FileRange for Range {
    fn size_bytes(&self) -> usize {
        self.0.len()
    }

    fn send(&mut self, socket: BorrowedFd<'_>) -> io::Result<()> {
        let sent = std::net::TcpStream::from(socket.try_clone_to_owned()?).write(&self.0)?;
        self.0 = self.0.slice(sent..);
        Ok(())
    }
}

#[tokio::test]
async fn random_frames_arrive_whole_and_do_not_overwrite_those_still_in_use() {
    let (mut near, mut far) = pair().await;
    let rng = Rng::from_seed(1);
    let mut kept = Vec::new();
    for _ in 0..60 {
        let mut expected = b"head".to_vec();
        let mut chunks = Vec::new();
        let (count, bits) = [(3, 21), (20, 14), (1_500, 4)][rng.below(3) as usize];
        for _ in 0..rng.below(count) {
            let bytes = Bytes::from(vec![rng.below(256) as u8; rng.below(1 << bits) as usize]);
            expected.extend_from_slice(&bytes);
            chunks.push(match rng.below(4) {
                0 if count < 100 => Chunk::File(Box::new(Range(bytes))),
                _ => Chunk::Memory(bytes),
            });
        }
        let (sent, frame) = tokio::join!(near.send(b"head", chunks), far.receive(expected.len()));
        sent.unwrap();
        kept.push((frame.unwrap(), expected));
        assert!(kept.iter().all(|(frame, expected)| frame == expected));
        kept.retain(|_| rng.below(3) == 0);
    }
}

#[tokio::test]
async fn an_oversized_or_truncated_frame_is_an_error() {
    for (bytes, error) in [
        (&b"\xff\xff\xff\xff"[..], "is larger than 100"),
        (b"\0\0\0\x65", "is larger than 100"),
        (b"\0\0\0\x64short", "end of file"),
        (b"\0\0", "end of file"),
    ] {
        let (mut near, mut far) = pair().await;
        near.wire.write_all(bytes).await.unwrap();
        drop(near);
        let found = far.receive(100).await.unwrap_err().to_string();
        assert!(found.contains(error), "{found}");
    }
}
