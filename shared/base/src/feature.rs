//! The behaviours that need a format level above the first, each with the level that adds it.
//!
//! Rows up to [`MIN_LEVEL`](crate::level::MIN_LEVEL) serve only the state machine, which replays older logs.
//! A released row never changes, because nodes of different releases must agree on it. A new one takes
//! [`NEWEST_LEVEL`](crate::level::NEWEST_LEVEL).

macro_rules! features {
    ($($(#[$doc:meta])+ $name:ident = $level:literal,)+) => {
        /// A behaviour that a mesh has only from some format level on.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Feature {
            $($(#[$doc])+ $name,)+
        }

        impl Feature {
            /// The lowest format level that has the feature.
            pub const fn first_level(self) -> u16 {
                match self {
                    $(Self::$name => $level,)+
                }
            }
        }

        $(const _: () = assert!($level <= crate::level::NEWEST_LEVEL, "the feature's level is not open");)+
    };
}

features! {
    /// The receipt of a crash has a cost, and counts as usage.
    CrashCosts = 2,
    /// A decision about a budget applies to the window that is open at the decision's time.
    DecisionWindows = 2,
    /// The state can hold a recovery.
    Recovery = 2,

    /// An edited budget keeps its spending.
    BudgetInheritance = 3,
    /// Silent edges expire, and the state is compacted.
    Expiry = 3,
    /// Models without `serving.speed` are planned and placed.
    LearnedSpeed = 3,
    /// An epoch records the log position of a generated secret.
    SecretStamps = 3,
    /// Nodes share limits.
    SharedLimits = 3,
    /// A tenant's id has a generation.
    TenantGenerations = 3,

    /// The edges of a region give each other credit, and keep some for idle budgets.
    CreditTransfers = 4,
    /// Prices have hours and rates for media, a provider has a price for unlisted models, and Bedrock has embeddings.
    DetailedPrices = 4,
    /// Routes, groups and budgets name a wildcard's models without a copy, and a wildcard keeps the names that it serves.
    WildcardReferences = 4,
    /// A rollback can be of one change or one object, and keeps the tenants of minted keys.
    PartialRollback = 4,
    /// The state records the restrictions that operators set on tenants' objects.
    ImposedRestrictions = 4,

    /// A credential records its source and ends with it, and only a binding gives a certificate a role.
    CredentialSources = 5,
    /// A tenant's admin cannot leave a policy that an operator set, and a rollback lifts no restriction by itself.
    BindingPolicies = 5,
    /// An edge that leaves hands its objects to other regions, and a deleted tenant's content has a grace period.
    ObjectRetention = 5,
    /// A receipt states whether its cost includes the surcharge of a geography.
    RegionalSurcharge = 5,
    /// Reports have rows for corrections, a period can be repriced, and a lost edge's credit stays reserved.
    Statements = 5,
    /// Responses are written before they are answered, and a deletion reaches the provider's copy.
    DurableResponses = 5,
}

impl Feature {
    /// Whether a mesh at `level` has the feature.
    pub const fn exists_at(self, level: u16) -> bool {
        level >= self.first_level()
    }

    /// Tells an operator that `subject` needs the feature's level, and how to reach it.
    pub fn upgrade_message(self, subject: &str) -> String {
        let level = self.first_level();
        format!(
            "{subject} needs format level {level}; upgrade every node, then run `portolan nodes level {level}`"
        )
    }
}
