//! A target in memory. It has transactions and, like MySQL, DDL outside them. It has no guard of its own.

use std::collections::{BTreeMap, BTreeSet};

use odeon_connect::{ConnectError, Result};
use odeon_connect_cdc::copy::digest::{Column, Digest};
use odeon_connect_cdc::copy::wire::Shape;
use odeon_connect_sql::direct::Input;

use super::Rows;
use crate::sink::copier::Target;
use crate::sink::state::{Presence, State};

/// A value that the target rejects, and one that it stores as 0.
pub(super) const REJECTED: i64 = -1;
pub(super) const ROUNDED: i64 = -2;

#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Database {
    pub(super) presence: Presence,
    /// Another table takes the copy's name just before the next transaction.
    pub(super) is_being_replaced: bool,
    pub(super) obstacle: Option<String>,
    pub(super) rows: Rows,
    pub(super) marks: BTreeMap<u64, BTreeSet<i64>>,
    /// A key that the marks cannot hold.
    pub(super) unmarkable: Option<i64>,
    pub(super) state: State,
    /// The keys that repairs have deleted.
    pub(super) deleted: Vec<i64>,
}

pub(super) struct Session<'a> {
    stored: &'a mut Database,
    transaction: Option<Database>,
    /// A key and a value. A delete has no value, and a truncation neither.
    bound: Vec<(Option<i64>, Option<i64>)>,
    crash_after: Option<u64>,
}

pub(super) fn digest(key: i64, value: i64) -> Digest {
    Digest { key: key as u64, row: ((key << 32) ^ value) as u64, columns: vec![] }
}

impl Database {
    fn unmarked(&self, pass: u64) -> Vec<i64> {
        let is_marked = |key: &i64| self.marks.get(&pass).is_some_and(|marks| marks.contains(key));
        self.rows.keys().copied().filter(|key| !is_marked(key)).collect()
    }
}

impl<'a> Session<'a> {
    pub(super) fn new(stored: &'a mut Database, crash_after: Option<u64>) -> Self {
        Self { stored, transaction: None, bound: Vec::new(), crash_after }
    }

    /// What the next operation sees, unless the session fails here.
    fn view(&mut self) -> Result<&mut Database> {
        if let Some(left) = &mut self.crash_after {
            *left = left.checked_sub(1).ok_or_else(|| ConnectError::retriable("crash"))?;
        }
        Ok(self.transaction.as_mut().unwrap_or(&mut *self.stored))
    }

    fn ddl(&mut self) -> Result<&mut Database> {
        assert!(self.transaction.is_none(), "this would commit the open transaction");
        self.view()
    }

    fn keys(&self, indexes: &[usize]) -> Vec<i64> {
        indexes.iter().map(|index| self.bound[*index].0.unwrap()).collect()
    }
}

impl Target for Session<'_> {
    const PAGE_ROWS: u64 = 2;

    async fn presence(&mut self, _: bool) -> Result<Presence> {
        Ok(self.view()?.presence)
    }

    async fn obstacle(&mut self) -> Result<Option<String>> {
        Ok(self.view()?.obstacle.clone())
    }

    async fn create(&mut self, _: &Shape) -> Result<Option<String>> {
        let database = self.ddl()?;
        (database.presence, database.rows) = (Presence::Own, Rows::new());
        Ok(None)
    }

    async fn start(&mut self, pass: u64, _: &Shape) -> Result<Vec<String>> {
        self.ddl()?.marks.entry(pass).or_default();
        Ok(Vec::new())
    }

    async fn has_marks(&mut self, pass: u64) -> Result<bool> {
        Ok(self.view()?.marks.contains_key(&pass))
    }

    async fn drop_marks(&mut self, pass: u64) -> Result<()> {
        self.ddl()?.marks.remove(&pass);
        Ok(())
    }

    async fn bind(&mut self, _: &Shape, rows: &[Input<'_>]) -> Result<()> {
        let bound = rows.iter().map(|input| match input {
            Input::Row(row, _) => (row[0].as_i64(), row[1].as_i64()),
            Input::Key(key) => (key[0].as_i64(), None),
            Input::Truncate => (None, None),
        });
        self.bound = bound.collect();
        assert_eq!(self.ddl()?.presence, Presence::Own, "this could alter another table");
        Ok(())
    }

    async fn begin(&mut self) -> Result<u64> {
        if self.ddl()?.is_being_replaced {
            self.stored.presence = Presence::Foreign;
        }
        self.transaction = Some(self.stored.clone());
        Ok(self.stored.state.version)
    }

    async fn write(&mut self, indexes: &[usize]) -> Result<u64> {
        let mut rejected = 0;
        for index in indexes {
            let (row, rows) = (self.bound[*index], &mut self.view()?.rows);
            match row {
                (_, Some(REJECTED)) => rejected += 1,
                (Some(key), Some(value)) => _ = rows.insert(key, value.max(0)),
                (Some(key), None) => _ = rows.remove(&key),
                (None, _) => rows.clear(),
            }
        }
        Ok(rejected)
    }

    async fn mark(&mut self, pass: u64, indexes: &[usize]) -> Result<u64> {
        let (mut keys, database) = (self.keys(indexes), self.view()?);
        keys.retain(|key| Some(*key) != database.unmarkable);
        database.marks.entry(pass).or_default().extend(&keys);
        Ok((indexes.len() - keys.len()) as u64)
    }

    async fn digests(&mut self, _: &[Column], indexes: &[usize]) -> Result<Vec<Digest>> {
        let (keys, database) = (self.keys(indexes), self.view()?);
        Ok(keys.iter().filter_map(|key| Some(digest(*key, *database.rows.get(key)?))).collect())
    }

    async fn count(&mut self, pass: u64) -> Result<(u64, u64)> {
        let database = self.view()?;
        Ok((database.rows.len() as u64, database.unmarked(pass).len() as u64))
    }

    async fn delete(&mut self, pass: u64, limit: u64) -> Result<u64> {
        let database = self.view()?;
        let mut keys = database.unmarked(pass);
        keys.truncate(limit as usize);
        database.rows.retain(|key, _| !keys.contains(key));
        database.deleted.extend(&keys);
        Ok(keys.len() as u64)
    }

    async fn commit(&mut self, state: &State) -> Result<()> {
        self.view()?.state = state.clone();
        *self.stored = self.transaction.take().unwrap();
        Ok(())
    }
}
