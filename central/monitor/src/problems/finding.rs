//! A rule's verdict at one instant, and how a cause hides its symptoms.

use std::fmt::Display;
use std::time::Duration;

use base::{ModelName, Name, RegionName, TenantName, WallMs};
use central_api::{AttentionItem, AttentionKind, AttentionSeverity};
use central_services::config_health::shortened;

/// How long a finding lasts before it opens a problem, unless its rule says otherwise.
const OPEN_AFTER: Duration = Duration::from_secs(10);

/// A part of the mesh whose failure causes other failures.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Component {
    Majority,
    /// The disks that central's majority writes its log to.
    Log,
    Region(RegionName),
    /// The network between a region and some other region.
    Link(RegionName),
    Node(Name),
    /// A fault that an edge reports about DNS, by its message.
    Dns(String),
    Provider(Name),
    /// The servers of a model.
    Servers(ModelName),
    /// The requests to a model.
    Model(ModelName),
}

/// Something that is wrong now. Its kind, subject and `instance` identify it over time.
#[derive(Clone, Debug)]
pub(super) struct Finding {
    pub(super) item: AttentionItem,
    pub(super) instance: String,
    /// Replaces the subject in its identity, where several subjects share one fault.
    pub(super) shared_as: Option<String>,
    pub(super) open_after: Duration,
    pub(super) explains: Vec<Component>,
    pub(super) depends_on: Vec<Component>,
}

impl Finding {
    /// A finding without relations to others.
    pub(super) const fn of(item: AttentionItem) -> Self {
        Self {
            item,
            instance: String::new(),
            shared_as: None,
            open_after: OPEN_AFTER,
            explains: Vec::new(),
            depends_on: Vec::new(),
        }
    }

    /// A warning. `cause`, `effect` and `fix` are sentences.
    pub(super) fn new(
        kind: AttentionKind,
        subject: &(impl Display + ?Sized),
        cause: impl Into<String>,
        effect: impl Into<String>,
        fix: impl Into<String>,
    ) -> Self {
        let item = AttentionItem {
            severity: AttentionSeverity::Warning,
            kind,
            subject: subject.to_string(),
            message: shortened(&cause.into()),
            detail: None,
            fix: fix.into(),
            command: None,
            age_ms: 0,
            id: String::new(),
            since: WallMs::default(),
            until: None,
            effect: effect.into(),
            requests: None,
            tenant: None,
            models: Vec::new(),
        };
        Self::of(item)
    }

    pub(super) fn id(&self) -> String {
        let subject = self.shared_as.as_ref().unwrap_or(&self.item.subject);
        let identity = format!("{} {subject} {}", label(self.item.kind), self.instance);
        let hash = ring::digest::digest(&ring::digest::SHA256, identity.as_bytes());
        data_encoding::HEXLOWER.encode(hash.as_ref()).chars().take(16).collect()
    }

    pub(super) const fn critical_if(mut self, is_critical: bool) -> Self {
        if is_critical {
            self.item.severity = AttentionSeverity::Critical;
        }
        self
    }

    /// Makes the finding standing advice, which is listed and removed at once.
    pub(super) const fn notice(mut self) -> Self {
        self.item.severity = AttentionSeverity::Notice;
        self.open_after(Duration::ZERO)
    }

    /// Tells apart findings of one kind and subject.
    pub(super) fn instance(mut self, instance: &(impl Display + ?Sized)) -> Self {
        self.instance = instance.to_string();
        self
    }

    /// Zero suits a recorded fact, which cannot flap.
    pub(super) const fn open_after(mut self, delay: Duration) -> Self {
        self.open_after = delay;
        self
    }

    /// Sets the start, where the rule knows it. The default is the time of the first finding.
    pub(super) const fn since(mut self, since: WallMs) -> Self {
        self.item.since = since;
        self
    }

    pub(super) fn evidence(mut self, evidence: impl Into<String>) -> Self {
        self.item.detail = Some(shortened(&evidence.into())).filter(|text| !text.is_empty());
        self
    }

    /// Sets the command from the arguments of `portolan`. See [`shell_word`].
    pub(super) fn command(mut self, arguments: impl AsRef<str>) -> Self {
        self.item.command = Some(format!("portolan {}", arguments.as_ref()));
        self
    }

    pub(super) fn requests(mut self, query: impl Into<String>) -> Self {
        self.item.requests = Some(query.into());
        self
    }

    /// Shows the whole finding to the admins of `tenant`, so it must name nothing outside that tenant.
    pub(super) fn tenant(mut self, tenant: Option<TenantName>) -> Self {
        self.item.tenant = tenant;
        self
    }

    /// Names the models whose clients notice the problem. Tenants that may use them learn only that.
    pub(super) fn harms(mut self, models: impl IntoIterator<Item = ModelName>) -> Self {
        self.item.models.extend(models);
        self
    }

    /// Hides the other findings that depend on one of `components`.
    pub(super) fn explains(mut self, components: impl IntoIterator<Item = Component>) -> Self {
        self.explains.extend(components);
        self
    }

    /// Hides this finding while another explains one of `components`.
    pub(super) fn depends_on(mut self, components: impl IntoIterator<Item = Component>) -> Self {
        self.depends_on.extend(components);
        self
    }
}

/// The name of a kind or a severity in the API.
pub(super) fn label(value: impl serde::Serialize) -> String {
    serde_json::to_string(&value).unwrap_or_default().replace('"', "")
}

pub(super) fn joined(parts: impl IntoIterator<Item = impl Display>, separator: &str) -> String {
    parts.into_iter().map(|part| part.to_string()).collect::<Vec<_>>().join(separator)
}

/// Quotes `word` if a shell would change it.
pub(super) fn shell_word(word: &(impl Display + ?Sized)) -> String {
    let word = word.to_string();
    let is_plain = word.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_./:@=,".contains(letter));
    if is_plain && !word.is_empty() { word } else { format!("'{}'", word.replace('\'', r"'\''")) }
}
