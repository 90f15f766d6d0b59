//! Handles DescribeGroups, ListGroups and DeleteGroups. Only a group without members can be deleted.

use odeon_model::ErrorCode;

use super::Groups;
use crate::group::message::{DescribedGroup, GroupState, ListFilter, ListedGroup};
use crate::group::turn::{Effects, Now};

impl Groups {
    /// Describes a classic group. A group of another type is reported as not found.
    pub fn describe(&self, group_id: &str) -> DescribedGroup {
        match self.groups.get(group_id) {
            Some(group) if group.managed().is_none() => group.classic.describe(),
            _ => DescribedGroup {
                group_id: group_id.to_owned(),
                error: ErrorCode::GroupIdNotFound,
                state: GroupState::Dead,
                protocol_type: String::new(),
                protocol: String::new(),
                members: Vec::new(),
            },
        }
    }

    /// Lists the groups that match the filter, ordered by id.
    pub fn list(&self, filter: &ListFilter) -> Vec<ListedGroup> {
        fn passes(wanted: &[String], name: &str) -> bool {
            wanted.is_empty() || wanted.iter().any(|wanted| wanted.eq_ignore_ascii_case(name))
        }
        let listed = self.groups.iter().map(|(id, group)| {
            let (group_type, protocol_type) = group.kind();
            ListedGroup {
                group_id: id.to_string(),
                protocol_type: protocol_type.to_owned(),
                state: group.state(),
                group_type,
            }
        });
        listed
            .filter(|group| passes(&filter.types, group.group_type))
            .filter(|group| passes(&filter.states, group.state))
            .collect()
    }

    /// Deletes groups with their offsets, and returns an error code for each.
    pub fn delete(
        &mut self,
        now: Now,
        group_ids: &[String],
        effects: &mut Effects,
    ) -> Vec<(String, ErrorCode)> {
        let mut delete_one = |id: &String| {
            let error = self.with_group(id, now, effects, |group, turn| {
                if !group.is_empty() {
                    return ErrorCode::NonEmptyGroup;
                }
                group.delete(turn, id);
                ErrorCode::None
            });
            (id.clone(), error.unwrap_or(ErrorCode::GroupIdNotFound))
        };
        group_ids.iter().map(&mut delete_one).collect()
    }
}
