//! The routes of the admin API. The server, its OpenAPI document and the command line all take them from here.

use std::borrow::Cow;
use std::fmt::Display;
use std::marker::PhantomData;

use central_core::audit::AuditCheckpoint;
use central_core::regions::Rollout;
use http::Method;
use serde_json::Value;
use wire::catalog::ObjectKind;

use crate::*;

/// One method on one path, with the types of its JSON bodies. `()` stands for a body that is absent or not JSON.
#[derive(Debug)]
pub struct Route<Request, Response> {
    pub method: Method,
    /// In axum's syntax: `{name}` is one segment, and `{*name}` the rest of the path.
    pub path: Cow<'static, str>,
    /// In lower case, the `operationId`, after which generated clients name their functions. It never changes.
    pub name: Cow<'static, str>,
    /// One sentence.
    pub summary: Cow<'static, str>,
    bodies: PhantomData<fn(Request) -> Response>,
}

impl<Request, Response> Route<Request, Response> {
    pub fn new(method: Method, path: String, name: String, summary: String) -> Self {
        Self { method, path: path.into(), name: name.into(), summary: summary.into(), bodies: PhantomData }
    }

    /// Fills in the path's next parameter.
    #[must_use]
    pub fn at(self, value: impl Display) -> Self {
        let Some((before, rest)) = self.path.split_once('{') else { return self };
        let after = rest.split_once('}').map_or("", |(_name, after)| after);
        let path = format!("{before}{}{after}", signing::percent_encode(&value.to_string()));
        Self { path: path.into(), ..self }
    }

    /// Adds parameters to the query. They are already encoded.
    #[must_use]
    pub fn query(self, query: impl Display) -> Self {
        let separator = if self.path.contains('?') { '&' } else { '?' };
        let path = format!("{}{separator}{query}", self.path);
        Self { path: path.trim_end_matches(separator).to_owned().into(), ..self }
    }

    /// The same route, for a client that reads the response as another type.
    pub fn returning<Other>(self) -> Route<Request, Other> {
        let Self { method, path, name, summary, bodies: _ } = self;
        Route { method, path, name, summary, bodies: PhantomData }
    }
}

pub fn list_objects(kind: ObjectKind) -> Route<(), ObjectsResponse> {
    let id = kind.as_str();
    let summary = format!("Lists {}s by name.", id.replace('_', " "));
    Route::new(Method::GET, format!("/v1/catalog/{id}s"), format!("list_{id}_objects"), summary)
}

pub fn get_object(kind: ObjectKind) -> Route<(), Value> {
    let id = kind.as_str();
    let name = match kind {
        ObjectKind::App => "{tenant}/{name}",
        ObjectKind::Model | ObjectKind::Group | ObjectKind::Route => "{*name}",
        _one_segment => "{name}",
    };
    let summary = format!("Returns one {}, without secrets.", id.replace('_', " "));
    Route::new(Method::GET, format!("/v1/catalog/{id}s/{name}"), format!("get_{id}_object"), summary)
}

