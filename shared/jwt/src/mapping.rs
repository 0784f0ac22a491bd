//! Maps a client's verified token to a tenant, an app and an end user.

use base::{TenantName, UserHash};
use wire::catalog::issuer::{AppChoice, ClientMapping};

use crate::{TokenError, VerifiedToken};

/// The caller that a token stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientIdentity<'a> {
    /// The mapping that decided.
    pub mapping: &'a ClientMapping,
    /// One of the mapping's `tenants`.
    pub tenant: &'a TenantName,
    /// The app's name. If a claim gave it, the app may not exist.
    pub app: &'a str,
    /// The end user's name; never blank.
    pub user: Option<&'a str>,
}

/// Applies the issuer's first mapping whose claims match. If that one fails, later ones are not tried.
///
/// # Errors
/// [`TokenError::Unmapped`].
pub fn map_client<'a>(token: &'a VerifiedToken<'a>) -> Result<ClientIdentity<'a>, TokenError> {
    identity(token).ok_or(TokenError::Unmapped)
}

fn identity<'a>(token: &'a VerifiedToken<'a>) -> Option<ClientIdentity<'a>> {
    let claims = &token.claims;
    let mut mappings = token.issuer.clients.iter();
    let mapping =
        mappings.find(|mapping| mapping.claims.iter().all(|(name, wanted)| claims.contains(name, wanted)))?;
    let tenant = match &mapping.tenant_claim {
        Some(claim) => mapping.tenants.get(claims.text(claim)?)?,
        None => mapping.tenants.first()?,
    };
    let app = match &mapping.app {
        AppChoice::Fixed(app) => app.as_str(),
        AppChoice::Claim(claim) => claims.text(claim)?,
    };
    let is_name = |user: &&str| !user.trim_ascii().is_empty() && user.len() <= UserHash::MAX_NAME_BYTES;
    let user = match &mapping.user_claim {
        Some(claim) => Some(claims.text(claim).filter(is_name)?),
        None => None,
    };
    Some(ClientIdentity { mapping, tenant, app, user })
}
