//! Calls durable actors in a test, with the records that a real caller writes and reads.

use serde::de::DeserializeOwned;

use super::{Driver, RawRecord};
use crate::durable::call::{Output, Service};
use crate::durable::wire::{REPLY_TO, REQUEST_ID, STRICT, decode_reply};
use crate::{AskError, Attempt, BoxError, Call, Durable, DurableActor, Error, RecordHeader};

impl Driver {
    /// Sends a command to a durable actor and returns its reply. Commands that the actor sends are handled too.
    ///
    /// # Errors
    /// As [`Caller::ask`](crate::Caller::ask). The outcome is unknown if the driver is paused, a task has stopped, or
    /// the actor replies later.
    pub fn ask<A: DurableActor>(
        &mut self,
        actors: &Durable<A>,
        key: impl Into<A::Key>,
        command: A::Command,
    ) -> Result<A::Reply, AskError> {
        self.request(actors, None, key.into(), command)
    }

    /// Like [`ask`](Self::ask), with a request id. Repeat it to get a reply that the actor gives later.
    ///
    /// # Errors
    /// As `ask`.
    pub fn ask_with_id<A: DurableActor>(
        &mut self,
        actors: &Durable<A>,
        id: &str,
        key: impl Into<A::Key>,
        command: A::Command,
    ) -> Result<A::Reply, AskError> {
        self.request(actors, Some(id), key.into(), command)
    }

    fn request<A: DurableActor>(
        &mut self,
        actors: &Durable<A>,
        id: Option<&str>,
        key: A::Key,
        command: A::Command,
    ) -> Result<A::Reply, AskError> {
        self.asks += 1;
        let address = format!("0:driver-{}", self.asks);
        let mut headers =
            vec![RecordHeader::new(REPLY_TO, address.clone()), RecordHeader::new(STRICT, "")];
        headers.extend(id.map(|id| RecordHeader::new(REQUEST_ID, id.to_owned())));
        let topic = actors.commands();
        let record = self.encode(&topic, Some(&key), Some(&command), self.now);
        let record =
            RawRecord { headers, ..record.map_err(|error| AskError::NotSent(error.to_string()))? };
        let replies =
            self.send_raw(&topic.name, record).and_then(|()| self.read_raw(&actors.replies()));
        let reply = replies
            .map_err(|error| AskError::OutcomeUnknown(error.to_string()))?
            .into_iter()
            .find(|reply| reply.key.as_deref() == Some(address.as_bytes()));
        let reply = reply.and_then(|reply| reply.value).filter(|_| !self.paused);
        let reason =
            if self.paused { "the driver is paused" } else { "the actor has not replied yet" };
        decode_reply(&reply.ok_or_else(|| AskError::OutcomeUnknown(reason.to_owned()))?)
    }

    /// Gives each running attempt of a call the result of `run`, in place of its service, and handles the commands that
    /// follow. Returns the number of attempts. After an error, the next attempt starts when
    /// [`advance_wall_clock`](Self::advance_wall_clock) passes its backoff. No attempt times out.
    ///
    /// # Errors
    /// The call is not declared, or a task has stopped.
    pub fn complete_calls<A: DurableActor, In: DeserializeOwned + 'static, Out: Send + 'static>(
        &mut self,
        call: &Call<A, In, Out>,
        mut run: impl FnMut(In, Attempt) -> Result<Out, BoxError>,
    ) -> Result<usize, Error> {
        let service =
            Service::find::<In, Out>(&self.topology.services, call.name).map_err(Error::Usage)?;
        let count = self.cluster()?.end_attempts(service, &mut |started| {
            let argument = serde_json::from_str(&started.argument).map_err(BoxError::from);
            let result = argument.and_then(|argument| run(argument, started.attempt.clone()));
            (started, result.map(|output| Box::new(output) as Output))
        });
        self.settle().map(|()| count)
    }
}
