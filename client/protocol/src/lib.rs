//! Kafka's requests and responses, and the frames that carry them.
//!
//! Every struct under [`messages`] and [`ApiKey`] are generated from Kafka's message schemas by
//! `cargo xtask codegen`. [`frame`] puts headers and lengths around them.

mod api_key;
pub mod frame;
pub mod messages;

pub use api_key::ApiKey;
pub use frame::{
    RequestFrame, decode_request_header, decode_response, encode_request, encode_response,
};
pub use messages::{RequestHeader, ResponseHeader};
pub use odeon_schema::{DecodeError, Decoder, EncodeError, Encoder, Message, RawTaggedField, Wire};

/// The lowest version of `Produce` that `ApiVersions` advertises. Versions below the schema's first are rejected, but
/// librdkafka needs to see them.
pub const PRODUCE_ADVERTISED_MIN_VERSION: i16 = 0;

/// A tagged field of Odeon's own: a DescribeCluster request with it asks the broker how often its
/// actors were restarted, and the broker's entry of the answer says it in a field of the same tag, as a
/// big-endian u64. Who does not ask gets Kafka's answer.
pub const RESTARTS_TAG: u32 = 20_292;

/// A tagged field of Odeon's own. The response to a DescribeCluster request with this field has it too, with the
/// client's host, a space and its principal, in UTF-8.
pub const IDENTITY_TAG: u32 = 20_293;

/// Accompanies [`IDENTITY_TAG`] in the response if the broker has ACLs and the client may describe the cluster. It has
/// three values, separated by spaces: whether ACLs are enforced, `allow.everyone.if.no.acl.found`, and `super.users`.
pub const ACL_SETTINGS_TAG: u32 = 20_294;

/// A request of an API.
pub trait Request: Message {
    /// The API.
    const KEY: ApiKey;
    /// The response, which has the request's version.
    type Response: Message;
}
