//! Short constructors for the tables of keys: one module for each scope, one function for each type.

use super::definition::{ConfigDef, ConfigType, DefaultValue, Scope};

/// A default value, written as in a properties file.
pub(super) const fn text(value: &'static str) -> DefaultValue {
    DefaultValue::Text(value)
}

macro_rules! constructors {
    ($module:ident for $scope:ident: $($function:ident => $kind:ident),+) => {
        pub(super) mod $module {
            pub(in crate::config) use super::text;
            use super::{ConfigDef, ConfigType, DefaultValue, Scope};

            $(pub(in crate::config) const fn $function(
                name: &'static str,
                default: DefaultValue,
                doc: &'static str,
            ) -> ConfigDef {
                ConfigDef::new(Scope::$scope, ConfigType::$kind, name, default, doc)
            })+
        }
    };
}

constructors!(broker for Broker:
    boolean => Boolean, class => Class, double => Double, int => Int, list => List,
    long => Long, password => Password, short => Short, string => String);
constructors!(group for Group:
    boolean => Boolean, int => Int, list => List, long => Long, string => String);
constructors!(quota for Quota:
    double => Double, int => Int, long => Long);
constructors!(topic for Topic:
    boolean => Boolean, double => Double, int => Int, list => List, long => Long, string => String);
