//! Stream processing for Odeon and Apache Kafka, as a library of actors.
