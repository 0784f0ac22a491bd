//! A client for central's admin API that authenticates with an operator certificate, as the command line does.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base::{NodeId, Role};
use bytes::Bytes;
use central::api::{
    AddMemberRequest, ApplyRequest, CatalogResponse, ChangeResponse, EpochRow, LedgerResponse, LevelRequest,
    MembersResponse, StatusResponse, TransferRequest, UsageReport,
};
use central_core::yaml::{ResolvedSecrets, SourceFile, references};
use http::{Method, Request, Response};
use http_body_util::Full;
use mesh::{ExpectedPeer, NodeCredentials, tls};
use runtime::{Host, Lock};
use rustls::pki_types::ServerName;
use serde::Serialize;
use serde::de::DeserializeOwned;
use settings::SecretReference;
use tokio_rustls::TlsConnector;

use crate::http::{ExchangeError, HttpConnection};

/// A commit through an election takes seconds.
const PATIENCE: Duration = Duration::from_secs(15);
/// An apply waits this long for a leader, and asks this often.
const APPLIED_WITHIN: Duration = Duration::from_secs(15);
const AGAIN: Duration = Duration::from_millis(100);

/// An admin API client on its own host.
#[derive(Clone)]
pub struct SimOperator {
    host: Host,
    tls: TlsConnector,
    port: u16,
    /// Connections by node that wait for the next read.
    idle: Arc<Lock<BTreeMap<String, HttpConnection>>>,
    /// The environment variables of the operator's commands.
    environment: Arc<Lock<BTreeMap<String, String>>>,
}

impl std::fmt::Debug for SimOperator {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Operator").field("host", &self.host).finish_non_exhaustive()
    }
}

impl SimOperator {
    /// An operator on `host` with the credentials in `dir`, who finds admin APIs at `port`.
    ///
    /// # Errors
    /// [`ExchangeError`] when the credentials cannot be used.
    pub async fn new(host: Host, dir: &Path, port: u16) -> Result<Self, ExchangeError> {
        let credentials =
            NodeCredentials::load(&host, dir).await.map_err(ExchangeError::broken("loading credentials"))?;
        let tls = tls::client_config(&credentials, &ExpectedPeer::role(Role::Central), &[b"http/1.1"])
            .map_err(ExchangeError::broken("setting TLS up"))?;
        Ok(Self {
            host,
            tls: TlsConnector::from(Arc::new(tls)),
            port,
            idle: Arc::default(),
            environment: Arc::default(),
        })
    }

    /// Their host; what they do runs on it.
    pub const fn host(&self) -> &Host {
        &self.host
    }

    /// Sets an environment variable, to which files can refer.
    pub fn export(&self, variable: &str, value: &str) {
        self.environment.lock().insert(variable.to_owned(), value.to_owned());
    }

    /// The values of a file's references to variables. Central reports those that have none.
    fn resolve(&self, source: &SourceFile) -> ResolvedSecrets {
        let mut secrets = ResolvedSecrets::default();
        for found in references(source) {
            if let SecretReference::Variables(text) = &found.reference
                && let Ok(value) = text.expand(|name| self.environment.lock().get(name).cloned())
            {
                secrets.insert(&found, value);
            }
        }
        secrets
    }

    /// Applies a file through the node called `node`.
    ///
    /// # Errors
    /// [`ExchangeError`]; the source says what the node answered.
    pub async fn apply(&self, node: &str, text: &str) -> Result<ChangeResponse, ExchangeError> {
        let source = SourceFile { name: "scenario.yaml".to_owned(), text: text.to_owned() };
        let secrets = self.resolve(&source);
        let files =
            ApplyRequest { files: vec![source], prune: false, note: String::new(), base: None, secrets };
        self.apply_files(node, &files).await
    }

    /// Applies files, with a note and for an epoch if wanted.
    ///
    /// # Errors
    /// As [`SimOperator::apply`].
    pub async fn apply_files(
        &self,
        node: &str,
        files: &ApplyRequest,
    ) -> Result<ChangeResponse, ExchangeError> {
        self.ask(node, Method::POST, "/v1/apply", files).await
    }

    /// As [`SimOperator::apply`], again as long as there is no leader, for fifteen seconds.
    ///
    /// # Errors
    /// [`ExchangeError`]: the last refusal.
    pub async fn apply_when_led(&self, node: &str, text: &str) -> Result<ChangeResponse, ExchangeError> {
        let began = self.host.now();
        loop {
            match self.apply(node, text).await {
                Err(_tried_again) if self.host.now().since(began) < APPLIED_WITHIN => {
                    self.host.sleep(AGAIN).await;
                }
                done => return done,
            }
        }
    }

    /// What the node called `node` sees of the mesh.
    ///
    /// # Errors
    /// As [`SimOperator::apply`].
    pub async fn status(&self, node: &str) -> Result<StatusResponse, ExchangeError> {
        self.ask(node, Method::GET, "/v1/status", &()).await
    }

    /// The books of all budgets.
    ///
    /// # Errors
    /// As [`SimOperator::apply`].
    pub async fn ledger(&self, node: &str) -> Result<LedgerResponse, ExchangeError> {
        self.ask(node, Method::GET, "/v1/ledger", &()).await
    }

    /// What tenants used, as the usage store of the node called `node` has it, complete or not.
    ///
    /// # Errors
    /// As [`SimOperator::apply`].
    pub async fn usage(&self, node: &str) -> Result<UsageReport, ExchangeError> {
        self.ask(node, Method::GET, "/v1/usage?by=tenant&partial=true", &()).await
    }

