//! The key that signs requests to the bucket: from a file, from the environment, or else of the node's AWS role.

use std::path::{Path, PathBuf};
use std::time::Duration;

use base::Mono;
use edge_front::config::{BucketConfig, parse_key, signing_key};
use egress::{Credential, Egress};
use runtime::{Host, Lock};
use rusty_s3::Credentials;
use wire::catalog::{Auth, CloudIdentity, Sigv4};

/// The file is read again after this long, so that a key can be rotated without a restart.
const FILE_TTL: Duration = Duration::from_secs(10);

/// The configured sources of a key.
#[derive(Debug)]
pub(super) struct CredentialSource {
    file: Option<PathBuf>,
    /// The file's key, and when it was read.
    cached: Lock<Option<(Credentials, Mono)>>,
    identity: Option<Credential>,
}

impl CredentialSource {
    pub(super) fn new(config: &BucketConfig) -> Self {
        let scope = Sigv4 { region: config.location.0.region().to_owned(), service: "s3".to_owned() };
        let identity = Credential::new(Auth::Identity(CloudIdentity::Aws(scope)), "");
        Self {
            file: config.credential_file.clone(),
            cached: Lock::default(),
            identity: config.cloud_identity.then_some(identity),
        }
    }

    /// The error is a message for the operator.
    pub(super) async fn current(&self, host: &Host, egress: &Egress) -> Result<Credentials, String> {
        if let Some(file) = &self.file {
            return self.read_file(host, file).await;
        }
        let variables = host.environment();
        if let Some((id, secret)) =
            variables.get("AWS_ACCESS_KEY_ID").zip(variables.get("AWS_SECRET_ACCESS_KEY"))
        {
            return Ok(signing_key(id, secret, variables.get("AWS_SESSION_TOKEN")));
        }
        let identity = self.identity.as_ref().ok_or(
            "there is no key; set `bucket.credential_file`, or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or `bucket.cloud_identity`",
        )?;
        parse_key(&identity.identity_token(egress).await?)
            .ok_or_else(|| "the role's key is invalid".to_owned())
    }

    async fn read_file(&self, host: &Host, file: &Path) -> Result<Credentials, String> {
        let cached = self.cached.lock().clone();
        if let Some((key, _read)) = cached.filter(|(_key, read)| host.now().since(*read) < FILE_TTL) {
            return Ok(key);
        }
        let key = BucketConfig::read_key(host, file).await?;
        *self.cached.lock() = Some((key.clone(), host.now()));
        Ok(key)
    }
}
