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

/// A request of an API.
pub trait Request: Message {
    /// The API.
    const KEY: ApiKey;
    /// The response, which has the request's version.
    type Response: Message;
}
