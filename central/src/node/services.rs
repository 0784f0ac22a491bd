//! The tasks for outside services, each of which follows its settings.

use std::sync::Arc;

use central_admin::AdminState;
use central_services::acme::{AcmeDelivery, CertificateIssuer};
use central_services::usage::clickhouse::{ClickHouseExporter, ExportStatus};
use central_services::usage::kafka::KafkaExporter;
use central_services::vault::CredentialRefresher;
use futures_util::FutureExt as _;
use runtime::{AbortOnDrop, StopToken};
use tokio::sync::watch;

/// Starts the tasks. `shipped` gets the status of the export to ClickHouse.
pub(super) fn start(
    admin: &Arc<AdminState>,
    acme: AcmeDelivery,
    shipped: watch::Sender<ExportStatus>,
    stop: &StopToken,
) -> [AbortOnDrop<()>; 5] {
    [
        admin.host.spawn("webhooks", Arc::clone(&admin.webhooks).run()).abort_on_drop(),
        start_acme(admin, acme),
        start_vault(admin),
        start_kafka(admin),
        start_clickhouse(admin, shipped, stop.clone()),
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

fn start_kafka(admin: &Arc<AdminState>) -> AbortOnDrop<()> {
    let node = Arc::clone(admin);
    admin.integrations.supervise(
        "kafka",
        |all| &all.kafka,
        move |service| {
            let metrics = node.metrics.events();
            metrics.kafka_failing.set(0);
            metrics.kafka_behind.set(0);
            let service = service?;
            let tls = service.config.tls.then_some(service.tls);
            let exporter =
                KafkaExporter::new(&node.host, &node.consensus, &node.usage, (service.config, tls), metrics);
            let integrations = Arc::clone(&node.integrations);
            let exporting = async move {
                integrations.confirm_settings().await;
                Box::pin(exporter.run()).await;
            };
            Some(exporting.boxed())
        },
    )
}

fn start_clickhouse(
    admin: &Arc<AdminState>,
    status: watch::Sender<ExportStatus>,
    stop: StopToken,
) -> AbortOnDrop<()> {
    let node = Arc::clone(admin);
    admin.integrations.supervise(
        "clickhouse",
        |all| &all.clickhouse,
        move |service| {
            status.send_modify(|status| (status.behind, status.failing) = (0, None));
            let service = service?;
            let sink = (service.config, Some(service.tls));
            let exporter =
                ClickHouseExporter::new(&node.host, &node.consensus, &node.usage, sink, status.clone());
            let integrations = Arc::clone(&node.integrations);
            let stop = stop.clone();
            let exporting = async move {
                integrations.confirm_settings().await;
                Box::pin(exporter.run(stop)).await;
            };
            Some(exporting.boxed())
        },
    )
}
