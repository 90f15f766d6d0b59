//! Joins of two tables by their keys.

use std::sync::Arc;

use super::build::push;
use super::graph::PortId;
use super::stream_join::Joiner;
use super::table::{Lookup, NEWEST};
use crate::key::SameKey;
use crate::record::Change;
use crate::{Data, Key, Record, Table};

/// An update of either table updates the result, with the later of the two rows' times. The result has no store,
/// so the function must always give the same result; see [`Table::materialize`].
impl<'p, K: Key, L: Data> Table<'p, K, L> {
    /// A row for each key that both tables have.
    ///
    /// ```
    /// # use odeon_streams::*; let plan = Plan::new("app");
    /// # let balances = plan.table("balances", &Topic::<String, i64>::new("balances", Json));
    /// # let countries = plan.table("countries", &Topic::<String, String>::new("countries", Text));
    /// let accounts = balances.join(countries, |cents, country| (country.clone(), *cents));
    /// # plan.build().unwrap();
    /// ```
    #[must_use]
    pub fn join<R: Data, W: Data>(
        self,
        right: Table<'p, impl SameKey<K>, R>,
        join: impl Fn(&L, &R) -> W + Send + Sync + 'static,
    ) -> Table<'p, K, W> {
        self.join_tables(
            right.with_same_key(),
            [false, false],
            Arc::new(move |left, right| Some(join(left?, right?))),
        )
    }

    /// A row for each key of this table.
    #[must_use]
    pub fn left_join<R: Data, W: Data>(
        self,
        right: Table<'p, impl SameKey<K>, R>,
        join: impl Fn(&L, Option<&R>) -> W + Send + Sync + 'static,
    ) -> Table<'p, K, W> {
        self.join_tables(
            right.with_same_key(),
            [true, false],
            Arc::new(move |left, right| Some(join(left?, right))),
        )
    }

    /// A row for each key of either table.
    #[must_use]
    pub fn outer_join<R: Data, W: Data>(
        self,
        right: Table<'p, impl SameKey<K>, R>,
        join: impl Fn(Option<&L>, Option<&R>) -> W + Send + Sync + 'static,
    ) -> Table<'p, K, W> {
        let join: Joiner<L, R, W> = Arc::new(move |left, right| {
            (left.is_some() || right.is_some()).then(|| join(left, right))
        });
        self.join_tables(right.with_same_key(), [true, true], join)
    }

    fn join_tables<R: Data, W: Data>(
        self,
        right: Table<'p, K, R>,
        kept: [bool; 2],
        join: Joiner<L, R, W>,
    ) -> Table<'p, K, W> {
        self.plan.meet(&[right.plan], &[self.port, right.port]);
        let (lefts, rights, compute) = (self.lookup(), right.lookup(), Arc::clone(&join));
        let lookup = Lookup::new(move |key, time, task, found| {
            let (left, written) =
                lefts.find(key, time, task, |left, written| (left.clone(), written))?.unzip();
            let written = written.unwrap_or(-1);
            let both = rights.find(key, time, task, |right, at| {
                (compute(left.as_ref(), Some(right)), written.max(at))
            })?;
            if let (Some(row), written) =
                both.unwrap_or_else(|| (compute(left.as_ref(), None), written))
            {
                found(&row, written);
            }
            Ok(())
        });
        // The old row cannot be computed from the two sides: the other side may have changed in the same flush.
        let table = Table::new(self.plan, &self.name(), false, lookup);
        let turned = Arc::clone(&join);
        self.join_side("join-left", right.lookup(), (table.port, kept[0]), join);
        right.join_side(
            "join-right",
            self.lookup(),
            (table.port, kept[1]),
            Arc::new(move |own, other| turned(other, own)),
        );
        table
    }

    fn join_side<R: Data, W: Data>(
        self,
        kind: &'static str,
        others: Lookup<K, R>,
        (output, kept): (PortId, bool),
        join: Joiner<L, R, W>,
    ) {
        let (input, knows_old) = (self.port, self.knows_old());
        self.plan.operator(kind, (input, &[output]), &[], move |out, wiring| {
            wiring.graph.ports[input].wants_old |= kept;
            push(move |Record { key, value: change, timestamp }: Record<K, Change<L>>, task| {
                let Some(key) = key.filter(|_| change.is_newest) else {
                    return Ok(());
                };
                let new = change.new.as_ref();
                let (row, timestamp) = match others
                    .find(&key, NEWEST, task, |other, at| (join(new, Some(other)), at))?
                {
                    Some((row, at)) => (row, timestamp.max(at)),
                    None if kept && (new.is_some() || change.old.is_some() || !knows_old) => {
                        (join(new, None), timestamp)
                    }
                    None => return Ok(()),
                };
                out.send(Record::new(key, Change::new(row, None), timestamp), task)
            })
        });
    }
}
