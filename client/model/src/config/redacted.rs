//! `Debug` output of configuration that may hold secrets.

use std::fmt;

use super::broker::BrokerConfig;
use super::registry::{find_broker_or_listener, is_sensitive};

/// Formats broker properties without the values of passwords and of unknown keys.
#[derive(Clone, Copy)]
pub struct Redacted<I>(pub I);

impl<I, K, V> fmt::Debug for Redacted<I>
where
    I: IntoIterator<Item = (K, V)> + Clone,
    K: AsRef<str>,
    V: AsRef<str>,
{
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut map = f.debug_map();
        for (key, value) in self.0.clone() {
            match is_sensitive(find_broker_or_listener(key.as_ref())) {
                true => map.entry(&key.as_ref(), &format_args!("[hidden]")),
                false => map.entry(&key.as_ref(), &value.as_ref()),
            };
        }
        map.finish()
    }
}

/// Shows the properties, from which all other fields follow.
impl fmt::Debug for BrokerConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BrokerConfig")
            .field("properties", &Redacted(&*self.properties))
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for super::BrokerLayers<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("BrokerLayers").field(&Redacted(&self.merged())).finish()
    }
}

impl fmt::Debug for super::Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Boolean(value) => write!(f, "Boolean({value})"),
            Self::String(value) => write!(f, "String({value:?})"),
            Self::Int(value) => write!(f, "Int({value})"),
            Self::Short(value) => write!(f, "Short({value})"),
            Self::Long(value) => write!(f, "Long({value})"),
            Self::Double(value) => write!(f, "Double({value:?})"),
            Self::List(value) => write!(f, "List({value:?})"),
            Self::Class(value) => write!(f, "Class({value:?})"),
            Self::Password(_) => f.write_str("Password([hidden])"),
        }
    }
}
