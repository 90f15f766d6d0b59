use odeon_connect::data::config;
use odeon_connect::{Access, Properties};

use super::*;
use crate::config::Config;
use crate::publication::{Publication, Published};

/// Published tables by OID, of which `a` and `b` are captured.
fn layout(tables: &[(u32, &str)]) -> Layout {
    let keys = ["database.hostname", "database.user", "database.dbname", "topic.prefix"];
    let mut properties: Properties = keys.into_iter().map(|key| (key.into(), "p".into())).collect();
    properties.insert("table.include.list".into(), "s.[ab]".into());
    let options =
        config::parse::<Config>(&properties).unwrap().options(&Access::default()).unwrap();
    let mut publication = Publication::default();
    publication.has_all_tables = true;
    let table = |&(oid, name): &(u32, &str)| {
        let name = TableName { schema: "s".into(), name: name.into() };
        publication.tables.insert(
            name.clone(),
            Published { name: name.clone(), columns: None, row_filter: None },
        );
        TableInfo { oid, name, ..TableInfo::default() }
    };
    Layout::new(&options, tables.iter().map(table).collect(), Some(publication))
}

fn inventory(is_unread: bool) -> Inventory {
    let mut inventory = Inventory::default();
    inventory.reset(&layout(&[(1, "a"), (2, "other")]), |_| is_unread);
    inventory
}

fn missing(inventory: &Inventory, tables: &[(u32, &str)]) -> Vec<u32> {
    let entries = inventory.review(&layout(tables)).into_iter();
    entries.filter_map(|(oid, entry)| (entry?.state == State::Missing).then_some(oid)).collect()
}

#[test]
fn renamed_and_swapped_tables_need_a_snapshot_and_new_ones_do_not() {
    let mut inventory = inventory(false);
    assert_eq!(missing(&inventory, &[(1, "b")]), [1]);
    assert_eq!(missing(&inventory, &[(1, "old"), (2, "a")]), [2]);
    assert!(missing(&inventory, &[(1, "a"), (3, "b")]).is_empty());
    inventory.observe(3, None);
    assert_eq!(missing(&inventory, &[(1, "a"), (3, "b")]), [3]);
}

#[test]
fn an_old_change_makes_a_table_stale_only_if_the_snapshot_read_it_after_ddl() {
    for (version, expected) in [(0, &[][..]), (7, &[1])] {
        let (mut inventory, mut later) = (inventory(true), layout(&[(1, "a")]));
        later.tables[0].version = version;
        let table = &later.tables[0];
        let entry = inventory.after_snapshot(&later, table, table);
        inventory.set(1, entry.clone());
        assert_eq!(inventory.after_snapshot(&later, table, table), None);
        assert!(missing(&inventory, &[(1, "a")]).is_empty());
        inventory.observe(1, entry);
        assert_eq!(missing(&inventory, &[(1, "a")]), expected);
    }
}

#[test]
fn the_stored_form_is_stable_and_a_corrupt_one_is_fatal() {
    let (mut inventory, mut batch) = (inventory(true), SourceBatch::new());
    inventory.store("p", &mut batch);
    let entry = json!({
        "schema": "s", "name": "a", "root": 1, "state": "missing", "is_partitioned": false, "columns": [], "key": [],
        "membership": [0, 0], "version": 0,
    });
    let mut pages = [Position {
        partition: json!({"tables_of": "p", "tables_page": 0}),
        offset: json!({"tables": json!({"1": entry, "2": null}).to_string()}),
    }];
    assert_eq!(batch.positions(), pages);
    assert_eq!(Inventory::load(&pages, "p").unwrap().tables, inventory.tables);
    pages[0].offset["tables"] = "{\"1\": 5}".into();
    assert!(Inventory::load(&pages, "p").unwrap_err().is_fatal());
}

#[test]
fn a_new_table_stays_new_until_it_is_read_and_other_partitions_are_stored() {
    let (mut inventory, mut batch) = (inventory(false), SourceBatch::new());
    let mut later = layout(&[(1, "a"), (2, "other"), (3, "b")]);
    later.tables[1].ancestors.push(TableName::default());
    later.tables[2].is_rewritten = true;
    for (oid, entry) in inventory.review(&later) {
        inventory.set(oid, entry);
    }
    inventory.set_other_parts(&later);
    inventory.store("p", &mut batch);
    assert_eq!(batch.positions()[0].offset["other_parts"], "[2]");
    let loaded = Inventory::load(batch.positions(), "p").unwrap();
    assert_eq!([1, 2, 3].map(|oid| loaded.is_new(oid)), [false, false, true]);
    assert_eq!([1, 2, 3].map(|oid| loaded.has_other_parent(oid)), [false, true, false]);
}
