//! The edge's identity and address over time: certificate renewal, a changing advertised address, and deregistration.

use std::sync::atomic::Ordering;
use std::time::Duration;

use base::{Role, WallMs};
use mesh::{ConnectionPurpose, MeshError};
use runtime::StopHandle;
use serde::de::DeserializeOwned;
use wire::control::{CertificateExpiries, NodeAddr};
use wire::exchange::{DEREGISTRATION, Exchange, RENEWAL};
use wire::identity::IdentityRequest;

use super::{AttachOutcome, ControlClient, ControlError, RECONNECT_BACKOFF, Retry};

/// Interval at which an advertised name is resolved again.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(2);
/// Timeout of one request to one central node, which may wait for an election.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(12);

impl ControlClient {
    /// Applies central's revocations, renews the certificate, and follows the advertised name.
    pub(super) async fn maintain_identity(&self) -> ! {
        let endpoint = self.links.endpoint();
        let renew = || self.request(&RENEWAL, IdentityRequest::Renew);
        let report = |at: WallMs| {
            self.options.certificate_expiry.set(i64::try_from(at.as_millis() / 1_000).unwrap_or(i64::MAX));
            let listener = self.options.listener_certificates.first_expiry();
            self.session.set_certificates(CertificateExpiries { node: Some(at), listener });
        };
        tokio::select! {
            biased;
            never = self.follow_directory() => never,
            never = endpoint.credentials().keep_renewed(endpoint.directory(), renew, report) => never,
            never = self.follow_advertised_name() => never,
        }
    }

    async fn follow_directory(&self) -> ! {
        loop {
            if let Some((stamp, directory)) = self.session.next_directory().await {
                self.links.endpoint().directory().install(stamp, directory);
            }
        }
    }

    /// While the name has never resolved, the edge advertises `0.0.0.0`, which central replaces with the address that it sees.
    async fn follow_advertised_name(&self) -> ! {
        let name = &self.options.advertise;
        if name.address().is_some() {
            std::future::pending::<!>().await;
        }
        let mut was_failing = false;
        loop {
            let found = self.links.endpoint().resolve(&name.host, name.port).await;
            match &found {
                Ok(found) => self.session.advertise_one_of(found),
                Err(_) if was_failing => {}
                Err(error) => tracing::warn!(%error, "cannot resolve `mesh.advertise`; retrying"),
            }
            was_failing = found.is_err();
            self.host.sleep(RESOLVE_INTERVAL).await;
        }
    }

    /// Completes a final stop: attaches again until central has all credit and receipts, then leaves the registry.
    /// Central itself takes a removed edge out of it.
    pub(super) async fn finish_final_stop(&self) -> Result<(), ControlError> {
        self.session.leave();
        let (_never, running) = StopHandle::new();
        let deregistering = async {
            let mut retry = Retry { backoff: Duration::ZERO, was_refused: true };
            while !self.session.is_settled() {
                match self.attach(&running, None, Some(retry)).await {
                    AttachOutcome::End(Err(error)) => return Err(error),
                    _other => retry.backoff = RECONNECT_BACKOFF.first,
                }
            }
            if !self.options.deregister {
                return Ok(false);
            }
            loop {
                let has_bucket = self.options.has_bucket;
                let request = IdentityRequest::Deregister { boot: self.session.boot(), has_bucket };
                match self.request(&DEREGISTRATION, request).await {
                    Ok(is_removed) => return Ok(is_removed),
                    Err(why) => tracing::debug!(%why, "failed to deregister; retrying"),
                }
                self.host.sleep(RECONNECT_BACKOFF.cap).await;
            }
        };
        let finished = self.host.timeout(self.options.final_stop_timeout, deregistering).await;
        // The process exits with the error of its removal, which would hide this one.
        if self.options.is_removed.load(Ordering::Relaxed) && !self.session.is_settled() {
            tracing::warn!(
                "central did not receive all credit and receipts of this removed edge; see `portolan budgets leases lost`"
            );
        }
        match finished {
            Ok(Ok(true)) => tracing::info!("the edge is deregistered"),
            Ok(Err(error)) => return Err(error),
            Err(runtime::Elapsed) if !self.session.is_settled() => return Err(ControlError::Unsettled),
            Ok(Ok(false)) if !self.options.deregister => {}
            Ok(Ok(false)) | Err(runtime::Elapsed) => {
                tracing::warn!(
                    "all credit and receipts are at central, but the edge stays listed, as the last one with a bucket always does; see `portolan nodes delete`"
                );
            }
        }
        Ok(())
    }

    /// Asks the central nodes in turn, connected ones first, until one succeeds. The error is the last one's.
    async fn request<T: DeserializeOwned>(
        &self,
        exchange: &Exchange<IdentityRequest, Result<T, String>>,
        request: IdentityRequest,
    ) -> Result<T, String> {
        let nodes = self.session.snapshots().nodes();
        let mut centrals: Vec<&NodeAddr> = nodes.iter().filter(|node| node.role == Role::Central).collect();
        centrals.sort_by_cached_key(|node| self.links.live(&node.name).is_none());
        let mut last = "no central node is known".to_owned();
        for node in centrals {
            last = match self.host.timeout(REQUEST_TIMEOUT, self.request_at(node, exchange, request)).await {
                Ok(Ok(Ok(response))) => return Ok(response),
                Ok(Ok(Err(why))) => why,
                Ok(Err(error)) => error.to_string(),
                Err(runtime::Elapsed) => format!("{} did not respond", node.name),
            };
        }
        Err(last)
    }

    /// Uses a new connection, because central renews the certificate that the handshake presented.
    async fn request_at<T: DeserializeOwned>(
        &self,
        node: &NodeAddr,
        exchange: &Exchange<IdentityRequest, Result<T, String>>,
        request: IdentityRequest,
    ) -> Result<Result<T, String>, MeshError> {
        let connection = self.links.endpoint().connect_node(node, None, ConnectionPurpose::Calls).await?;
        Ok(connection.send_request(exchange, &request).await?.0)
    }
}
