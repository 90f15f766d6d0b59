//! Joins of two streams within a window of time.

use std::sync::Arc;

use super::build::push;
use super::graph::PortId;
use crate::engine::program::{Event, Flow, Out, catch, failed};
use crate::engine::task::{Clock, Task};
use crate::key::SameKey;
use crate::state::codec::{Reader, put_sized, put_time, put_value};
use crate::state::due_queue::DueQueue;
use crate::state::timeline::Timeline;
use crate::{Data, DropReason, JoinWindow, Key, Plan, Record, StoreId, Stored, Stream};

/// Joins what there is of a row. It returns `None` if the kind of join has no result for that.
pub(crate) type Joiner<L, R, W> = Arc<dyn Fn(Option<&L>, Option<&R>) -> Option<W> + Send + Sync>;

/// A pair comes out when its second record arrives, with the later of the two times. Each side is kept in a
/// store, `NAME-left` and `NAME-right`, and is repartitioned under that name if its keys may have changed.
impl<'p, K: Key, L: Stored> Stream<'p, K, L> {
    /// Joins the records of two streams that have equal keys and are close in time. Records without a key are
    /// dropped.
    ///
    /// ```
    /// # use odeon_streams::*; let plan = Plan::new("app");
    /// # let orders = plan.stream(&Topic::<String, i64>::new("orders", Json));
    /// # let payments = plan.stream(&Topic::<String, i64>::new("payments", Json));
    /// let owed = orders.join("paid", payments, JoinWindow::of(HOUR), |price, paid| price - paid);
    /// # plan.build().unwrap();
    /// ```
    pub fn join<R: Stored, W: Data>(
        self,
        name: &str,
        right: Stream<'p, impl SameKey<K>, R>,
        window: JoinWindow,
        join: impl Fn(&L, &R) -> W + Send + Sync + 'static,
    ) -> Stream<'p, K, W> {
        self.join_streams(
            name,
            Stream::new(right.plan, right.port),
            window,
            [false, false],
            Arc::new(move |left, right| Some(join(left?, right?))),
        )
    }

    /// Like [`Stream::join`]. A left record that finds no partner also comes out, once, when its window and the
    /// grace have passed; one without a key comes out immediately.
    pub fn left_join<R: Stored, W: Data>(
        self,
        name: &str,
        right: Stream<'p, impl SameKey<K>, R>,
        window: JoinWindow,
        join: impl Fn(&L, Option<&R>) -> W + Send + Sync + 'static,
    ) -> Stream<'p, K, W> {
        self.join_streams(
            name,
            Stream::new(right.plan, right.port),
            window,
            [true, false],
            Arc::new(move |left, right| Some(join(left?, right))),
        )
    }

    /// Like [`Stream::left_join`], for the records of both sides.
    pub fn outer_join<R: Stored, W: Data>(
        self,
        name: &str,
        right: Stream<'p, impl SameKey<K>, R>,
        window: JoinWindow,
        join: impl Fn(Option<&L>, Option<&R>) -> W + Send + Sync + 'static,
    ) -> Stream<'p, K, W> {
        self.join_streams(
            name,
            Stream::new(right.plan, right.port),
            window,
            [true, true],
            Arc::new(move |left, right| Some(join(left, right))),
        )
    }

    fn join_streams<R: Stored, W: Data>(
        self,
        name: &str,
        right: Stream<'p, K, R>,
        window: JoinWindow,
        kept: [bool; 2],
        join: Joiner<L, R, W>,
    ) -> Stream<'p, K, W> {
        let inputs =
            [self.keyed(&format!("{name}-left")).port, right.keyed(&format!("{name}-right")).port];
        self.plan.meet(&[right.plan], &inputs);
        let (layout, stores) = Layout::new(self.plan, name, inputs, window, kept);
        let output = self.plan.graph().port(false);
        let other = Arc::clone(&join);
        self.plan.operator("join-left", (inputs[0], &[output]), &stores, move |out, wiring| {
            let join = Join { layout, join, out, node: wiring.node };
            push(move |record: Record<K, L>, task| {
                join.add(0, record, task, |join, own, other| join(own, other))
            })
        });
        self.plan.operator("join-right", (inputs[1], &[output]), &stores, move |out, wiring| {
            let join = Arc::new(Join { layout, join: other, out, node: wiring.node });
            let own = Arc::clone(&join);
            wiring.hook(move |event, task| match event {
                Event::Release => own.release(task),
                Event::Advance(to) => {
                    task.observe(layout.time, to);
                    own.release(task)
                }
                _ => Ok(()),
            });
            push(move |record: Record<K, R>, task| {
                join.add(1, record, task, |join, own, other| join(other, own))
            })
        });
        Stream::new(self.plan, output)
    }
}

#[derive(Clone, Copy)]
struct Side {
    records: Timeline,
    /// The time of its newest record.
    newest: Clock,
    /// How long after one of its records a partner may be.
    reach: i64,
    /// Whether its records come out without a partner.
    kept: bool,
}

#[derive(Clone, Copy)]
struct Layout {
    sides: [Side; 2],
    /// The kept records that have no partner yet. A row's suffix is the record's sequence number, and its value
    /// is the side, the time, the key and the value.
    unmatched: Option<DueQueue>,
    /// The highest time of both sides.
    time: Clock,
    grace: i64,
    retention: i64,
}

