//! The built-in converters.

mod binary;
pub(crate) mod header;
mod json;
mod string;

use crate::{Converter, Factory};

/// Returns the built-in converters. Each can convert keys, values and header values.
pub fn converters() -> Vec<Factory<dyn Converter>> {
    let mut all = vec![json::factory(), string::factory(), header::factory()];
    all.extend(binary::factories());
    all
}
