//! The table of metrics in `docs/monitoring.md`, from the `/metrics` of a running node.

use super::page;
use crate::Node;

fn scrape() -> String {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let node = runtime
        .block_on(Node::builder().console(0).start())
        .unwrap();
    let url = format!("http://{}/metrics", node.console().unwrap());
    let direct = ureq::Agent::config_builder().proxy(None).build();
    let mut response = direct.new_agent().get(url).call().unwrap();
    let text = response.body_mut().read_to_string().unwrap();
    runtime.block_on(node.stop());
    text
}

#[test]
fn the_metrics_reference_is_current() {
    let text = scrape();
    let rows = text.lines().filter_map(|line| {
        let (name, help) = line.strip_prefix("# HELP ")?.split_once(' ')?;
        let prefix = format!("# TYPE {name} ");
        let kind = text.lines().find_map(|line| line.strip_prefix(&prefix));
        let kind = kind.expect("every metric has a type").to_owned();
        Some(vec![format!("`{name}`"), kind, help.to_owned()])
    });
    let table = page::table(&["Metric", "Type", "Description"], rows);
    page::assert_current("docs/monitoring.md", &[("metrics", table)]);
}