impl Layout {
    fn new(
        plan: &Plan,
        name: &str,
        inputs: [PortId; 2],
        window: JoinWindow,
        kept: [bool; 2],
    ) -> (Self, Vec<StoreId>) {
        let mut graph = plan.graph();
        let JoinWindow { before, after, grace } = window;
        // A window of no length still has to find the records of the same millisecond.
        let retention = (before + after + grace).max(1);
        let layout = format!("join(before={before},after={after},grace={grace})");
        let sides = [(0, "left", after), (1, "right", before)].map(|(side, suffix, reach)| {
            if kept[side] {
                graph.keep_null_keys(inputs[side]);
            }
            let store = graph.store(&format!("{name}-{suffix}"), layout.clone(), Some(retention));
            let newest = graph.operator_clock(format!("store/{name}-{suffix}"), inputs[0]);
            Side {
                records: Timeline { store, segment: retention },
                newest,
                reach,
                kept: kept[side],
            }
        });
        let unmatched = kept[0].then(|| {
            graph.store(&format!("{name}-unmatched"), format!("unmatched-{layout}"), None)
        });
        let stores = sides.iter().map(|side| side.records.store).chain(unmatched).collect();
        let time = graph.operator_clock(format!("join/{name}"), inputs[0]);
        (Self { sides, unmatched: unmatched.map(DueQueue), time, grace, retention }, stores)
    }

    /// The first time at which a record of a side comes out without a partner.
    fn due(&self, side: usize, time: i64) -> i64 {
        time + self.sides[side].reach + self.grace + 1
    }
}

struct Join<K, L, R, W> {
    layout: Layout,
    join: Joiner<L, R, W>,
    out: Out<K, W>,
    node: usize,
}

/// Calls the joiner with a record of one side and a partner from the other, in the right order.
type Orient<L, R, W, Own, Other> = fn(&Joiner<L, R, W>, Option<&Own>, Option<&Other>) -> Option<W>;

impl<K: Key, L: Stored, R: Stored, W: Data> Join<K, L, R, W> {
    fn send(&self, key: Option<&K>, value: Option<W>, timestamp: i64, task: &mut Task<'_>) -> Flow {
        value.map_or(Ok(()), |value| {
            self.out.send(Record { key: key.cloned(), value, timestamp }, task)
        })
    }

    fn add<Own: Stored, Other: Stored>(
        &self,
        side: usize,
        Record { key, value, timestamp: time }: Record<K, Own>,
        task: &mut Task<'_>,
        join: Orient<L, R, W, Own, Other>,
    ) -> Flow {
        let (layout, own, other) =
            (&self.layout, self.layout.sides[side], self.layout.sides[1 - side]);
        let now = task.observe(layout.time, time);
        self.release(task)?;
        let Some(key) = &key else {
            return match own.kept {
                true => self.send(None, join(&self.join, Some(&value), None), time, task),
                false => task.drop_record(DropReason::NullKey),
            };
        };
        let (newest, mut matched) = (task.clocks[other.newest], false);
        let times = (
            (time - other.reach).max(task.time(other.newest) - layout.retention + 1),
            (time + own.reach).min(newest),
        );
        other.records.visit(key, times, task, &mut |partner_time, sequence, partner, task| {
            let partner = Reader(partner)
                .value()
                .map_err(|error| task.corrupt(other.records.store, error))?;
            let joined = join(&self.join, Some(&value), Some(&partner));
            if let Some(unmatched) = layout.unmatched.filter(|_| other.kept) {
                unmatched.remove(
                    layout.due(1 - side, partner_time),
                    &sequence.to_be_bytes(),
                    task,
                )?;
            }
            matched = true;
            self.send(Some(key), joined, time.max(partner_time), task)
        })?;

        let oldest = task.observe(own.newest, time) - layout.retention + 1;
        task.open.expire(own.records.store, oldest);
        let sequence = if time >= oldest {
            own.records.put(key, time, &value, task)?
        } else {
            task.next_sequence()
        };
        let due = layout.due(side, time);
        match layout.unmatched.filter(|_| own.kept && !matched) {
            Some(_) if due <= now => {
                self.send(Some(key), join(&self.join, Some(&value), None), time, task)
            }
            Some(unmatched) => {
                let mut row = task.buffer();
                row.push(side as u8);
                put_time(&mut row, time);
                put_sized(&mut row, key);
                put_value(&mut row, &value).map_err(failed)?;
                unmatched.push(due, &sequence.to_be_bytes(), &row, task);
                task.recycle(row);
                Ok(())
            }
            None if time < oldest && !matched => task.drop_record(DropReason::Late),
            None => Ok(()),
        }
    }

    /// Passes on the records whose wait for a partner has ended.
    fn release(&self, task: &mut Task<'_>) -> Flow {
        let Some(unmatched) = self.layout.unmatched else {
            return Ok(());
        };
        unmatched.release(task.time(self.layout.time), task, &mut |_, row, task| {
            let read = || {
                let mut row = Reader(row);
                let (side, time, key) = (row.take(1)?[0], row.time()?, K::decode(row.sized()?)?);
                let sides =
                    if side == 0 { (Some(row.value()?), None) } else { (None, Some(row.value()?)) };
                Ok((key, sides, time))
            };
            let (key, (left, right), time) =
                read().map_err(|error| task.corrupt(unmatched.0, error))?;
            // A panic must not end the loop, or the rows after this one would wait for a restart.
            match catch(|| Ok((self.join)(left.as_ref(), right.as_ref()))) {
                Ok(joined) => self.send(Some(&key), joined, time, task),
                Err(fault) => task.handle(self.node, fault),
            }
        })
    }
}
