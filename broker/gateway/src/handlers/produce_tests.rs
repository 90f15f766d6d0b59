use odeon_kernel::ByteBudget;

use super::*;

#[test]
fn records_release_their_budget_when_written_and_the_rest_with_the_response() {
    let budget = ByteBudget::new(100_000);
    let mut permit = budget.try_acquire(80_000).expect("all of it is free");
    let partition = |index| produce_request::PartitionProduceData {
        index,
        records: Some(vec![0; 40_000].into()),
        ..Default::default()
    };
    let topic = produce_request::TopicProduceData {
        partition_data: vec![partition(0), partition(1)],
        ..Default::default()
    };
    let mut request = ProduceRequest { topic_data: vec![topic], ..Default::default() };
    charge(&mut request, &mut permit);
    let mut partitions = request.topic_data.remove(0).partition_data;
    let second = partitions.pop().and_then(|partition| partition.records);
    drop(partitions);
    assert_eq!(budget.available_bytes(), 20_000);
    drop(second.map(|records| records.slice(..1)));
    assert_eq!(budget.available_bytes(), 97_500);
    drop(permit);
    assert_eq!(budget.available_bytes(), 100_000);
}
