//! The quorum's state machine, which publishes the committed image to the node.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use odeon_kernel::{View, Watch};
use odeon_metadata::{MetadataImage, Position, entry, snapshot};
use odeon_quorum::{SnapshotJob, StateMachine};

/// Called with the published image and the next one, before that is published. State that it derives from the image is
/// therefore never older than the image.
pub type ImageObserver = Box<dyn Fn(&MetadataImage, &MetadataImage) + Send + Sync>;

/// Applies committed entries to the image and publishes the result.
///
/// It panics on an entry or a snapshot that it cannot read, which stops the replica and the node. A node must not
/// continue with metadata that it does not understand.
pub struct ImageStateMachine {
    image: MetadataImage,
    view: View<MetadataImage>,
    observer: Option<ImageObserver>,
}

impl ImageStateMachine {
    /// Returns an empty state machine, and a watch on its image.
    pub fn new(cluster_id: Arc<str>) -> (Self, Watch<MetadataImage>) {
        let image = MetadataImage::new(cluster_id);
        let view = View::new(image.clone());
        let watch = view.watch();
        let observer = None;
        (Self { image, view, observer }, watch)
    }

    /// Sets the observer.
    #[must_use]
    pub fn observed_by(self, observer: Option<ImageObserver>) -> Self {
        Self { observer, ..self }
    }

    fn publish(&self) {
        if let Some(observer) = &self.observer {
            observer(&self.view.get(), &self.image);
        }
        self.view.publish(self.image.clone());
    }
}

impl StateMachine for ImageStateMachine {
    fn apply(&mut self, index: u64, term: u64, entry: &[u8]) {
        let records = match entry::decode(Bytes::copy_from_slice(entry)) {
            Ok(records) => records,
            Err(error) => panic!("entry {index}: {error}"),
        };
        let ignored = self.image.apply_entry(&records, Position { index, term });
        if ignored > 0 {
            tracing::warn!(
                index,
                ignored,
                "ignored metadata records that refer to unknown resources"
            );
        }
        self.publish();
    }

    fn snapshot(&self) -> Bytes {
        encode(&self.image)
    }

    fn snapshot_job(&self) -> SnapshotJob {
        let image = self.image.clone();
        Box::new(move || encode(&image))
    }

    fn restore(&mut self, index: u64, term: u64, bytes: &[u8]) {
        match snapshot::decode(Bytes::copy_from_slice(bytes)) {
            Ok(image) => self.image = image,
            Err(error) => panic!("the snapshot at {index}: {error}"),
        }
        self.image.set_position(Position { index, term });
        self.publish();
    }
}

fn encode(image: &MetadataImage) -> Bytes {
    snapshot::encode(image).expect("what was read from an entry can be written again")
}

impl fmt::Debug for ImageStateMachine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ImageStateMachine")
            .field("position", &self.image.position())
            .finish_non_exhaustive()
    }
}
