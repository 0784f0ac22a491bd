//! One order, from its creation to the certificate.
//!
//! Each step follows from the order's status at the CA and from the replicated record, so a new leader continues where
//! the last one stopped. The URL and the key are committed before the CA can issue anything, and the challenges before
//! the CA is asked to validate them.

use std::collections::BTreeSet;
use std::time::Duration;

use base::{Backoff, Name};
use central_core::acme::{CertificateSpec, IssuedChain, ManagedCertificate, PendingOrder, ValidationMethod};
use instant_acme::{
    Account, AuthorizationStatus, ChallengeStatus, ChallengeType, Identifier, NewOrder, Order, OrderStatus,
};
use wire::acme::ChallengeResponse;

use super::client::OrderError;
use super::keys::{self, LeafCertificate, certificate_owner};
use super::{CertificateIssuer, Lifetime};

/// First and longest interval between polls of an order, unless the CA asks for another.
const POLL_INTERVAL: Backoff = Backoff { first: Duration::from_millis(250), cap: Duration::from_secs(5) };

/// Longest token that is accepted from a CA; 43 characters are usual.
const MAX_TOKEN_LEN: usize = 256;

impl CertificateIssuer {
    /// Starts or continues the order of a certificate, and stores the result.
    pub(super) async fn order(&mut self, name: &Name) -> Result<(), OrderError> {
        let Some(certificate) = self.state.certificates.get(name).cloned() else { return Ok(()) };
        let account = self.account().await?;
        let (mut order, key) = match &certificate.order {
            Some(pending) => {
                tracing::info!(certificate = %name, "continuing the order of a listener certificate");
                let key = self.keys.open(&certificate_owner(name), &pending.key);
                let key = key.map_err(|error| OrderError::Rejected(error.to_string()))?;
                (account.order(pending.url.clone()).await?, key)
            }
            None => self.open_order(name, &certificate, &account).await?,
        };
        if order.state().status == OrderStatus::Pending {
            self.authorize(name, &certificate.spec, &mut order).await?;
        }
        if self.poll_while(&mut order, OrderStatus::Pending).await? == OrderStatus::Ready {
            let request = keys::signing_request(&key, &certificate.spec.request.domains);
            order.finalize_csr(&request.map_err(|error| OrderError::Rejected(error.to_string()))?).await?;
        }
        if self.poll_while(&mut order, OrderStatus::Processing).await? == OrderStatus::Invalid {
            return Err(OrderError::Rejected(failure_reason(&mut order).await));
        }
        let chain = order.certificate().await?.unwrap_or_default();
        self.store(name, certificate, chain, &key).await
    }

    /// Creates an order and commits it with a new key, which is also returned.
    async fn open_order(
        &mut self,
        name: &Name,
        certificate: &ManagedCertificate,
        account: &Account,
    ) -> Result<(Order, String), OrderError> {
        let request = &certificate.spec.request;
        let identifiers: Vec<_> = request.domains.iter().cloned().map(Identifier::Dns).collect();
        let plain = || match &request.profile {
            Some(profile) => NewOrder::new(&identifiers).profile(profile),
            None => NewOrder::new(&identifiers),
        };
        // A CA may exempt an order from its rate limits if it names the certificate that it replaces (RFC 9773, 5).
        let replaced =
            certificate.issued.as_ref().filter(|issued| issued.request.directory == request.directory);
        let order = match replaced.and_then(|issued| LeafCertificate::parse(&issued.chain)?.id) {
            Some(id) => match account.new_order(&plain().replaces(id)).await {
                Err(error) if is_about_replacement(&error) => account.new_order(&plain()).await?,
                other => other?,
            },
            None => account.new_order(&plain()).await?,
        };
        let key = keys::generate().map_err(OrderError::Temporary)?;
        let sealed = self.seal(&certificate_owner(name), &key)?;
        let pending = PendingOrder { url: order.url().to_owned(), key: sealed, challenges: Vec::new() };
        self.update(name, |certificate| certificate.order = Some(pending)).await?;
        Ok((order, key))
    }

    /// Publishes the challenges, waits until the edges answer them, and only then asks the CA to validate.
    async fn authorize(
        &mut self,
        name: &Name,
        spec: &CertificateSpec,
        order: &mut Order,
    ) -> Result<(), OrderError> {
        if order.state().authorizations.len() > spec.request.domains.len() {
            return Err(OrderError::Rejected(
                "the CA wants more authorizations than there are domains".to_owned(),
            ));
        }
        let challenges = challenge_responses(order, &spec.validation).await?;
        let locations: BTreeSet<_> = challenges.iter().map(|challenge| challenge.location.clone()).collect();
        if locations.is_empty() {
            return Ok(());
        }
        self.update(name, |certificate| {
            if let Some(pending) = &mut certificate.order {
                pending.challenges = challenges;
            }
        })
        .await?;
        tracing::info!(certificate = %name, "published the ACME challenges; waiting for the edges");
        self.delivery
            .wait_until_answered(&locations, self.state.version)
            .await
            .map_err(OrderError::Temporary)?;
        let mut authorizations = order.authorizations();
        while let Some(authorization) = authorizations.next().await {
            let mut authorization = authorization?;
            if authorization.status == AuthorizationStatus::Pending
                && let Some(mut challenge) = authorization.challenge(challenge_type(&spec.validation))
                && challenge.status == ChallengeStatus::Pending
            {
                challenge.set_ready().await?;
            }
        }
        Ok(())
    }

