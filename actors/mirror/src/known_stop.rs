//! The values of [`ERROR`] that the mirror acts on. It only reports any other value.
//!
//! Every release stores and recognizes the same texts, so they must not change.

use odeon_model::config::ConfigMap;
use odeon_model::mirror::{ERROR, MirrorStop};

use crate::remedy::STANDBY_RECREATED;

/// Why a copy is stopped, if that is a step of a procedure or calls for one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum KnownStop {
    /// A failback keeps copiers away from a topic that it writes.
    Saving,
    /// A failback holds a topic of the standby.
    Held,
    /// A copier is checking that a topic of the target was never written.
    Fenced,
    /// The standby's topic was recreated during a failback.
    StandbyRecreated,
}

impl KnownStop {
    const ALL: [Self; 4] = [Self::Saving, Self::Held, Self::Fenced, Self::StandbyRecreated];

    /// Reads a topic's own settings.
    pub(crate) fn of(settings: &ConfigMap) -> Option<Self> {
        Self::decode(settings.get(ERROR)?)
    }

    pub(crate) fn decode(text: &str) -> Option<Self> {
        let stop = MirrorStop::decode(text);
        Self::ALL.into_iter().find(|known| known.stop() == stop)
    }

    pub(crate) fn encode(self) -> String {
        self.stop().encode()
    }

    pub(crate) const fn stop(self) -> MirrorStop<'static> {
        match self {
            Self::Saving => MirrorStop::new(
                "a failback is saving its records",
                "if `odeon mirror failback --execute` is not running, run it again",
            ),
            Self::Held => MirrorStop::new(
                "a failback is returning it to the primary",
                "unless `odeon mirror failback` is still running, run it again",
            ),
            Self::Fenced => {
                MirrorStop::new("the copier is checking that the topic is empty", "run the copier")
            }
            Self::StandbyRecreated => {
                MirrorStop::new("the source's topic was deleted and recreated", STANDBY_RECREATED)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_texts_of_earlier_releases_are_written_and_recognized() {
        let stored = [
            "a failback is saving its records. Remedy: if `odeon mirror failback --execute` is not running, run it \
             again",
            "a failback is returning it to the primary. Remedy: unless `odeon mirror failback` is still running, run \
             it again",
            "the copier is checking that the topic is empty. Remedy: run the copier",
            "the source's topic was deleted and recreated. Remedy: run `odeon mirror failback` again, which saves the \
             earlier topic's records and then replaces it",
        ];
        for (known, text) in KnownStop::ALL.into_iter().zip(stored) {
            assert_eq!(known.encode(), text);
            assert_eq!(KnownStop::decode(text), Some(known));
            assert_eq!(KnownStop::decode(known.stop().cause), None);
        }
    }
}