    /// The totals of the replicated state.
    ///
    /// # Errors
    /// As [`SimOperator::apply`].
    pub async fn lifetime_usage(&self, node: &str) -> Result<Vec<central::api::UsageRow>, ExchangeError> {
        self.ask(node, Method::GET, "/v1/usage", &()).await
    }

    /// The configuration in force, as the node called `node` reads it.
    ///
    /// # Errors
    /// As [`SimOperator::apply`].
    pub async fn catalog(&self, node: &str) -> Result<CatalogResponse, ExchangeError> {
        self.ask(node, Method::GET, "/v1/catalog", &()).await
    }

    /// The last epochs, the newest first.
    ///
    /// # Errors
    /// As [`SimOperator::apply`].
    pub async fn epochs(&self, node: &str) -> Result<Vec<EpochRow>, ExchangeError> {
        self.ask(node, Method::GET, "/v1/epochs", &()).await
    }

    /// Replaces a member of central by another.
    ///
    /// # Errors
    /// As [`SimOperator::apply`].
    pub async fn replace(
        &self,
        node: &str,
        new: &AddMemberRequest,
    ) -> Result<MembersResponse, ExchangeError> {
        self.ask(node, Method::POST, "/v1/members", new).await
    }

    /// Hands leadership to the member numbered `to`.
    ///
    /// # Errors
    /// As [`SimOperator::apply`].
    pub async fn transfer(&self, node: &str, to: NodeId) -> Result<MembersResponse, ExchangeError> {
        self.ask(node, Method::POST, "/v1/members/transfer", &TransferRequest { to }).await
    }

    /// Lets the mesh use messages of another level.
    ///
    /// # Errors
    /// As [`SimOperator::apply`].
    pub async fn raise_level(&self, node: &str, to: u16) -> Result<ChangeResponse, ExchangeError> {
        self.ask(node, Method::POST, "/v1/level", &LevelRequest { to }).await
    }

    /// Downloads a backup from the node called `node`.
    ///
    /// # Errors
    /// As [`SimOperator::apply`].
    pub async fn backup(&self, node: &str) -> Result<Bytes, ExchangeError> {
        self.ask_for_bytes(node, Method::GET, "/v1/backup", &()).await
    }

    /// Exports the audit log of the node called `node`.
    ///
    /// # Errors
    /// As [`SimOperator::apply`].
    pub async fn audit_export(&self, node: &str) -> Result<String, ExchangeError> {
        let bytes = self.ask_for_bytes(node, Method::GET, "/v1/audit/export", &()).await?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Sends any request to the node called `node`.
    ///
    /// # Errors
    /// As [`SimOperator::apply`].
    pub async fn ask<T: DeserializeOwned>(
        &self,
        node: &str,
        method: Method,
        path: &str,
        body: &(impl Serialize + Sync),
    ) -> Result<T, ExchangeError> {
        let answer = self.ask_for_bytes(node, method, path, body).await?;
        serde_json::from_slice(&answer).map_err(ExchangeError::broken("reading the answer"))
    }

    async fn ask_for_bytes(
        &self,
        node: &str,
        method: Method,
        path: &str,
        body: &(impl Serialize + Sync),
    ) -> Result<Bytes, ExchangeError> {
        let body = if method == Method::GET {
            Bytes::new()
        } else {
            serde_json::to_vec(body).map_err(ExchangeError::broken("writing the request"))?.into()
        };
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(http::header::HOST, node)
            .header(http::header::CONTENT_TYPE, "application/json")
            .body(Full::new(body))
            .map_err(ExchangeError::broken("making the request"))?;
        let asking = self.clone();
        let node = node.to_owned();
        let asked = self.host.spawn("ask", async move { asking.exchange(&node, request).await });
        let answer = asked.await??;
        if answer.status().is_success() {
            Ok(answer.into_body())
        } else {
            let said = format!("{}: {}", answer.status(), String::from_utf8_lossy(answer.body()));
            Err(ExchangeError::Broken { doing: "refused", source: said.into() })
        }
    }

    /// Reads go over a connection that is kept; a change over one of its own, so that a connection that broke while
    /// nobody looked does not leave it unknown.
    async fn exchange(
        &self,
        node: &str,
        request: Request<Full<Bytes>>,
    ) -> Result<Response<Bytes>, ExchangeError> {
        if request.method() != Method::GET {
            return self
                .host
                .timeout(PATIENCE, async { self.connect(node).await?.ask(request).await })
                .await?;
        }
        let kept = self.idle.lock().remove(node).filter(|kept| !kept.is_closed());
        let asking = async {
            if let Some(mut kept) = kept
                && let Ok(answer) = kept.ask(request.clone()).await
            {
                return Ok((kept, answer));
            }
            let mut fresh = self.connect(node).await?;
            let answer = fresh.ask(request).await?;
            Ok::<_, ExchangeError>((fresh, answer))
        };
        let (connection, answer) = self.host.timeout(PATIENCE, asking).await??;
        self.idle.lock().insert(node.to_owned(), connection);
        Ok(answer)
    }

    async fn connect(&self, node: &str) -> Result<HttpConnection, ExchangeError> {
        let stream = self.host.connect(node, self.port).await;
        let stream = stream.map_err(ExchangeError::broken("connecting to the node"))?;
        let name =
            ServerName::try_from(tls::SERVER_NAME).map_err(ExchangeError::broken("naming the node"))?;
        let stream = self.tls.connect(name, stream).await.map_err(ExchangeError::broken("the handshake"))?;
        HttpConnection::open(&self.host, stream).await
    }
}
