//! The mesh's account at the CA.

use base::base64;
use central_core::acme::{AcmeAccount, AcmeChange};
use instant_acme::{Account, AccountBuilder, ExternalAccountKey, NewAccount};

use super::CertificateIssuer;
use super::client::OrderError;
use super::config::ExternalAccount;
use super::keys::account_owner;

impl CertificateIssuer {
    /// The stored account, or a new one if none is stored for the configured CA and external account.
    pub(super) async fn account(&mut self) -> Result<Account, OrderError> {
        let external_id = self.config.external_account.as_ref().map(|external| external.key_id.clone());
        let stored = self.state.account.clone();
        let stored = stored
            .filter(|stored| stored.directory == self.config.directory && stored.external_id == external_id);
        let account = match stored {
            Some(stored) => self.resume_account(stored).await,
            None => self.register(external_id).await,
        };
        // The long backoff is for the rate limits on validations and certificates.
        account.map_err(|error| match error {
            OrderError::Rejected(why) => OrderError::Temporary(why),
            other => other,
        })
    }

    async fn resume_account(&mut self, stored: AcmeAccount) -> Result<Account, OrderError> {
        let opened = self.keys.open(&account_owner(), &stored.credentials).ok();
        let credentials = opened
            .and_then(|json| serde_json::from_str(&json).ok())
            .ok_or_else(|| OrderError::UnknownAccount("the account's key cannot be read".to_owned()))?;
        let account = self.builder().from_credentials(credentials).await?;
        let contacts = self.config.contacts.clone();
        if stored.contacts != contacts {
            account.update_contacts(&contacts.iter().map(String::as_str).collect::<Vec<_>>()).await?;
            self.commit(AcmeChange::Account(Some(AcmeAccount { contacts, ..stored }))).await?;
        }
        Ok(account)
    }

    async fn register(&mut self, external_id: Option<String>) -> Result<Account, OrderError> {
        let external = match &self.config.external_account {
            Some(external) => Some(self.external_key(external).await.map_err(OrderError::Temporary)?),
            None => None,
        };
        let directory = self.config.directory.clone();
        let contacts = self.config.contacts.clone();
        let contact: Vec<&str> = contacts.iter().map(String::as_str).collect();
        let request =
            NewAccount { contact: &contact, terms_of_service_agreed: true, only_return_existing: false };
        let (account, credentials) =
            self.builder().create(&request, directory.clone(), external.as_ref()).await?;
        let json = serde_json::to_string(&credentials).map_err(instant_acme::Error::from)?;
        let credentials = self.seal(&account_owner(), &json)?;
        self.commit(AcmeChange::Account(Some(AcmeAccount { directory, external_id, contacts, credentials })))
            .await?;
        tracing::info!(account = ?account.id(), "registered an ACME account");
        Ok(account)
    }

    async fn external_key(&self, external: &ExternalAccount) -> Result<ExternalAccountKey, String> {
        let source = &external.key;
        let text = source.read(&self.host).await.map_err(|why| format!("cannot read {why}"))?;
        let key = decode_key(&text)
            .ok_or_else(|| format!("{source} must hold the external account's HMAC key in Base64"))?;
        Ok(ExternalAccountKey::new(external.key_id.clone(), &key))
    }

    fn builder(&self) -> AccountBuilder {
        Account::builder_with_http(Box::new(self.client.clone()))
    }
}

/// Accepts both Base64 alphabets, with or without padding.
fn decode_key(text: &str) -> Option<Vec<u8>> {
    let digits = text.trim_start_matches('\u{feff}').trim().trim_end_matches('=');
    let digits = digits.replace('+', "-").replace('/', "_");
    base64::decode_url(digits.as_bytes()).ok().filter(|key| !key.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_external_key_is_read_as_it_is_commonly_saved() {
        for text in ["-_8", "+/8=\r\n", "\u{feff}-_8=\n"] {
            assert_eq!(decode_key(text), Some(vec![0xfb, 0xff]), "{text:?}");
        }
        assert_eq!((decode_key("\n"), decode_key("not a key")), (None, None));
    }
}
