//! Finds the fields of a value that have their defaults, so that a release that does not know them can ignore them.
//!
//! A field's default is what this release reads in its absence. A process learns it once, by decoding a value without
//! the field. After that, a write decodes its value once without all such fields, to confirm that nothing is lost.

use std::any::type_name;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use odeon_kernel::locks;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::marks;
use super::outline::{Encoding, Field, Outline};
use super::unknown_defaults::from_json;
use super::unknown_fields::{Tree, bytes};
use crate::engine::program::catch;
use crate::{BoxError, Format, Json};

/// The most declarations of fields that are learned for one type. Further ones count as set.
const MAX_SITES: usize = 16_384;
/// The most that one write decodes to learn defaults. The next one continues.
const MAX_LEARNING_BYTES: usize = 256 << 20;

/// For each [`Field::site`], the hash of its default if it has a constant one.
type Defaults = Arc<BTreeMap<u64, Option<u64>>>;

/// By the name of the outermost type, and its encoding.
static LEARNED: Mutex<BTreeMap<(&str, Encoding), Defaults>> = Mutex::new(BTreeMap::new());

/// A value that is being written.
struct Written<'a> {
    bytes: &'a [u8],
    encoding: Encoding,
    outline: Outline,
    read: &'a dyn Fn(&[u8]) -> Option<Outline>,
}

impl Written<'_> {
    fn flags(&self, select: impl Fn(&Field) -> bool) -> Vec<bool> {
        self.outline.fields.iter().map(select).collect()
    }

    fn read_without(&self, flags: &[bool]) -> Option<Outline> {
        (self.read)(&match self.encoding {
            Encoding::Json => marks::json_without(self.bytes, flags),
            Encoding::MessagePack { .. } => {
                let Tree(state) = Tree::parse(self.bytes).ok()?;
                bytes(&marks::state_without(&state, &marks::in_state(&state, flags)))
            }
        })
    }

    /// Reads twice, because a default can be a random id or a counter.
    fn learn(&self, site: u64) -> Option<u64> {
        let is_it = |field: &Field| field.site == Some(site);
        let (flags, mut values) = (self.flags(is_it), BTreeSet::<Option<u64>>::new());
        for _ in 0..2 {
            let fields = self.read_without(&flags)?.fields.into_iter();
            values.extend(fields.filter(is_it).map(|field| field.value));
        }
        values.pop_first().flatten().filter(|_| values.is_empty())
    }

    fn find(&self, defaults: &mut Defaults) -> Option<Vec<bool>> {
        let sites = self.outline.fields.iter().filter_map(|field| field.site);
        let new = BTreeSet::from_iter(sites.filter(|site| !defaults.contains_key(site)));
        if !new.is_empty() {
            // An invalid value shows nothing about its type.
            (self.read)(self.bytes)?;
            let affordable = MAX_LEARNING_BYTES / (2 * self.bytes.len());
            let limit = affordable.min(MAX_SITES - defaults.len());
            for site in new.into_iter().take(limit) {
                Arc::make_mut(defaults).insert(site, self.learn(site));
            }
        }
        let learned = Arc::clone(defaults);
        let default_site = |field: &Field| {
            field
                .site
                .filter(|site| field.value.is_some() && learned.get(site) == Some(&field.value))
        };
        let flags = self.flags(|field| default_site(field).is_some());
        if !flags.contains(&true) {
            return None;
        }
        let content = |flags: &[bool]| self.read_without(flags).map(|read| read.content);
        let found = content(&flags);
        if found == Some(self.outline.content) {
            return Some(flags);
        }
        // A type need not read all that it writes.
        let whole = Some((self.read)(self.bytes)?.content);
        if found == whole {
            return Some(flags);
        }
        // A default has changed, or depends on other fields. Such a field counts as set from here on.
        let flags_of = |sites: &BTreeSet<u64>| {
            self.flags(|field| default_site(field).is_some_and(|site| sites.contains(&site)))
        };
        let mut constant = BTreeSet::new();
        for site in BTreeSet::from_iter(self.outline.fields.iter().filter_map(default_site)) {
            constant.insert(site);
            if content(&flags_of(&constant)) != whole {
                constant.remove(&site);
                Arc::make_mut(defaults).insert(site, None);
            }
        }
        Some(flags_of(&constant))
    }

    fn check_and_find(&self, name: &'static str) -> Result<Vec<bool>, BoxError> {
        let nulls = self.outline.false_nulls;
        // `put_value` checks a state.
        if self.encoding == Encoding::Json
            && nulls != 0
            && (self.read)(self.bytes).is_none_or(|read| read.false_nulls != nulls)
        {
            return Err(format!(
                "a value of type {name} cannot be read back: it has NaN, infinity or `Some` of a null value, as in \
                 `Some(None)`, which would become null; use an enum for such cases"
            )
            .into());
        }
        let key = (name, self.encoding);
        let before = Arc::clone(locks::lock(&LEARNED).entry(key).or_default());
        let mut defaults = Arc::clone(&before);
        let flags = self.find(&mut defaults);
        if !Arc::ptr_eq(&before, &defaults) {
            locks::lock(&LEARNED).insert(key, defaults);
        }
        Ok(flags.unwrap_or_default())
    }
}

/// Returns the [`marks`] for the encoding of a value.
///
/// # Errors
/// If a part of JSON would be read as `None`.
pub(super) fn find<T: Serialize>(
    value: &T,
    (bytes, encoding): (&[u8], Encoding),
    decode: impl Fn(&[u8]) -> Option<T>,
) -> Result<Vec<bool>, BoxError> {
    let read = |bytes: &[u8]| {
        let outline = || decode(bytes).and_then(|read| Outline::of(&read, encoding).ok());
        catch(|| Ok(outline())).ok().flatten()
    };
    let written = Written { bytes, encoding, outline: Outline::of(value, encoding)?, read: &read };
    written.check_and_find(type_name::<T>())
}

/// Encodes a value as JSON with marks.
pub(super) fn to_json_with<T: Serialize>(
    value: &T,
    decode: impl Fn(&[u8]) -> Option<T>,
) -> Result<Vec<u8>, BoxError> {
    let mut json = serde_json::to_vec(value)?;
    let flags = find(value, (json.as_slice(), Encoding::Json), decode)?;
    marks::append_to_json(&mut json, &flags);
    Ok(json)
}

pub(crate) fn to_json<T: Serialize + DeserializeOwned>(value: &T) -> Result<Vec<u8>, BoxError> {
    to_json_with(value, |json| serde_json::from_slice(json).ok())
}

/// The format of a topic of commands.
pub(super) struct MarkedJson;

impl<T: Serialize + DeserializeOwned> Format<T> for MarkedJson {
    fn encode(&self, value: &T, buffer: &mut Vec<u8>) -> Result<(), BoxError> {
        buffer.extend(to_json(value)?);
        Ok(())
    }

    fn decode(&self, bytes: &Bytes) -> Result<T, BoxError> {
        let json = super::replies::ReplyHandle::split(bytes).0;
        Json.decode(&bytes.slice_ref(json))
            .or_else(|error| Ok(from_json(json).map_err(|_| error)?.0))
    }
}
