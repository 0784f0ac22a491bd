//! The kinds of callers: the configuration and the headers of each, and its exceptions from the table.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{UserHash, WallMs};
use http::Request;
use jwt::testing::TestSigner;
use wire::catalog::{Auth, Catalog, CatalogObject, Change, PERSONAL_APP, Person, PersonalKeys};

use super::entries::Entry;
use super::rows::{Outcome, Path, Policy};
use crate::stage::{self, with};

pub(super) const OWN_CREDENTIAL: &str = "sk-of-the-client";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CallerKind {
    Key,
    PersonalKey,
    /// The provider of `other` takes the client's own credential.
    OwnCredential,
}

impl CallerKind {
    pub(super) fn configure(self, catalog: &mut Catalog) {
        match self {
            Self::Key => {}
            Self::PersonalKey => bind_key_to_person(catalog),
            Self::OwnCredential => {
                catalog.providers.get_mut("vendor").unwrap().auth = Auth::Client(());
            }
        }
    }

    pub(super) fn authenticate<B>(self, request: Request<B>) -> Request<B> {
        if self != Self::OwnCredential {
            return request;
        }
        let request = with(request, "x-portolan-api-key", "sk-test");
        with(request, "authorization", &format!("Bearer {OWN_CREDENTIAL}"))
    }

    pub(super) fn outcome(self, policy: Policy, entry: Entry, path: Path) -> Outcome {
        use Path::{Canary, Downgrade, Failover, LastResort, Moderation, Shadow, Substitute};
        if self != Self::OwnCredential {
            return policy.outcome(entry, path);
        }
        // The credential goes only to the first target of the requested name, and is never stored.
        if matches!(path, Failover | Downgrade | Substitute | LastResort | Canary | Shadow | Moderation)
            || matches!(entry, Entry::Batch | Entry::Background)
        {
            return Outcome::Withheld;
        }
        // Any rule on the wrapper keeps a wildcard's name from the model.
        let limits_cost =
            policy.spent_budget().is_some() || (policy == Policy::RuleCost && path != Path::Wildcard);
        let applied = if limits_cost { Policy::None } else { policy };
        applied.outcome(entry, path)
    }
}

fn bind_key_to_person(catalog: &mut Catalog) {
    let jwks = jwt::write_key_set(&[TestSigner::new(1).public_key()]);
    let with_issuer = stage::catalog(&format!(
        "issuers: [{{name: corp, url: 'https://idp.invalid', jwks: '{jwks}', algorithms: [EdDSA], \
         sign_in: {{client_id: cli, audience: admin}}}}]"
    ));
    catalog.issuers = with_issuer.issuers;
    let mut app = catalog.apps.values().next().unwrap().clone();
    app.name = PERSONAL_APP.parse().unwrap();
    app.personal_keys = Some(Arc::new(PersonalKeys {
        issuer: "corp".parse().unwrap(),
        everyone: true,
        groups: Vec::new(),
        claims: BTreeMap::new(),
        models: Vec::new(),
        lifetime_s: 3_600,
        paused: false,
        removed: BTreeSet::new(),
    }));
    let person = Person {
        issuer: "corp".parse().unwrap(),
        subject: "ann".to_owned(),
        user: UserHash::of_person(&[7; 32]),
        name: None,
        email: None,
        lapses: WallMs::from_millis(1 << 42),
    };
    let key = catalog.keys.get_mut("k").unwrap();
    key.app = app.name.clone();
    key.edit_lifecycle(|lifecycle| lifecycle.person = Some(Arc::new(person)));
    catalog.apply(Change::Put(CatalogObject::App(app)));
}
