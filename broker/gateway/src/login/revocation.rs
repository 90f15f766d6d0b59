//! Notices that the SCRAM user or the delegation token of a login has been removed from the cluster's metadata.
//!
//! A new password revokes nothing, so that clients can change over to it one by one.

use std::future::pending;
use std::pin::Pin;
use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use odeon_metadata::MetadataImage;
use odeon_security::sasl::{Mechanism, ScramHash};

use super::ListenerSasl;
use crate::context::GatewayState;

impl ListenerSasl {
    /// Whether a user has a credential for one of this listener's SCRAM mechanisms.
    pub(crate) fn has_scram_user(&self, image: &MetadataImage, user: &str) -> bool {
        let mut enabled =
            ScramHash::ALL.into_iter().filter(|hash| self.settings.has(Mechanism::Scram(*hash)));
        enabled.any(|hash| image.scram_credential(hash.code(), user).is_some())
    }
}

/// The future removal of a credential. The default never happens.
///
/// The set polls its one future only after the metadata has changed, so busy connections share no lock.
#[derive(Default)]
pub(crate) struct Revocation(FuturesUnordered<Pin<Box<dyn Future<Output = ()> + Send + Sync>>>);

impl Revocation {
    /// Watches the user `name`, or the token with that id.
    pub(crate) fn of(
        gateway: &GatewayState,
        sasl: Arc<ListenerSasl>,
        name: String,
        is_token: bool,
    ) -> Self {
        let (mut image, this) = (gateway.node.image.clone(), Self::default());
        this.0.push(Box::pin(async move {
            let is_removed = |image: &MetadataImage| match is_token {
                true => image.delegation_token(&name).is_none(),
                false => !sasl.has_scram_user(image, &name),
            };
            if image.wait_for(is_removed).await.is_err() {
                // The node is stopping, and closes its connections itself.
                pending::<()>().await;
            }
        }));
        this
    }

    /// Waits for the removal. Cancel safe.
    pub(crate) async fn wait(&mut self) {
        if self.0.next().await.is_none() {
            pending::<()>().await;
        }
    }
}
