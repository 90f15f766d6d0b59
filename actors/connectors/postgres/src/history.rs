//! The server's system identifier and timelines.
//!
//! A promoted standby starts a new timeline where its log ends, and reuses the LSNs that the old primary wrote after
//! that. An LSN therefore names a point in the log only together with its timeline.

use odeon_connect::{ConnectError, Result};

use crate::position::Lsn;
use crate::session::Session;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Timeline {
    /// The system identifier, which a server shares with its standbys and backups.
    pub(crate) system: String,
    pub(crate) id: u32,
    /// Where it branched off, or zero if that is unknown. Two standbys that are both promoted may get the same id.
    pub(crate) start: Lsn,
}

#[derive(Debug)]
pub(crate) struct History {
    /// The oldest first.
    earlier: Vec<Timeline>,
    current: Timeline,
}

impl History {
    /// Reads the history through a replication session that is not in a transaction.
    pub(crate) async fn read(session: &mut Session) -> Result<Self> {
        let (system, id) = identify(session).await?;
        if id == 1 {
            return Self::parse(&system, id, "");
        }
        let file = match session.query(&format!("TIMELINE_HISTORY {id}")).await {
            // A server that was restored without the file knows only its present timeline.
            Err(error) if error.sql_state() == Some("58P01") => {
                session.drain().await?;
                None
            }
            rows => rows?.concat().pop(),
        };
        Self::parse(&system, id, &file.unwrap_or_default())
    }

    /// Reads the history again if the server has changed its timeline.
    pub(crate) async fn refresh(&mut self, session: &mut Session) -> Result<()> {
        if identify(session).await?.1 != self.current.id {
            *self = Self::read(session).await?;
        }
        Ok(())
    }

    /// Each line of the history file of timeline `id` has an earlier timeline, its end, and a reason.
    fn parse(system: &str, id: u32, file: &str) -> Result<Self> {
        let timeline = |id, start| Timeline { system: system.to_owned(), id, start };
        let mut earlier = Vec::new();
        let mut start = Lsn::default();
        for line in
            file.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'))
        {
            let mut fields = line.split_whitespace();
            let (Some(Ok(id)), Some(end)) = (fields.next().map(str::parse), fields.next()) else {
                return Err(ConnectError::fatal(format!(
                    "the server's timeline history has the invalid line {line:?}"
                )));
            };
            earlier.push(timeline(id, start));
            start = Lsn::try_from(end.to_owned())?;
        }
        Ok(Self { earlier, current: timeline(id, start) })
    }

    fn timelines(&self) -> impl Iterator<Item = &Timeline> {
        self.earlier.iter().chain([&self.current])
    }

    /// The timeline that wrote the log just before `lsn`.
    pub(crate) fn at(&self, lsn: Lsn) -> &Timeline {
        let mut ended = std::iter::zip(&self.earlier, self.timelines().skip(1));
        ended.find(|(_, next)| lsn <= next.start).map_or(&self.current, |(timeline, _)| timeline)
    }

    pub(crate) fn has_system_of(&self, timeline: &Timeline) -> bool {
        timeline.system == self.current.system
    }

    /// Why the server's log is not that of `read` up to `lsn`, if it is not.
    pub(crate) fn divergence(&self, read: &Timeline, lsn: Lsn) -> Option<String> {
        if !self.has_system_of(read) {
            return Some(format!(
                "the position is from the system {}, but this is another server, with the system identifier {}",
                read.system, self.current.system
            ));
        }
        let is_same = |own: &Timeline| {
            own.id == read.id
                && (own.start == read.start || own.start.min(read.start) == Lsn::default())
        };
        let mut later = self.timelines().skip_while(|own| !is_same(own));
        if later.next().is_none() {
            return Some(format!(
                "the position is on a timeline {} that is not in the history of the server's timeline {}",
                read.id, self.current.id
            ));
        }
        let next = later.next().filter(|next| next.start < lsn)?;
        Some(format!(
            "the server's timeline {} branched off at {}, but the connector has read timeline {} up to {lsn}, so a \
             standby was promoted that lacked changes (synchronized_standby_slots prevents that)",
            next.id, next.start, read.id
        ))
    }
}

/// The system identifier and the present timeline.
async fn identify(session: &mut Session) -> Result<(String, u32)> {
    match &session.query("IDENTIFY_SYSTEM").await?.concat()[..] {
        [system, id, ..] => Ok((system.clone(), id.parse()?)),
        _ => Err(ConnectError::retriable("PostgreSQL did not identify its system")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str =
        "1\t0/100\tno recovery target specified\n\n# a comment\n3\t0/200\tbefore 2026-01-01\n";

    #[test]
    fn a_position_is_valid_up_to_the_point_where_the_server_left_its_timeline() {
        let history = History::parse("7", 4, FILE).unwrap();
        assert_eq!([0x100, 0x101, 0x200, 0x201].map(|lsn| history.at(Lsn(lsn)).id), [1, 3, 3, 4]);
        let diverges = |system: &str, id, start, lsn| {
            let read = Timeline { system: system.into(), id, start: Lsn(start) };
            history.divergence(&read, Lsn(lsn)).is_some()
        };
        assert!(!diverges("7", 1, 0, 0x100) && diverges("7", 1, 0, 0x101));
        assert!(!diverges("7", 3, 0x100, 0x200) && !diverges("7", 4, 0x200, 0x900));
        assert!(diverges("8", 1, 0, 0x50), "another system");
        assert!(diverges("7", 2, 0x80, 0x90), "an abandoned timeline");
        assert!(diverges("7", 4, 0x180, 0x900), "another standby with the same id");
        assert!(diverges("7", 5, 0x300, 0x900), "the old primary is back");
        assert!(History::parse("7", 2, "1").is_err());
    }
}
