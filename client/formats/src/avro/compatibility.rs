//! Checks that a reader's schema resolves every record of a writer's. As in Java, logical types are ignored.

use std::collections::HashMap;

use super::{Fields, Kind, Node, NodeId, Schema, ensure, quoted, split_name};
use crate::{Error, MAX_STEPS};

/// The most problems that are reported.
const MAX_PROBLEMS: usize = 20;

type Problems = Result<Vec<String>, Error>;

impl Schema {
    pub(crate) fn incompatibilities(&self, writer: &Self) -> Problems {
        let mut check = Check { reader: self, writer, known: HashMap::new(), steps: 0 };
        check.types(self.root, writer.root, 0)
    }
}

struct Check<'a> {
    reader: &'a Schema,
    writer: &'a Schema,
    /// The problems of pairs of named types. A pair in progress has none, which ends recursion.
    known: HashMap<(NodeId, NodeId), Vec<String>>,
    steps: usize,
}

impl Check<'_> {
    /// Counts one step that handles a text.
    fn spend(&mut self, text: &str) -> Result<(), Error> {
        self.steps += 1 + text.len() / 64;
        ensure(self.steps <= MAX_STEPS, format_args!("the schemas are too complex to compare"))
    }

    /// Compares every branch of the writer's type with the reader's branches.
    fn types(&mut self, reader: NodeId, writer: NodeId, depth: usize) -> Problems {
        let mut problems = Vec::new();
        for &written in branches(self.writer, &writer) {
            let (node, mut found) = (&self.writer[written], None);
            self.spend("")?;
            for &read in branches(self.reader, &reader) {
                self.spend(std::cmp::max_by_key(&node.name, &self.reader[read].name, |name| {
                    name.len()
                }))?;
                if can_read(&self.reader[read], node)
                    && found.insert(self.parts(read, written, depth)?).is_empty()
                {
                    break;
                }
            }
            problems.extend(found.unwrap_or_else(|| {
                let (read, written) = (describe(&self.reader[reader]), describe(node));
                vec![format!("the reader's {read} cannot read the writer's {written}")]
            }));
            problems.truncate(MAX_PROBLEMS);
        }
        Ok(problems)
    }

    /// Compares the contents of two matching types.
    fn parts(&mut self, reader: NodeId, writer: NodeId, depth: usize) -> Problems {
        let problems = match self.known.get(&(reader, writer)) {
            Some(problems) => problems.clone(),
            None => self.new_parts(reader, writer, self.reader[reader].descend(depth)?)?,
        };
        problems.iter().try_for_each(|problem| self.spend(problem))?;
        Ok(problems)
    }

    fn new_parts(&mut self, reader: NodeId, writer: NodeId, depth: usize) -> Problems {
        let problems = match (&self.reader[reader].kind, &self.writer[writer].kind) {
            (Kind::Array(read), Kind::Array(written)) | (Kind::Map(read), Kind::Map(written)) => {
                return self.types(*read, *written, depth);
            }
            (Kind::Fixed(read), Kind::Fixed(written)) if read != written => {
                vec![format!(
                    "the reader's fixed type has {read} bytes, and the writer's has {written}"
                )]
            }
            (Kind::Enum(read, None), Kind::Enum(written, _)) => {
                written.iter().try_for_each(|symbol| self.spend(symbol))?;
                let missing = written.difference(read).take(MAX_PROBLEMS);
                missing
                    .map(|name| {
                        format!("the reader's enum lacks {}, and has no default", quoted(name))
                    })
                    .collect()
            }
            (Kind::Record(read), Kind::Record(written)) => {
                self.known.insert((reader, writer), Vec::new());
                self.fields(read, written, depth)?
            }
            _ => return Ok(Vec::new()),
        };
        self.known.insert((reader, writer), problems.clone());
        Ok(problems)
    }

    fn fields(&mut self, reader: &Fields, writer: &Fields, depth: usize) -> Problems {
        let mut problems = Vec::new();
        for (name, read) in reader {
            let names = read.aliases.iter().filter(|alias| *alias != name).chain([name]);
            names.clone().try_for_each(|name| self.spend(name))?;
            let mut written = names.filter_map(|name| writer.get(name));
            let found = match (written.next(), written.next()) {
                (Some(written), None) => self.types(read.node, written.node, depth)?,
                (Some(_), Some(_)) => {
                    vec!["its name and aliases match several of the writer's fields".to_owned()]
                }
                (None, _) if read.default.is_some() => continue,
                (None, _) => {
                    vec!["the writer lacks it, and the reader has no default for it".to_owned()]
                }
            };
            let found = found.iter().take(MAX_PROBLEMS - problems.len());
            problems.extend(found.map(|problem| format!("field {}: {problem}", quoted(name))));
        }
        Ok(problems)
    }
}

fn branches<'a>(schema: &'a Schema, id: &'a NodeId) -> &'a [NodeId] {
    match &schema[*id].kind {
        Kind::Union(branches) => branches,
        _ => std::slice::from_ref(id),
    }
}

/// Whether the types have the same kind and name, or the writer's can be promoted.
pub fn can_read(reader: &Node, writer: &Node) -> bool {
    match (&reader.kind, &writer.kind) {
        (Kind::Long, Kind::Int)
        | (Kind::Float | Kind::Double, Kind::Int | Kind::Long | Kind::Float)
        | (Kind::Bytes | Kind::String, Kind::Bytes | Kind::String) => true,
        (read, written) => {
            read.keyword() == written.keyword()
                && (split_name(&reader.name).1 == split_name(&writer.name).1
                    || reader.aliases.contains(&writer.name))
        }
    }
}

fn describe(node: &Node) -> String {
    match &*node.name {
        "" => node.kind.keyword().to_owned(),
        name => format!("{} {}", node.kind.keyword(), quoted(name)),
    }
}
