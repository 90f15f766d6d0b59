//! Odeon's own keys for logins.

use crate::config::constructors::broker::*;
use crate::config::definition::{ConfigDef, DefaultValue};

const NULL: DefaultValue = DefaultValue::Null;

#[rustfmt::skip]
pub(in crate::config) static KEYS: &[ConfigDef] = &[
    int("odeon.connections.max.unauthenticated", text("2048"), "The most connections that have not finished their TLS handshake and login. At the limit, the oldest such connection of the address that has the most is closed.").min(1),
    password("odeon.sasl.add.scram", NULL, "The first SCRAM users of a new cluster, as for `--add-scram`. Ignored once the cluster exists."),
    string("odeon.sasl.jaas.file", NULL, "A JAAS file with the sections `KafkaServer` or `LISTENER.KafkaServer`, for mechanisms without a `sasl.jaas.config`."),
    boolean("odeon.sasl.oauthbearer.allow.unsigned", text("false"), "Whether OAUTHBEARER accepts Kafka's unsigned development tokens instead of signed ones. Any client can then log in as any user."),
];
