//! What log lines call a group.

use corelog_base::GroupId;

use super::handle::Log;

impl Log {
    /// Log lines use this name from now on. It is not stored.
    pub fn set_name(&self, group: GroupId, name: String) {
        self.with(|c| {
            if let Some(state) = c.groups.get_mut(&group) {
                state.name = Some(name.into());
            }
        });
    }

    /// The name of its folder, until the owner has told a better one.
    pub(crate) fn name(&self, group: GroupId) -> String {
        self.with(|c| match c.groups.get(&group) {
            _ if group == GroupId::METADATA => "metadata".to_owned(),
            Some(state) => match &state.name {
                Some(name) => name.to_string(),
                None => format!("{}/{}", state.topic, state.partition),
            },
            None => "deleted".to_owned(),
        })
    }
}
