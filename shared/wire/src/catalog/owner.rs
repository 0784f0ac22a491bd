//! The owners of objects. Edges are not told about owners.

use base::Name;
use serde::{Deserialize, Serialize};

use super::{BudgetScope, Catalog, Change, ObjectId};

/// The party that manages an object.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Owner {
    /// Configuration files. Pruning removes the object when no file names it.
    #[default]
    Files,
    /// The admin API. Pruning keeps the object, and a file changes it only if it states an owner.
    Api,
}

impl Owner {
    /// The name in files and responses.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Files => "files",
            Self::Api => "api",
        }
    }
}

impl Change {
    /// The object that the change concerns.
    pub fn id(&self) -> ObjectId {
        match self {
            Self::Put(object) => object.id(),
            Self::Remove(id) | Self::SetOwner((id, _)) => id.clone(),
        }
    }

    /// The change that gives an object to `owner`.
    pub const fn set_owner(id: ObjectId, owner: Owner) -> Self {
        Self::SetOwner((id, owner))
    }
}

impl Catalog {
    /// The owner of an object; [`Owner::Files`] if there is no such object.
    pub fn owner(&self, id: &ObjectId) -> Owner {
        if self.api_owned.contains_key(id) { Owner::Api } else { Owner::Files }
    }

    /// Whether the object is a key of the API, or a budget of the API for such a key. These are outside the epochs.
    pub fn is_minted(&self, id: &ObjectId) -> bool {
        let is_api_key = |name: &Name| self.owner(&ObjectId::Key(name.clone())) == Owner::Api;
        match id {
            ObjectId::Key(name) => is_api_key(name),
            ObjectId::Budget(name) if self.owner(id) == Owner::Api => {
                let scope = self.budgets.get(name).map(|budget| &budget.scope);
                matches!(scope, Some(BudgetScope::Key(key) | BudgetScope::KeyModel((key, _))) if is_api_key(key))
            }
            _other => false,
        }
    }

    /// Only an existing object gets an owner, so that a later object of its name inherits none.
    pub(super) fn set_owner(&mut self, id: ObjectId, owner: Owner) {
        if owner == Owner::Api && self.object(&id).is_some() {
            self.api_owned.insert(id, ());
        } else {
            self.api_owned.remove(&id);
        }
    }

    /// The changes of owner from this configuration to `new`. A removal implies one.
    pub(super) fn owner_changes_to(&self, new: &Self) -> Vec<Change> {
        let changed = self.api_owned.diff(&new.api_owned);
        let remaining = changed.filter(|owner| owner.new.is_some() || new.object(owner.key).is_some());
        remaining.map(|owner| Change::set_owner(owner.key.clone(), new.owner(owner.key))).collect()
    }
}
