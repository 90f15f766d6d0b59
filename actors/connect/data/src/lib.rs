//! The data model of Odeon Connect: values, schemas, converters and transforms.
