//! A sorted list of ACLs in which binary search finds those whose pattern matches a resource.

use std::collections::HashSet;
use std::sync::Arc;

use odeon_model::Uuid;
use odeon_model::acl::{Acl, AclPatternType, AclResourceType, WILDCARD};

/// An ACL with the id of its metadata record.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) id: Uuid,
    pub(super) acl: Acl,
}

impl Entry {
    fn name(&self) -> &[u8] {
        self.acl.name.as_bytes()
    }
}

/// The ACLs of one resource type and pattern type, sorted by name.
#[derive(Debug, Clone)]
struct Section {
    kind: (AclResourceType, AclPatternType),
    entries: Arc<[Arc<Entry>]>,
}

/// ACLs by pattern.
#[derive(Debug, Clone, Default)]
pub(super) struct Table {
    sections: Vec<Section>,
}

impl Table {
    pub(super) fn is_empty(&self) -> bool {
        self.sections.is_empty()
    }

    /// The table without the entries whose ids are in `removed`, and with those in `added`.
    pub(super) fn changed(&self, removed: &HashSet<Uuid>, added: &[Arc<Entry>]) -> Self {
        let kind = |entry: &Entry| (entry.acl.resource_type, entry.acl.pattern_type);
        let old = self.sections.iter().flat_map(|one| one.entries.iter());
        let kept = old.filter(|entry| !removed.contains(&entry.id));
        let mut entries: Vec<_> = kept.chain(added).cloned().collect();
        // The stable sort merges the sorted run of kept entries in linear time.
        entries.sort_by(|a, b| (kind(a), a.name()).cmp(&(kind(b), b.name())));
        let sections = entries.chunk_by(|a, b| kind(a) == kind(b));
        let sections =
            sections.map(|entries| Section { kind: kind(&entries[0]), entries: entries.into() });
        Self { sections: sections.collect() }
    }

    fn section(&self, kind: (AclResourceType, AclPatternType)) -> &[Arc<Entry>] {
        let found = self.sections.iter().find(|section| section.kind == kind);
        found.map_or(&[], |section| &section.entries)
    }

    /// All ACLs of a resource type.
    pub(super) fn of_type(&self, resource_type: AclResourceType) -> impl Iterator<Item = &Acl> {
        let sections = self.sections.iter();
        let sections = sections.filter(move |section| section.kind.0 == resource_type);
        sections.flat_map(|section| section.entries.iter().map(|entry| &entry.acl))
    }

    /// The ACLs whose pattern matches a resource.
    pub(super) fn covering<'a>(
        &'a self,
        resource_type: AclResourceType,
        name: &str,
    ) -> impl Iterator<Item = &'a Acl> {
        let literals = self.section((resource_type, AclPatternType::Literal));
        let prefixes = Prefixes {
            entries: self.section((resource_type, AclPatternType::Prefixed)),
            name: name.as_bytes(),
        };
        let entries = named(literals, name).chain(named(literals, WILDCARD));
        entries.chain(prefixes).map(|entry| &entry.acl)
    }
}

fn named<'a>(entries: &'a [Arc<Entry>], name: &str) -> impl Iterator<Item = &'a Arc<Entry>> {
    let name = name.as_bytes();
    // Names rarely sort before `*`, so the search for the wildcard usually ends at the first entry.
    let first = match entries.first() {
        Some(first) if first.name() < name => entries.partition_point(|entry| entry.name() < name),
        _ => 0,
    };
    let rest = entries[first..].iter();
    rest.take_while(move |entry| entry.name() == name)
}

/// The entries whose name is a prefix of `name`, longest first.
///
/// The last entry that sorts at or before `name` either is such a prefix, or shows that none is longer than the part
/// that the two have in common.
struct Prefixes<'a, 'n> {
    entries: &'a [Arc<Entry>],
    name: &'n [u8],
}

impl<'a> Iterator for Prefixes<'a, '_> {
    type Item = &'a Arc<Entry>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if self.entries.last()?.name() > self.name {
                let end = self.entries.partition_point(|one| one.name() <= self.name);
                self.entries = &self.entries[..end];
            }
            let (last, earlier) = self.entries.split_last()?;
            self.entries = earlier;
            let pairs = last.name().iter().zip(self.name);
            let common = pairs.take_while(|(a, b)| a == b).count();
            self.name = &self.name[..common];
            if common == last.name().len() {
                return Some(last);
            }
        }
    }
}
