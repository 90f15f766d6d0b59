//! Tables that are grouped by another key and aggregated.

use super::build::push;
use super::grouped::fold_by_key;
use crate::record::Change;
use crate::state::codec::KeyBytes;
use crate::{Data, Key, Record, Stored, Stream, Table};

/// The value that leaves a group, and the value that enters it.
type Exchange<V> = (Option<Present<V>>, Option<Present<V>>);

/// A value in an array of one, so that MessagePack keeps a value that is itself `None` or `()` apart from none.
pub(crate) type Present<V> = (V,);

/// A table that is ready to be aggregated by another key (Kafka Streams: `KGroupedTable`). The handle is `Copy`.
///
/// When a row changes, its old value is subtracted from its old group, and then its new value is added to its
/// new group. A group that loses its last row stays.
#[must_use = "a grouped table does nothing until it is aggregated"]
pub struct GroupedTable<'p, K, V> {
    exchanges: Stream<'p, K, Exchange<V>>,
}

super::handle!(GroupedTable<'p, K, V>);

impl<'p, K: Key, V: Data> Table<'p, K, V> {
    /// Gives each row a group and a value, and sends them through the topic `APPLICATION-NAME-repartition`.
    ///
    /// The result of a table join does not know its old rows, so grouping it adds the store `NAME-input`.
    ///
    /// ```
    /// # use odeon_streams::*; let plan = Plan::new("app");
    /// # let countries = plan.table("countries", &Topic::<String, String>::new("countries", Text));
    /// let users = countries.group_by("by-country", |_user, country| (country.clone(), ())).count("users");
    /// # plan.build().unwrap();
    /// ```
    pub fn group_by<L: Key, W: Stored>(
        self,
        name: &str,
        select: impl Fn(&K, &V) -> (L, W) + Send + Sync + 'static,
    ) -> GroupedTable<'p, L, W> {
        let mut members = self.map_values_with_key(move |key, value| {
            let (group, value) = select(key, value);
            (KeyBytes(group), value)
        });
        if !members.knows_old() {
            members = members.materialize(&format!("{name}-input"));
        }
        let (input, output) = (members.port, self.plan.graph().port(true));
        self.plan.operator("regroup", (input, &[output]), &[], move |out, wiring| {
            wiring.graph.ports[input].wants_old = true;
            push(
                move |Record { value: change, timestamp, .. }: Record<
                    K,
                    Change<(KeyBytes<L>, W)>,
                >,
                      task| {
                    let mut send = |group: KeyBytes<L>, old: Option<W>, new: Option<W>| {
                        let exchange: Exchange<W> = (old.map(|old| (old,)), new.map(|new| (new,)));
                        out.send(Record::new(group.0, exchange, timestamp), task)
                    };
                    match (change.old, change.new) {
                        _ if !change.is_newest => Ok(()),
                        (Some((from, old)), Some((to, new))) if from.is(&to.0) => {
                            send(to, Some(old), Some(new))
                        }
                        (old, new) => {
                            old.map_or(Ok(()), |(from, old)| send(from, Some(old), None))?;
                            new.map_or(Ok(()), |(to, new)| send(to, None, Some(new)))
                        }
                    }
                },
            )
        });
        GroupedTable { exchanges: self.plan.through(output, name, "repartition").1 }
    }
}

impl<'p, K: Key, V: Stored> GroupedTable<'p, K, V> {
    /// Counts the rows of each group, in the store `name`.
    pub fn count(self, name: &str) -> Table<'p, K, i64> {
        self.aggregate(name, || 0, |count, _| *count += 1, |count, _| *count -= 1)
    }

    /// Combines the values of each group, in the store `name`. The first value is the group's row.
    pub fn reduce(
        self,
        name: &str,
        add: impl Fn(&mut V, &V) + Send + Sync + 'static,
        subtract: impl Fn(&mut V, &V) + Send + Sync + 'static,
    ) -> Table<'p, K, V> {
        self.exchange(name, super::grouped::reducing(add), subtract)
    }

    /// Aggregates the values of each group into a row that starts as `initial()`, in the store `name`.
    pub fn aggregate<A: Stored>(
        self,
        name: &str,
        initial: impl Fn() -> A + Send + Sync + 'static,
        add: impl Fn(&mut A, &V) + Send + Sync + 'static,
        subtract: impl Fn(&mut A, &V) + Send + Sync + 'static,
    ) -> Table<'p, K, A> {
        self.exchange(name, super::grouped::aggregating(initial, add), subtract)
    }

    fn exchange<A: Stored>(
        self,
        name: &str,
        add: impl Fn(&K, Option<A>, &V) -> A + Send + Sync + 'static,
        subtract: impl Fn(&mut A, &V) + Send + Sync + 'static,
    ) -> Table<'p, K, A> {
        fold_by_key(self.exchanges, name, move |key, mut row, (old, new)| {
            if let (Some(row), Some((old,))) = (&mut row, old) {
                subtract(row, old);
            }
            match new {
                Some((new,)) => Some(add(key, row, new)),
                None => row,
            }
        })
    }
}
