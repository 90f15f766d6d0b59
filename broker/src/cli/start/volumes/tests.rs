use super::*;

const OWN: &str = "/var/lib/odeon/odeon-data";
const CONFLUENT: &str = "/var/lib/kafka/data";

/// A container with the image's anonymous volume, and these mounts: `SOURCE POINT OPTIONS`.
fn container(mounted: &[&str], found: &[(&str, Contents)]) -> Volumes {
    let anonymous = format!("/volumes/{}/_data", "0a".repeat(32));
    let lines = ["/ / rw", "ANONYMOUS /var/lib/odeon rw"].iter().chain(mounted);
    let lines =
        Vec::from_iter(lines.map(|line| format!("2 1 8:1 {line} master:1 - ext4 /dev/sda rw")));
    Volumes {
        own: OWN.into(),
        mounts: mounts::parse(&lines.join("\n").replace("ANONYMOUS", &anonymous)),
        found: found.iter().map(|&(dir, contents)| (PathBuf::from(dir), contents)).collect(),
    }
}

#[test]
fn a_new_node_uses_the_mounted_volume() {
    let cases: [(&[&str], &str); 9] = [
        (&[], OWN),
        (&["/a /var/lib/kafka rw"], CONFLUENT),
        (&["/a /bitnami/kafka rw"], "/bitnami/kafka/data"),
        (&["/a /kafka rw"], "/kafka/kafka-logs"),
        (&["/a /kafka/kafka-logs-a rw"], "/kafka/kafka-logs-a"),
        (&["/a /kafka ro,relatime"], OWN),
        (&["/a /tmp rw", "/b /bitnami/kafka/config rw"], OWN),
        (&["ANONYMOUS /kafka rw", "/a /var/lib/odeon rw"], OWN),
        (&["ANONYMOUS /bitnami rw", "/a /kafka rw"], "/kafka/kafka-logs"),
    ];
    for (mounted, expected) in cases {
        let chosen = container(mounted, &[]).choose(false).unwrap();
        assert_eq!(chosen, Path::new(expected), "{mounted:?}");
    }
}

#[test]
fn existing_data_is_used_or_stops_the_start() {
    use Contents::{Kafka, Odeon, Unknown};
    let choose = |found: &[(&str, Contents)]| match container(&["/a /var/lib/kafka/data rw"], found)
        .choose(false)
    {
        Ok(dir) => dir.display().to_string(),
        Err(failure) => format!("{failure:?}"),
    };
    assert_eq!(choose(&[(OWN, Odeon)]), OWN);
    assert_eq!(choose(&[(OWN, Unknown)]), OWN);
    assert_eq!(choose(&[(OWN, Odeon), (CONFLUENT, Kafka)]), OWN);
    assert_eq!(choose(&[(OWN, Odeon), (CONFLUENT, Unknown)]), OWN);
    assert!(choose(&[(OWN, Odeon), (CONFLUENT, Odeon)]).contains("both"));
    assert!(choose(&[(CONFLUENT, Kafka)]).contains("topic adopt"));
    let two = choose(&[("/kafka/kafka-logs-a", Kafka), ("/kafka/kafka-logs-b", Kafka)]);
    assert!(two.contains("kafka-logs-b also holds"), "{two}");
}

#[test]
fn a_truncated_mount_table_never_yields_another_mount_point() {
    let line = r"2 1 8:1 / /my\040data rw - tmpfs none rw";
    assert!(mounts::parse(line)[0].is_temporary);
    for end in 0..=line.len() {
        for mount in mounts::parse(&line[..end]) {
            assert_eq!(mount.point, Path::new("/my data"));
        }
    }
}
