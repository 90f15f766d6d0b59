//! Batches that decompress to many times their size are accepted, keep their order, and stall no other client.

use bytes::Bytes;
use odeon_protocol::messages::ProduceRequest;
use odeon_records::{BatchBuilder, Compression};
use odeon_tests::TestNode;
use odeon_tests::node::{create_topic, produce, produce_request};
use odeon_tests::records::batch;

fn zeros(compression: Compression, bytes: usize) -> Bytes {
    let mut builder = BatchBuilder::new().codec(compression);
    builder.push(1_000, None, Some(&vec![0; bytes]), &[]).unwrap();
    builder.build().unwrap().into()
}

#[tokio::test]
async fn pipelined_batches_of_any_decompressed_size_are_appended_in_order() {
    let node = TestNode::start().await;
    let connection = &mut node.connect().await;
    create_topic(connection, "t", 1, &[]).await;
    let sizes = [9 << 20, 10, 5 << 20, 10];
    let batches = Compression::ALL.into_iter().filter(|one| *one != Compression::None);
    let batches: Vec<_> =
        batches.flat_map(|codec| sizes.map(|bytes| zeros(codec, bytes))).collect();
    for batch in &batches {
        connection.send(9, &produce_request("t", 0, batch.clone())).await;
    }
    for offset in 0..batches.len() as i64 {
        let (_, response) = connection.answer::<ProduceRequest>(9).await;
        let result = &response.responses[0].partition_responses[0];
        assert_eq!((result.error_code, result.base_offset), (0, offset));
    }
    node.stop().await;
}

/// Both connections run on the test's only thread.
#[tokio::test]
async fn another_client_writes_between_the_batches_of_an_expensive_request() {
    let node = TestNode::start().await;
    let (mut expensive, mut other) = (node.connect().await, node.connect().await);
    create_topic(&mut other, "t", 1, &[("odeon.acks.durability", "page-cache")]).await;
    let mut request = produce_request("t", 0, zeros(Compression::Zstd, 64 << 20));
    let batches = &mut request.topic_data[0].partition_data;
    *batches = vec![batches[0].clone(); 20];
    let write =
        async { while produce(&mut other, "t", 0, batch(1_000, &["a"])).await.error_code == 0 {} };
    let response = tokio::select! {
        response = expensive.call(9, &request) => response,
        () = write => panic!("a small write failed"),
    };
    let results = &response.responses[0].partition_responses;
    let mut gaps = results.windows(2).map(|pair| pair[1].base_offset - pair[0].base_offset);
    assert!(gaps.any(|gap| gap > 1), "{results:?}");
    node.stop().await;
}
