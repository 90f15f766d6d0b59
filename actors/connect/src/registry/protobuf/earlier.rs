//! Decides the numbers of a message's fields from its earlier versions, so that a number never changes its meaning.

use std::collections::BTreeSet;

use odeon_connect_data::{Schema, Type};
use odeon_formats::protobuf::reflect::{FieldDescriptor, Kind, MessageDescriptor};

use super::read::parameters;

/// The versions of one message, the newest first.
#[derive(Default)]
pub(super) struct Earlier(pub(super) Vec<MessageDescriptor>);

impl Earlier {
    /// The versions of a nested message.
    pub(super) fn nested(&self, name: &str) -> Self {
        let children = self.0.iter().flat_map(MessageDescriptor::child_messages);
        Self(children.filter(|child| child.name() == name).collect())
    }

    pub(super) fn nested_names(&self) -> BTreeSet<String> {
        let children = self.0.iter().flat_map(MessageDescriptor::child_messages);
        children
            .filter(|child| !child.is_map_entry())
            .map(|child| child.name().to_owned())
            .collect()
    }

    /// The name of the nested message that was last a field's type.
    pub(super) fn type_name(&self, field: &str) -> Option<String> {
        self.0.iter().find_map(|message| {
            let kind = message.get_field_by_name(field)?.kind();
            let child = kind.as_message()?;
            (child.parent_message().as_ref() == Some(message)).then(|| child.name().to_owned())
        })
    }

    /// The number that a field had with this label and type, unless a later version gave it to another field.
    pub(super) fn number(&self, name: &str, labelled_type: &str, item: &Schema) -> Option<u32> {
        self.0.iter().enumerate().find_map(|(at, message)| {
            let field = message.get_field_by_name(name)?;
            let is_taken =
                self.0[..at].iter().any(|later| later.get_field(field.number()).is_some());
            (!is_taken && has_type(&field, labelled_type, item)).then(|| field.number())
        })
    }

    /// The numbers for new fields: those above all that were used, apart from reserved ones.
    pub(super) fn unused(&self) -> impl Iterator<Item = u32> {
        const RESERVED_BY_PROTOBUF: std::ops::Range<u32> = 19_000..20_000;
        let mut reserved: Vec<_> =
            self.0.iter().flat_map(MessageDescriptor::reserved_ranges).collect();
        reserved.push(RESERVED_BY_PROTOBUF);
        reserved.sort_by_key(|range| range.start);
        let fields = self.0.iter().flat_map(MessageDescriptor::fields);
        let highest = fields.map(|field| field.number()).max().unwrap_or(0);
        let next = move |last: &u32| {
            let skip = |number, range: &std::ops::Range<u32>| {
                if range.contains(&number) { range.end } else { number }
            };
            Some(reserved.iter().fold(last.checked_add(1)?, skip))
        };
        std::iter::successors(Some(highest), next).skip(1)
    }
}

/// Whether a reader of `field` understands values of the type. An integer may widen, but not change its unit.
fn has_type(field: &FieldDescriptor, labelled_type: &str, item: &Schema) -> bool {
    let name = labelled_type.rsplit(' ').next().unwrap_or_default();
    let is_same = match field.kind() {
        Kind::Message(message) => {
            name.strip_prefix('.') == Some(message.full_name()) || name == message.name()
        }
        Kind::Int32 | Kind::Int64 => ["int32", "int64"].contains(&name),
        other => name == format!("{other:?}"),
    };
    let unit = parameters(field).and_then(|mut all| all.remove("connect.name"));
    let unit = unit.filter(|_| matches!(item.kind, Type::Int32 | Type::Int64));
    is_same
        && (field.is_list() || field.is_map()) == labelled_type.starts_with("repeated ")
        && unit.is_none_or(|unit| Some(&*unit) == item.name.as_deref())
}