/// Declares routes. A route's comment is its summary.
macro_rules! routes {
    ($($(#[doc = $summary:literal])+ $name:ident: $method:ident $path:literal, $request:ty => $response:ty;)*) => { $(
        $(#[doc = $summary])+
        pub const $name: Route<$request, $response> = Route {
            method: Method::$method,
            path: Cow::Borrowed($path),
            name: Cow::Borrowed(stringify!($name)),
            summary: Cow::Borrowed(concat!($($summary),+).trim_ascii()),
            bodies: PhantomData,
        };
    )* };
}

routes! {
    /// Returns this node's metrics.
    GET_METRICS: GET "/metrics", () => ();

    /// Lists the admin API's tokens by name, without their secrets.
    LIST_ADMIN_TOKENS: GET "/v1/admin-tokens", () => AdminTokenPage;
    /// Creates a token within the caller's roles, and returns its secret once.
    CREATE_ADMIN_TOKEN: POST "/v1/admin-tokens", CreateAdminTokenRequest => CreatedAdminToken;
    /// Revokes a token of the admin API for good.
    REVOKE_ADMIN_TOKEN: POST "/v1/admin-tokens/{name}/revoke", () => AdminTokenRow;

    /// Applies configuration files atomically, as one epoch.
    APPLY_FILES: POST "/v1/apply", ApplyRequest => ChangeResponse;

    /// Lists audit records, newest first; a tenant's admin gets those of the tenant.
    LIST_AUDIT_RECORDS: GET "/v1/audit", () => AuditPage;
    /// Signs the audit log's present size and root; needs a mesh-wide role.
    GET_AUDIT_CHECKPOINT: GET "/v1/audit/checkpoint", () => AuditCheckpoint;
    /// Streams the whole audit log, oldest first; needs a mesh-wide role.
    EXPORT_AUDIT_LOG: GET "/v1/audit/export", () => ();

    /// Streams a backup; a failure midway ends it early, so verify the file.
    DOWNLOAD_BACKUP: GET "/v1/backup", () => ();

    /// Lists each budget's open window, with the edges that hold credit; without parameters, all at once.
    LIST_BUDGET_ACCOUNTS: GET "/v1/budgets", () => BudgetsResponse;
    /// Corrects a budget's spending; 409 if a credit exceeds the amount spent.
    CORRECT_BUDGET: POST "/v1/budgets/{name}/corrections", CorrectionRequest => DecisionResponse;

    /// Returns the sizes of the edges' caches, and their hits since they started.
    GET_CACHE: GET "/v1/cache", () => CacheResponse;
    /// Invalidates cached responses at every edge, as an epoch.
    PURGE_CACHE: POST "/v1/cache/purge", PurgeCacheRequest => ChangeResponse;

    /// Returns the same as `get_request`.
    GET_CALL: GET "/v1/calls/{request}", () => RequestResponse;

    /// Starts to record one tenant's raw upstream exchanges for a limited time.
    START_CAPTURE: POST "/v1/captures", StartCaptureRequest => CaptureResponse;
    /// Lists the captures that the nodes keep, newest first.
    LIST_CAPTURES: GET "/v1/captures", () => CapturesResponse;
    /// Lists a capture's exchanges, without their headers and bodies.
    GET_CAPTURE: GET "/v1/captures/{id}", () => CaptureResponse;
    /// Stops a capture, and deletes its exchanges.
    DELETE_CAPTURE: DELETE "/v1/captures/{id}", () => CaptureResponse;
    /// Returns the raw exchanges of one request; the read is audited.
    GET_CAPTURED_REQUEST: GET "/v1/captures/{id}/requests/{request}", () => CaptureResponse;
    /// Stops a capture, and keeps its exchanges until they expire.
    STOP_CAPTURE: POST "/v1/captures/{id}/stop", () => CaptureResponse;

    /// Returns every object in the form that `apply` reads, without secrets.
    GET_CATALOG: GET "/v1/catalog", () => CatalogResponse;

    /// Lists the catalogue's entries that the mesh's models have stored.
    LIST_CATALOGUE_ENTRIES: GET "/v1/catalogue-entries", () => CatalogueEntriesResponse;

    /// Lists when the certificate of each central node and edge ends.
    LIST_NODE_CERTIFICATES: GET "/v1/certificates", () => NodeCertificatesResponse;

    /// Compares the wall clocks of central's members.
    GET_CLOCKS: GET "/v1/clocks", () => ClocksResponse;
    /// Declares the present time right after a jump, and sets the ledger back if it is ahead.
    ACCEPT_TIME: POST "/v1/clocks/accept", () => ClocksResponse;

    /// Creates a link that signs one browser in as the caller.
    CREATE_CONSOLE_LINK: POST "/v1/console/links", ConsoleLinkRequest => ConsoleLink;
    /// Takes an issuer's redirect, and sets the cookie of a new session; only at the console's listener.
    FINISH_CONSOLE_SIGN_IN: GET "/v1/console/oidc/callback", () => ();
    /// Redirects a browser to an issuer; only at the console's listener.
    START_CONSOLE_SIGN_IN: GET "/v1/console/oidc/start", () => ();
    /// Sets the cookie of a new session; only at the console's listener.
    CREATE_CONSOLE_SESSION: POST "/v1/console/session", ConsoleSessionRequest => ConsoleSession;
    /// Ends the cookie's session; only at the console's listener.
    DELETE_CONSOLE_SESSION: DELETE "/v1/console/session", () => SignedOut;
    /// Lists the ways to sign in; only at the console's listener.
    GET_CONSOLE_SIGN_IN: GET "/v1/console/sign-in", () => ConsoleSignIn;

    /// Reads a tenant's content log, which is audited; 409 at a node outside its regions.
    READ_CONTENT_LOG: GET "/v1/content/{tenant}", () => ContentLogResponse;
    /// Deletes a tenant's content log; fails unless every edge confirms.
    DELETE_CONTENT_LOG: DELETE "/v1/content/{tenant}", () => DeletedContentLog;

    /// Lists the charged crashes of edges, newest first.
    LIST_CRASHES: GET "/v1/crashes", () => CrashesResponse;

    /// Makes the caller the source of credentials that another created.
    TRANSFER_CREDENTIALS: POST "/v1/credentials/transfer", CredentialTransfer => TransferredCredentials;

    /// Returns the currency in which spend is shown.
    GET_CURRENCY: GET "/v1/currency", () => CurrencyResponse;
    /// Sets the display currency and its rate; the ledger stays in dollars.
    SET_CURRENCY: PUT "/v1/currency", CurrencyRequest => CurrencyResponse;
    /// Shows spend in dollars again.
    CLEAR_CURRENCY: DELETE "/v1/currency", () => CurrencyResponse;

    /// Lists operators' decisions about credit, newest first.
    LIST_DECISIONS: GET "/v1/decisions", () => DecisionsResponse;

    /// Deletes objects of one kind; 422 lists those that still refer to them.
    DELETE_OBJECTS: POST "/v1/delete", EditRequest => ChangeResponse;

    /// Returns the records that delegate the mesh's zone, and the edges in its answers.
    GET_DNS: GET "/v1/dns", () => DnsResponse;

    /// Refunds the charges for the crash of one incarnation of an edge.
    REFUND_CRASH: POST "/v1/edges/{name}/crashes/{life}/refund", CrashRefundRequest => DecisionResponse;
    /// Stops waiting for an edge, and reserves or refunds its credit; 409 while it is attached.
    DECLARE_EDGE_LOST: POST "/v1/edges/{name}/lost", LostEdgeRequest => DecisionResponse;

    /// Lists the retained epochs, at most 64, newest first.
    LIST_EPOCHS: GET "/v1/epochs", () => Vec<EpochRow>;
    /// Returns what an epoch changed, and what undoing it would change.
    GET_EPOCH: GET "/v1/epochs/{epoch}", () => EpochResponse;

    /// Returns the configuration without defaults, minted keys and secrets.
    EXPORT_CATALOG: GET "/v1/export", () => CatalogResponse;

    /// Returns a request's record in the edges' failure logs; needs no majority.
    GET_FAILURE: GET "/v1/failures/{request}", () => FailureResponse;

    /// Counts the results of each guardrail since the edges started.
    GET_GUARDRAIL_RESULTS: GET "/v1/guardrails", () => GuardrailsResponse;
    /// Checks a text with a guardrail's rules, and changes nothing.
    TEST_GUARDRAIL: POST "/v1/guardrails/test", GuardrailTestRequest => GuardrailTestResponse;

    /// Delegates the CA to central, which then signs certificates.
    DELEGATE_CA: POST "/v1/issuer", IssuerRequest => IssuerResponse;
    /// Withdraws the CA from central.
    WITHDRAW_CA: DELETE "/v1/issuer", () => IssuerResponse;

    /// Mints a key with its limits and budget, and returns its secret once.
    MINT_KEY: POST "/v1/keys", CreateKeyRequest => IssuedKey;
    /// Lists keys by name, with their state and last use, and without secrets.
    LIST_API_KEYS: GET "/v1/keys", () => KeyPage;
    /// Revokes a key's secret permanently.
    REVOKE_KEY: POST "/v1/keys/{name}/revoke", () => ChangeResponse;
    /// Gives a minted key a new secret; the replaced one stays valid for an overlap.
    ROTATE_KEY: POST "/v1/keys/{name}/rotate", RotateKeyRequest => IssuedKey;

    /// Lists the credit of each budget window at each incarnation of an edge.
    LIST_LEASES: GET "/v1/leases", () => LeasesResponse;

    /// Returns the totals of each budget window, and whether they balance.
    GET_LEDGER: GET "/v1/ledger", () => LedgerResponse;

    /// Raises the format level, once all central nodes and attached edges support it.
    RAISE_LEVEL: POST "/v1/level", LevelRequest => ChangeResponse;

    /// Returns how limits without a scope are counted.
    GET_LIMIT_DEFAULT: GET "/v1/limits", () => LimitsResponse;
    /// Sets how limits without a scope are counted.
    SET_LIMIT_DEFAULT: POST "/v1/limits", LimitsRequest => ChangeResponse;

    /// Returns the state and traffic of the mesh, also without a majority.
    GET_LIVE_SUMMARY: GET "/v1/live", () => LiveSummary;
    /// Streams the live summary each second, for five minutes.
    STREAM_LIVE_SUMMARIES: GET "/v1/live/events", () => ();
    /// Returns this node's memory of the last hour or day.
    GET_LIVE_SERIES: GET "/v1/live/series", () => LiveSeries;

    /// Lists the MCP servers and their tools, as the edges know them.
    LIST_MCP_SERVERS: GET "/v1/mcp/servers", () => McpServersResponse;
    /// Approves tools by their digests, or withdraws approvals.
    CHANGE_TOOL_APPROVALS: POST "/v1/mcp/servers/{name}/approvals", ToolApprovalsRequest => ChangeResponse;

    /// Returns the caller's identity, roles and permissions.
    GET_ME: GET "/v1/me", () => MeResponse;
    /// Returns the budgets and the usage of the API key that signed in to the console.
    GET_OWN_KEY: GET "/v1/me/key", () => OwnKey;
    /// Revokes one of the caller's personal keys.
    REVOKE_PERSONAL_KEY: DELETE "/v1/me/keys/{name}", () => ChangeResponse;
    /// Renews the caller's personal keys, as a sign-in does.
    RENEW_PERSONAL_KEYS: POST "/v1/me/renewal", () => ChangeResponse;
    /// Returns the caller's personal keys, budgets, usage and latest requests.
    GET_PERSONAL_KEYS: GET "/v1/me/tenants/{tenant}/keys", () => OwnKeys;
    /// Mints a personal key for the caller, and returns its secret once.
    MINT_PERSONAL_KEY: POST "/v1/me/tenants/{tenant}/keys", () => PersonalKey;

    /// Lists the members of central.
    LIST_MEMBERS: GET "/v1/members", () => MembersResponse;
    /// Adds a learner, which becomes a voter once it has caught up, unless `no_vote` is set.
    ADD_MEMBER: POST "/v1/members", AddMemberRequest => MembersResponse;
    /// Makes a voter the leader.
    TRANSFER_LEADERSHIP: POST "/v1/members/transfer", TransferRequest => MembersResponse;
    /// Removes a member permanently.
    REMOVE_MEMBER: DELETE "/v1/members/{id}", () => MembersResponse;

    /// Lists the known identities and their states.
    LIST_NODES: GET "/v1/nodes", () => Vec<NodeRow>;
    /// Removes a stopped edge.
    REMOVE_NODE: DELETE "/v1/nodes/{name}", () => NodeRow;
    /// Revokes the certificates of a node or an operator.
    REVOKE_NODE: POST "/v1/nodes/{name}/revoke", RevokeNodeRequest => NodeRow;

    /// Returns this document.
    GET_OPENAPI: GET "/v1/openapi.json", () => Value;

    /// Renews the caller's certificate, or issues another operator's.
    SIGN_OPERATOR_CERTIFICATE: POST "/v1/operator-certificates", OperatorRequest => OperatorCertificate;

    /// Returns the fleets, their goals and the state of each placed model.
    GET_PLACEMENT: GET "/v1/placement", () => PlacementResponse;
    /// Applies a proposal's `rollout`; 409 if another was applied in between.
    APPLY_PLACEMENT: POST "/v1/placement/apply", Rollout => PlacementResponse;
    /// Turns automatic placement on or off.
    SET_AUTO_PLACEMENT: POST "/v1/placement/auto", AutoPlacementRequest => PlacementResponse;
    /// Proposes a placement, and changes nothing.
    PLAN_PLACEMENT: POST "/v1/placement/plan", () => ProposalResponse;

    /// Returns the changes that applying the files would make, and their errors.
    PLAN_FILES: POST "/v1/plan", ApplyRequest => PlanResponse;

    /// Sends a paid request as a key, and streams the edge's response.
    RUN_PLAYGROUND_REQUEST: POST "/v1/playground", PlaygroundRequest => ();

    /// Returns the fields that each preset of a provider or model stands for.
    LIST_PRESETS: GET "/v1/presets", () => PresetsResponse;
    /// Lists a preset's models in the model catalogue, with prices and limits.
    LIST_KNOWN_MODELS: GET "/v1/presets/{name}/models", () => KnownModelsResponse;

    /// Lists the problems that concern the caller, also without a majority.
    LIST_PROBLEMS: GET "/v1/problems", () => ProblemsResponse;

    /// Lists which edges have every change of the configuration, keys included.
    GET_PROPAGATION: GET "/v1/propagation", () => PropagationResponse;

    /// Lists receipts, newest first; a short page need not be the last.
    LIST_RECEIPTS: GET "/v1/receipts", () => ReceiptsResponse;
    /// Lists receipts in the order of their arrival; 409 if the cursor expired.
    EXPORT_RECEIPTS: GET "/v1/receipts/export", () => ReceiptExportPage;

    /// Continues central with the members that answer; 409 while a majority lives. Needs a certificate.
    RECOVER_MAJORITY: POST "/v1/recovery", RecoveryRequest => RecoveryResponse;

    /// Explains why an edge refused a request; 404 if no edge remembers it.
    GET_REFUSAL: GET "/v1/refusals/{request}", () => RefusalResponse;

    /// Returns this node's view of sites, models and latches.
    GET_REGIONS: GET "/v1/regions", () => RegionsResponse;
    /// Returns the traffic weights by model, residency and region.
    GET_TRAFFIC_PLAN: GET "/v1/regions/plan", () => TrafficPlanResponse;
    /// Drains a region or a provider; 409 if requests would have nowhere to go.
    DRAIN_SITE: POST "/v1/regions/{site}/drain", SiteOrderRequest => RegionsResponse;
    /// Takes a model or a replica at a site out of service until it is returned.
    LATCH_MODEL: POST "/v1/regions/{site}/latch", SiteLatchRequest => RegionsResponse;
    /// Renames a region in the configuration and in reports, as a step of `portolan serve --region`.
    RENAME_REGION: POST "/v1/regions/{site}/rename", RenameRequest => ChangeResponse;
    /// Returns a site, or one model at it, to service.
    RETURN_SITE: POST "/v1/regions/{site}/return", SiteReturnRequest => RegionsResponse;
    /// Moves traffic off a site at once; 409 if requests would have nowhere to go.
    SHIFT_SITE: POST "/v1/regions/{site}/shift", SiteOrderRequest => RegionsResponse;

    /// Lists the removals of machines and regions that are in progress.
    LIST_REMOVALS: GET "/v1/removals", () => Vec<PendingRemoval>;
    /// Begins to remove and revoke a dead machine, or the nodes of a region after draining it.
    BEGIN_REMOVAL: POST "/v1/removals", RemovalRequest => RemovalResponse;

    /// Lists model servers' registration tokens, without their secrets.
    LIST_REPLICA_TOKENS: GET "/v1/replica-tokens", () => Vec<ReplicaTokenRow>;
    /// Creates a token with which model servers register.
    CREATE_REPLICA_TOKEN: POST "/v1/replica-tokens", ReplicaTokenRequest => CreatedReplicaToken;
    /// Revokes a registration token, and removes its replicas.
    REVOKE_REPLICA_TOKEN: POST "/v1/replica-tokens/revoke", RevokeReplicaTokenRequest => ReplicaTokenRow;

    /// Searches requests at the edges and in the receipts, newest first; needs no majority.
    SEARCH_REQUESTS: GET "/v1/requests", () => RequestsResponse;
    /// Returns one request's timeline, refusal and receipts.
    GET_REQUEST: GET "/v1/requests/{request}", () => RequestResponse;

    /// Lets edges erase what they keep of former tenants of a name, and what its present settings exclude.
    ERASE_RETAINED_CONTENT: DELETE "/v1/retained/{tenant}", () => ChangeResponse;

    /// Applies only what files revoke or narrow, whatever else in them conflicts.
    APPLY_REVOCATIONS: POST "/v1/revocations", RevocationsRequest => ChangeResponse;

    /// Restores an epoch or one object, or undoes one change; 409 if it would give access back unconfirmed.
    ROLL_BACK: POST "/v1/rollback", RollbackRequest => ChangeResponse;

    /// Lists the canary rollouts, newest first.
    LIST_ROLLOUTS: GET "/v1/rollouts", () => RolloutsResponse;
    /// Starts a rollout; 409 if it does not fit the configuration or another one.
    START_ROLLOUT: POST "/v1/rollouts", StartRolloutRequest => RolloutStatus;
    /// Returns a rollout's state and the results of its checks.
    GET_ROLLOUT: GET "/v1/rollouts/{name}", () => RolloutStatus;
    /// Aborts a rollout, also after its promotion.
    ABORT_ROLLOUT: POST "/v1/rollouts/{name}/abort", () => RolloutStatus;
    /// Promotes the canary; 409 if the step lacks the evidence.
    PROMOTE_ROLLOUT: POST "/v1/rollouts/{name}/promote", PromoteRolloutRequest => RolloutStatus;
    /// Goes on with the steps.
    RESUME_ROLLOUT: POST "/v1/rollouts/{name}/resume", () => RolloutStatus;
    /// Sets the canary's share in percent, and pauses the steps.
    SET_ROLLOUT_SHARE: POST "/v1/rollouts/{name}/share", RolloutShareRequest => RolloutStatus;

    /// Explains how an edge would route a request; 409 below format level 2.
    EXPLAIN_ROUTE: POST "/v1/route/explain", RouteExplainRequest => Value;

    /// Asks an OpenAI-compatible server for its models, from this central node.
    LIST_SERVER_MODELS: POST "/v1/server-models", ServerModelsRequest => ServerModelsResponse;

    /// Sets fields of one object, and keeps its other fields and its secrets.
    SET_FIELDS: POST "/v1/set", EditRequest => ChangeResponse;

    /// Lists the issuers at which operators can sign in; needs no credentials.
    GET_SIGN_IN: GET "/v1/sign-in", () => SignInResponse;
    /// Exchanges an issuer's code for a session; only without a certificate.
    FINISH_SIGN_IN: POST "/v1/sign-in/finish", FinishLoginRequest => LoginOutcome;
    /// Ends the session of the request's bearer token.
    DELETE_SIGN_IN_SESSION: DELETE "/v1/sign-in/session", () => SignedOut;
    /// Begins a sign-in at an issuer; only without a certificate.
    START_SIGN_IN: POST "/v1/sign-in/start", StartLoginRequest => StartedLogin;

    /// Returns spend by one dimension and over time, with the period before.
    GET_SPEND: GET "/v1/spend", () => SpendReport;

    /// Returns this node's view of the mesh, also without a majority.
    GET_STATUS: GET "/v1/status", () => StatusResponse;

    /// Returns each node's disk space, and the size and gaps of each usage store.
    GET_STORAGE: GET "/v1/storage", () => StorageResponse;
    /// Accepts the loss of receipts, so that reports of their period work again.
    ACCEPT_GAPS: POST "/v1/storage/accept-gaps", AcceptGapsRequest => StorageResponse;

    /// Lists the holders of a tenant's personal keys, with their spend.
    LIST_PEOPLE: GET "/v1/tenants/{tenant}/people", () => PeoplePage;
    /// Sets one person's budget, or removes or readmits the person.
    SET_PERSON: POST "/v1/tenants/{tenant}/people", PersonRequest => ChangeResponse;
    /// Turns a tenant's personal keys on, or changes their terms.
    SET_PERSONAL_KEYS: POST "/v1/tenants/{tenant}/personal-keys", PersonalKeysRequest => ChangeResponse;

    /// Lists the join tokens, without their secrets.
    LIST_JOIN_TOKENS: GET "/v1/tokens", () => Vec<TokenRow>;
    /// Creates a token with which nodes join.
    CREATE_JOIN_TOKEN: POST "/v1/tokens", TokenRequest => CreatedToken;
    /// Revokes a join token.
    REVOKE_JOIN_TOKEN: DELETE "/v1/tokens/{id}", () => TokenRow;

    /// Returns totals by any dimensions; without parameters, a list of all-time totals.
    GET_USAGE: GET "/v1/usage", () => UsageResponse;
    /// Corrects budgets and reports to a model's present price; 409 if another repricing came between.
    REPRICE_USAGE: POST "/v1/usage/reprice", RepriceRequest => RepriceResponse;
    /// Returns the store that has the usage, and the progress of a migration.
    GET_USAGE_STORE: GET "/v1/usage/store", () => UsageStoreResponse;
    /// Starts to move usage to ClickHouse, unless that has begun.
    MIGRATE_USAGE_STORE: POST "/v1/usage/store/migrate", () => UsageStoreResponse;
    /// Gives up a migration that has not ended; usage stays in SQLite.
    CANCEL_USAGE_MIGRATION: DELETE "/v1/usage/store/migrate", () => UsageStoreResponse;

    /// Verifies a model with paid requests, which can take five minutes.
    VERIFY_MODEL: POST "/v1/verify", VerifyRequest => VerifyResponse;

    /// Lists the webhooks with their state of delivery, and the last events.
    LIST_WEBHOOKS: GET "/v1/webhooks", () => WebhooksResponse;
    /// Sends a test event from this node, and reports the result.
    TEST_WEBHOOK: POST "/v1/webhooks/{name}/test", () => WebhookTestResponse;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_parameter_stays_within_its_segment() {
        let route = GET_CAPTURED_REQUEST.at("a/../{b}?").at(7).query("x=1").query("y=2");
        assert_eq!(route.path, "/v1/captures/a%2F..%2F%7Bb%7D%3F/requests/7?x=1&y=2");
        assert_eq!(LIST_CAPTURES.query("").path, "/v1/captures");
    }
}
