//! Calls durable actors in a test, with the records that a real caller writes and reads.

use super::{Driver, RawRecord};
use crate::durable::wire::{REPLY_TO, decode_reply};
use crate::{AskError, Durable, DurableActor, RecordHeader};

impl Driver {
    /// Sends a command to a durable actor and returns its reply. Commands that the actor sends are handled too.
    ///
    /// # Errors
    /// As [`Caller::ask`](crate::Caller::ask). The outcome is unknown if the driver is paused or a task has stopped.
    pub fn ask<A: DurableActor>(
        &mut self,
        actors: &Durable<A>,
        key: impl Into<A::Key>,
        command: A::Command,
    ) -> Result<A::Reply, AskError> {
        let topic = actors.commands();
        let record = self.encode(&topic, Some(&key.into()), Some(&command), self.now);
        let record = RawRecord {
            headers: vec![RecordHeader::new(REPLY_TO, "0:driver")],
            ..record.map_err(|error| AskError::NotSent(error.to_string()))?
        };
        let replies = self
            .send_raw(&topic.name, record)
            .and_then(|()| self.read_raw(&actors.replies()));
        let reply = replies
            .map_err(|error| AskError::OutcomeUnknown(error.to_string()))?
            .pop();
        let reply = reply.and_then(|reply| reply.value).filter(|_| !self.paused);
        decode_reply(
            &reply.ok_or_else(|| AskError::OutcomeUnknown("the driver is paused".to_owned()))?,
        )
    }
}
