//! Converts the integrations of the mesh to the settings that a node's file would give.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use central_core::acme::{CertificateRequest, CertificateSpec, ValidationMethod};
use central_core::integrations::{EVENT_TYPES, SecretField};
use central_core::{CredentialId, SealedSecret};
use central_monitor::webhooks::{WebhookConfig, WebhookUrl};
use central_services::acme::config::{AcmeConfig, ExternalAccount};
use central_services::secret_source::SecretSource;
use central_services::usage::{ClickHouseConfig, DAY, KafkaConfig, KafkaLogin, StoreConfig};
use central_services::vault::VaultConfig;
use egress::{Origin, UpstreamTls};
use settings::HostPort;
use wire::catalog::Catalog;
use wire::catalog::integration::{
    AcmeCertificate, AcmeIssuer, Authorities, ClickHouseExport, Integration, KafkaExport, VaultServer,
    Webhook,
};

use super::{Integrations, Service, ServiceSettings};

const NO_SEAL_KEYS: &str = "this node's central.toml lacks `seal_keys`";

/// One consistent reading of the integrations and their secrets.
pub(super) struct ObjectReader<'a> {
    node: &'a Integrations,
    catalog: Arc<Catalog>,
    sealed: BTreeMap<CredentialId, SealedSecret>,
}

impl<'a> ObjectReader<'a> {
    pub(super) fn new(node: &'a Integrations) -> Self {
        node.consensus.read(|state| {
            let sealed = state.credentials().iter().filter(|(of, _sealed)| of.integration.is_some());
            let sealed = sealed.map(|(of, sealed)| (of.clone(), sealed.clone())).collect();
            Self { node, catalog: state.shared_catalog(), sealed }
        })
    }

    /// The settings that follow `previous`.
    pub(super) fn settings(&self, previous: &ServiceSettings) -> ServiceSettings {
        let mut all = self.node.of_file.clone();
        for integration in self.catalog.integrations.values() {
            if let Err(why) = self.add(integration, &mut all) {
                all.problems.push(format!("integration {}: {why}", integration.name));
            }
        }
        if let Some(acme) = &mut all.acme {
            self.add_zone_certificates(&mut acme.config);
        } else if self.catalog.integrations.values().all(|one| one.acme.is_none()) {
            // The issuer of a deleted integration stays, to remove the certificates that would otherwise expire.
            all.acme = previous.acme.clone().map(|mut acme| {
                acme.config.certificates.clear();
                acme
            });
        }
        all
    }

    /// Adds an integration's service, unless the node's file has it.
    fn add(&self, of: &Integration, all: &mut ServiceSettings) -> Result<(), String> {
        if let Some(webhook) = &of.webhook
            && all.webhooks.iter().all(|one| one.name != of.name)
        {
            all.webhooks.push(self.webhook(of, webhook)?);
        }
        if let (Some(acme), None) = (&of.acme, &all.acme) {
            all.acme = Some(self.service(self.acme(of, acme)?, &acme.authorities)?);
        }
        if let (Some(vault), None) = (&of.vault, &all.vault) {
            all.vault = Some(self.service(self.vault(vault)?, &vault.authorities)?);
        }
        if let (Some(kafka), None) = (&of.kafka, &all.kafka) {
            all.kafka = Some(self.service(self.kafka(of, kafka)?, &kafka.authorities)?);
        }
        if let (Some(server), None) = (&of.clickhouse, &all.clickhouse) {
            all.clickhouse = Some(self.service(self.clickhouse(of, server)?, &server.authorities)?);
        }
        Ok(())
    }

    fn service<T>(&self, config: T, authorities: &Authorities) -> Result<Service<T>, String> {
        let host = &self.node.host;
        let authorities: Vec<Bytes> = authorities.iter().flatten().cloned().map(Bytes::from).collect();
        let trusted: Vec<Bytes> =
            host.environment().authorities().iter().chain(&authorities).cloned().collect();
        let host = host.clone().with_environment(host.environment().clone().with_authorities(trusted));
        let tls = UpstreamTls::new(&host, &[]).map_err(|error| error.to_string())?;
        Ok(Service { config, tls, authorities })
    }

    /// `None` if the integration uses no such secret.
    fn secret(&self, of: &Integration, field: SecretField) -> Result<Option<String>, String> {
        let Some(id) = CredentialId::of_integration(of, field) else { return Ok(None) };
        let sealed = self.sealed.get(&id).ok_or_else(|| format!("{} is not stored; set it", field.path()))?;
        let keys = self.node.keys.as_ref().ok_or(NO_SEAL_KEYS)?;
        keys.open(&id, sealed).map(Some).map_err(|error| error.to_string())
    }

