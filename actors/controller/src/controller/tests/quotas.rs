use odeon_metadata::{QuotaEntity, QuotaFilter};

use super::*;

/// An entity as `user=ann client-id=`, the empty name being the default.
fn entity(text: &str) -> QuotaEntity {
    let parts = text.split_whitespace().map(|part| {
        let (kind, name) = part.split_once('=').unwrap();
        (kind.to_owned(), (!name.is_empty()).then(|| name.to_owned()))
    });
    parts.collect()
}

fn alteration(of: &str, quotas: &[(&str, Option<f64>)]) -> QuotaAlteration {
    let quotas = quotas.iter();
    QuotaAlteration {
        entity: entity(of),
        quotas: quotas.map(|(key, value)| ((*key).to_owned(), *value)).collect(),
    }
}

impl Cluster {
    fn alter_quotas(&mut self, alterations: Vec<QuotaAlteration>) -> Vec<ErrorCode> {
        let results = self.decide(|_, draft, _| Decisions::alter_quotas(draft, alterations, false));
        let code = |result: Result<(), Refusal>| result.err().map_or(ErrorCode::None, |no| no.code);
        results.into_iter().map(code).collect()
    }

    fn quotas(&self) -> usize {
        self.image.quotas(&QuotaFilter::default()).count()
    }
}

#[test]
fn quotas_are_set_changed_and_removed() {
    let mut cluster = Cluster::of(1);
    let set = |rate| {
        let quotas = [("producer_byte_rate", Some(rate)), ("request_percentage", Some(50.5))];
        vec![alteration("user=ann client-id=", &quotas)]
    };
    let rate = |cluster: &Cluster| {
        // The order of the kinds does not matter.
        let entity =
            vec![("client-id".to_owned(), None), ("user".to_owned(), Some("ann".to_owned()))];
        cluster.image.quota(&entity, "producer_byte_rate")
    };
    assert_eq!(cluster.alter_quotas(set(1_000.0)), [ErrorCode::None]);
    assert_eq!(rate(&cluster), Some(1_000.0));
    assert_eq!(cluster.alter_quotas(set(2_000.0)), [ErrorCode::None]);
    assert_eq!(rate(&cluster), Some(2_000.0));
    let written = cluster.decide(|_, draft, _| {
        Decisions::alter_quotas(draft, set(2_000.0), false);
        Decisions::alter_quotas(draft, set(3_000.0), true);
        draft.records.len()
    });
    assert_eq!(written, 0, "nothing changes, and what is only validated");

    let removal =
        [("producer_byte_rate", None), ("request_percentage", None), ("consumer_byte_rate", None)];
    let removed = cluster.alter_quotas(vec![alteration("client-id= user=ann", &removal)]);
    assert_eq!((removed, cluster.quotas()), (vec![ErrorCode::None], 0));
}

#[test]
fn an_invalid_entity_is_rejected_separately_and_atomically() {
    let rate = ("producer_byte_rate", Some(1.0));
    let connections = ("connection_creation_rate", Some(1.0));
    let refused = [
        ("", vec![rate]),
        ("group=g", vec![rate]),
        ("user=ann user=bob", vec![rate]),
        ("ip=10.0.0.1 user=ann", vec![connections]),
        ("ip=somewhere", vec![connections]),
        ("ip=10.0.0.1", vec![rate]),
        ("user=ann", vec![connections]),
        ("user=ann", vec![rate, ("no.such", Some(1.0))]),
        ("user=ann", vec![rate, ("producer_byte_rate", None)]),
        ("user=ann", vec![rate, ("consumer_byte_rate", Some(0.0))]),
    ];
    let mut cluster = Cluster::of(1);
    for (of, quotas) in refused {
        let good = alteration("ip=10.0.0.1", &[connections]);
        let codes = cluster.alter_quotas(vec![alteration(of, &quotas), good]);
        let expected = match of {
            // Both alterations of a repeated entity are rejected.
            "ip=10.0.0.1" => [ErrorCode::InvalidRequest; 2],
            _ => [ErrorCode::InvalidRequest, ErrorCode::None],
        };
        assert_eq!(codes, expected, "{of} {quotas:?}");
        assert!(cluster.quotas() <= 1, "{of} {quotas:?}");
    }
    let empty = QuotaAlteration {
        entity: vec![("user".to_owned(), Some(String::new()))],
        quotas: Vec::new(),
    };
    assert_eq!(cluster.alter_quotas(vec![empty]), [ErrorCode::InvalidRequest]);
}

#[test]
fn a_name_that_no_record_can_hold_is_rejected() {
    let mut cluster = Cluster::of(1);
    // Invalid UTF-8 from a client becomes replacement characters, of three bytes each.
    let name = "\u{fffd}".repeat(10_923);
    let long = alteration(&format!("user={name}"), &[("producer_byte_rate", Some(1.0))]);
    assert_eq!(cluster.alter_quotas(vec![long]), [ErrorCode::InvalidRequest]);
    assert_eq!(cluster.quotas(), 0);
}