    /// Polls the order until its status is not `status`, and returns the new one. The caller limits the time.
    async fn poll_while(&self, order: &mut Order, status: OrderStatus) -> Result<OrderStatus, OrderError> {
        let mut interval = POLL_INTERVAL.first;
        while order.state().status == status {
            let asked = self.client.take_retry_after().unwrap_or_default();
            self.host.sleep(interval.max(asked.min(Duration::from_secs(3_600)))).await;
            interval = POLL_INTERVAL.after(interval);
            order.refresh().await?;
        }
        Ok(order.state().status)
    }

    async fn store(
        &mut self,
        name: &Name,
        earlier: ManagedCertificate,
        chain: String,
        key: &str,
    ) -> Result<(), OrderError> {
        let now = self.consensus.wall();
        let spec = earlier.spec;
        let leaf = LeafCertificate::check(&chain, key, &spec.request.domains, now)
            .map_err(|why| OrderError::Rejected(format!("the CA's certificate {why}")))?;
        let after = earlier.issued.map(|issued| issued.obtained.plus(Duration::from_millis(1)));
        let issued = IssuedChain {
            request: spec.request.clone(),
            chain,
            key: self.seal(&certificate_owner(name), key)?,
            obtained: now.max(after.unwrap_or_default()),
            expires: leaf.expires,
            renew_at: Lifetime { begins: leaf.begins, obtained: now, expires: leaf.expires }.renewal(None, 0),
            window: None,
        };
        let renewed =
            ManagedCertificate { issued: Some(issued), ..ManagedCertificate::configured(&spec, None) };
        self.update(name, |certificate| *certificate = renewed).await?;
        tracing::info!(certificate = %name, valid_for_s = leaf.expires.since(now).as_secs(), "obtained a listener certificate");
        Ok(())
    }
}

/// The responses for the authorizations that are not valid yet.
async fn challenge_responses(
    order: &mut Order,
    validation: &ValidationMethod,
) -> Result<Vec<ChallengeResponse>, OrderError> {
    let mut responses = Vec::new();
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        if authorization.status != AuthorizationStatus::Pending {
            continue;
        }
        let domain = authorization.identifier().to_string();
        let offered = authorization.challenge(challenge_type(validation));
        let Some(challenge) =
            offered.filter(|challenge| (1..=MAX_TOKEN_LEN).contains(&challenge.token.len()))
        else {
            return Err(OrderError::Rejected(format!(
                "the CA does not offer the configured `challenge` for {domain}"
            )));
        };
        let value = match validation {
            ValidationMethod::Dns { .. } => challenge.key_authorization().dns_value(),
            ValidationMethod::Http => challenge.key_authorization().as_str().to_owned(),
        };
        responses.push(ChallengeResponse {
            location: validation.location(&domain),
            token: challenge.token.clone(),
            value,
        });
    }
    Ok(responses)
}

const fn challenge_type(validation: &ValidationMethod) -> ChallengeType {
    match validation {
        ValidationMethod::Dns { .. } => ChallengeType::Dns01,
        ValidationMethod::Http => ChallengeType::Http01,
    }
}

/// Whether an order that named an earlier certificate may succeed without it: the CA has no renewal information,
/// ignored the field, or refused the order.
fn is_about_replacement(error: &instant_acme::Error) -> bool {
    match error {
        instant_acme::Error::Api(problem) => {
            matches!(OrderError::from(instant_acme::Error::Api(problem.clone())), OrderError::Rejected(_))
        }
        instant_acme::Error::Unsupported(_) => true,
        other => other.to_string().starts_with("replaces field mismatch"),
    }
}

/// The error of the first failed challenge, which says more than that of the order.
async fn failure_reason(order: &mut Order) -> String {
    let of_order = order.state().error.as_ref().and_then(|problem| problem.detail.clone());
    let mut authorizations = order.authorizations();
    while let Some(Ok(mut authorization)) = authorizations.next().await {
        if let Ok(state) = authorization.refresh().await
            && let Some(problem) = state.challenges.iter().find_map(|challenge| challenge.error.as_ref())
        {
            let detail = problem.detail.as_deref().or(problem.r#type.as_deref()).unwrap_or_default();
            return format!("the CA could not validate {}: {detail}", state.identifier());
        }
    }
    format!("the CA declared the order invalid: {}", of_order.as_deref().unwrap_or("it gave no reason"))
}