    fn webhook(&self, of: &Integration, webhook: &Webhook) -> Result<WebhookConfig, String> {
        let url = self.secret(of, SecretField::WebhookUrl)?.unwrap_or_default();
        let mut events = EVENT_TYPES.to_vec();
        events.retain(|kind| webhook.events.is_empty() || webhook.events.iter().any(|one| one == kind));
        Ok(WebhookConfig {
            name: of.name.clone(),
            url: Some(url.parse::<WebhookUrl>().map_err(|why| format!("webhook.url {why}"))?),
            url_file: None,
            secret: self.secret(of, SecretField::WebhookSecret)?.map(SecretSource::Stored),
            format: webhook.format,
            events,
            tenant: webhook.tenant.clone(),
        })
    }

    fn acme(&self, of: &Integration, acme: &AcmeIssuer) -> Result<AcmeConfig, String> {
        self.node.keys.as_ref().ok_or(NO_SEAL_KEYS)?;
        let key = self.secret(of, SecretField::AcmeKey)?.map(SecretSource::Stored);
        let certificates = acme.certificates.iter().map(|one| (one.name.clone(), spec(&acme.directory, one)));
        Ok(AcmeConfig {
            directory: acme.directory.clone(),
            contacts: acme.email.iter().map(|address| format!("mailto:{address}")).collect(),
            authorities: None,
            external_account: acme
                .external_key_id
                .clone()
                .zip(key)
                .map(|(key_id, key)| ExternalAccount { key_id, key }),
            certificates: certificates.collect(),
        })
    }

    /// A listed certificate of a zone's name takes precedence.
    fn add_zone_certificates(&self, acme: &mut AcmeConfig) {
        for zone in self.catalog.dns_zones.values() {
            let request = CertificateRequest {
                directory: acme.directory.clone(),
                domains: zone.certificate_domains().into_iter().collect(),
                profile: None,
                generation: 0,
            };
            let spec =
                CertificateSpec { request, validation: ValidationMethod::Dns { alias: None }, regions: None };
            acme.certificates.entry(zone.name.clone()).or_insert(spec);
        }
    }

    fn vault(&self, vault: &VaultServer) -> Result<VaultConfig, String> {
        let url = origin(&vault.url)?;
        let login = self.node.vault_login.as_ref().filter(|login| login.urls.contains(&url));
        let login =
            login.ok_or("this node's central.toml has no [vault_login] whose `urls` list the server")?;
        let mount = vault.mount.as_deref().or_else(|| vault.prefix.split('/').next());
        Ok(VaultConfig {
            url,
            prefix: vault.prefix.clone(),
            mount: mount.unwrap_or_default().to_owned(),
            namespace: vault.namespace.clone(),
            authorities: None,
            refresh: Duration::from_secs(vault.refresh_s.into()),
            auth: login.auth.clone(),
        })
    }

    fn kafka(&self, of: &Integration, kafka: &KafkaExport) -> Result<KafkaConfig, String> {
        let password = self.secret(of, SecretField::KafkaPassword)?.map(SecretSource::Stored);
        let login = kafka.sasl.clone().zip(password);
        Ok(KafkaConfig {
            brokers: kafka.brokers.iter().cloned().map(HostPort::try_from).collect::<Result<_, _>>()?,
            topic: kafka.topic.clone(),
            tls: kafka.tls,
            authorities: None,
            login: login.map(|(sasl, password)| KafkaLogin {
                mechanism: sasl.mechanism,
                user: sasl.user,
                password,
            }),
            keep_longer: DAY * kafka.keep_untaken_days,
        })
    }

    fn clickhouse(&self, of: &Integration, server: &ClickHouseExport) -> Result<ClickHouseConfig, String> {
        Ok(ClickHouseConfig {
            url: origin(&server.url)?,
            database: server.database.clone(),
            table: server.table.clone(),
            user: server.user.clone(),
            password: self.secret(of, SecretField::ClickHousePassword)?.map(SecretSource::Stored),
            authorities: None,
            keep_longer: DAY * server.keep_untaken_days,
            exports: true,
            store: StoreConfig::default(),
        })
    }
}

fn origin(url: &str) -> Result<Origin, String> {
    url.parse::<Origin>().map_err(|error| format!("{url} {error}"))
}

fn spec(directory: &str, certificate: &AcmeCertificate) -> CertificateSpec {
    let AcmeCertificate { domains, is_http, dns_alias, regions, profile, generation, name: _ } =
        certificate.clone();
    let domains = BTreeSet::from_iter(domains);
    CertificateSpec {
        request: CertificateRequest { directory: directory.to_owned(), domains, profile, generation },
        validation: if is_http { ValidationMethod::Http } else { ValidationMethod::Dns { alias: dns_alias } },
        regions: (!regions.is_empty()).then(|| BTreeSet::from_iter(regions)),
    }
}
