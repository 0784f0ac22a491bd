//! The tasks for outside services, each of which follows its settings.

use std::sync::Arc;

use central_admin::AdminState;
use central_admin::integrations::{Service, ServiceSettings};
use central_services::acme::{AcmeDelivery, CertificateIssuer};
use central_services::usage::export::{ExportStatus, Exporter};
use central_services::usage::{clickhouse, kafka};
use central_services::vault::CredentialRefresher;
use egress::UpstreamTls;
use futures_util::FutureExt as _;
use runtime::AbortOnDrop;
use tokio::sync::watch;

/// Starts the tasks. The two channels get the status of the exports.
pub(super) fn start(
    admin: &Arc<AdminState>,
    acme: AcmeDelivery,
    clickhouse_status: watch::Sender<ExportStatus>,
    kafka_status: watch::Sender<ExportStatus>,
) -> [AbortOnDrop<()>; 5] {
    [
        admin.host.spawn("webhooks", Arc::clone(&admin.webhooks).run()).abort_on_drop(),
        start_acme(admin, acme),
        start_vault(admin),
        start_export(admin, "kafka", |all| &all.kafka, kafka::export, kafka_status),
        start_export(admin, "clickhouse", |all| &all.clickhouse, clickhouse::export, clickhouse_status),
    ]
}

fn start_acme(admin: &AdminState, delivery: AcmeDelivery) -> AbortOnDrop<()> {
    let integrations = Arc::clone(&admin.integrations);
    admin.integrations.supervise(
        "acme",
        |all| &all.acme,
        move |service| {
            let service = service?;
            let issuer = CertificateIssuer::new(service.config, service.tls, delivery.clone())?;
            let integrations = Arc::clone(&integrations);
            let confirm = move || {
                let integrations = Arc::clone(&integrations);
                async move { integrations.confirm_settings().await }.boxed()
            };
            Some(issuer.run(Box::new(confirm)).boxed())
        },
    )
}

fn start_vault(admin: &Arc<AdminState>) -> AbortOnDrop<()> {
    let node = Arc::clone(admin);
    admin.integrations.supervise(
        "vault",
        |all| &all.vault,
        move |_service| {
            let refresher = CredentialRefresher {
                host: node.host.clone(),
                consensus: node.consensus.clone(),
                vault: node.integrations.vault(),
                keys: node.keys.clone(),
                metrics: node.metrics.vault(),
                health: node.overview.config_health.clone(),
            };
            Some(refresher.run().boxed())
        },
    )
}

fn start_export<C: Clone + PartialEq + Send + Sync + 'static, F: Future<Output = ()> + Send + 'static>(
    admin: &AdminState,
    name: &'static str,
    select: fn(&ServiceSettings) -> &Option<Service<C>>,
    export: fn(Exporter, C, UpstreamTls) -> F,
    status: watch::Sender<ExportStatus>,
) -> AbortOnDrop<()> {
    let exporter = Exporter {
        host: admin.host.clone(),
        consensus: admin.consensus.clone(),
        usage: admin.usage.clone(),
        status,
    };
    let integrations = Arc::clone(&admin.integrations);
    admin.integrations.supervise(name, select, move |service| {
        exporter.status.send_modify(ExportStatus::clear);
        let service = service?;
        let exporting = Box::pin(export(exporter.clone(), service.config, service.tls));
        let integrations = Arc::clone(&integrations);
        let confirmed = async move { integrations.confirm_settings().await };
        Some(confirmed.then(|()| exporting).boxed())
    })
}
