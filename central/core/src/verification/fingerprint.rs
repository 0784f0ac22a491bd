//! Digests of a model's settings, which decide whether a verification result still applies.

use base::Since;
use serde::{Deserialize, Serialize};
use wire::catalog::policy::verification::VerificationPolicy;
use wire::catalog::{Catalog, Model, Replica};
use wire::codec;

/// The digests of a model and its provider. They are stored, so their inputs never change order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ModelFingerprint {
    /// Covers which model is called, and through which API. A change voids a pass.
    pub identity: u64,
    /// Covers the other settings that checks depend on. A change causes a recheck, during which the model stays live.
    pub settings: u64,
}

impl ModelFingerprint {
    /// The fingerprint of a model of `catalog`.
    pub fn of(model: &Model, catalog: &Catalog) -> Self {
        let provider = model.provider.as_ref().and_then(|name| catalog.providers.get(name));
        let identity = (
            (model.upstream_name(), model.dialect, &model.operations),
            (&model.request, &model.mapping, &model.policy.inference.tensors, &model.policy.lora),
            provider
                .map(|provider| (&provider.base_url, provider.dialect, &provider.auth, &provider.request)),
        );
        // Replicas that central adds and removes would cause a recheck at every change of scale.
        let is_configured = |replica: &&Replica| !replica.is_placed() && !replica.is_registered();
        let replicas = model.replicas.iter().filter(is_configured);
        let replicas: Vec<_> = replicas.map(|replica| (&replica.url, replica.authenticated)).collect();
        let version = model.serving.placement.as_ref().map(|placement| &placement.version);
        let VerificationPolicy { max_cost, skip, sample_model, sample_request, .. } =
            &model.policy.verification;
        let settings = (
            (&model.price, model.context, model.output_cap, &model.tokenizer, model.audio, model.limits),
            (&model.schema, Since::<2>::field(&model.profile), replicas, version),
            (max_cost, skip, sample_model, sample_request),
            provider.map(|provider| {
                let prices = Since::<2>::field(&provider.default_prices);
                let profile = Since::<2>::field(&provider.profile);
                (&provider.keys, prices, profile, Since::<2>::field(&provider.network))
            }),
        );
        Self { identity: digest(&identity), settings: digest(&settings) }
    }
}

/// FNV-1a of the stored form. Operators write the input, so the hash need not resist an attacker.
fn digest(value: &impl Serialize) -> u64 {
    let bytes = codec::encode_state(value).unwrap_or_default();
    bytes
        .into_iter()
        .fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
}
