//! Tools that a provider runs and may charge for: their uses in a response, and their limits in a request.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A hosted tool that a price can name. Web searches have a rate and a count of their own.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    strum::VariantArray,
    strum::IntoStaticStr,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum HostedTool {
    /// A container that runs code. Each GB of requested memory is one use.
    CodeExecution,
    /// A search in stored files.
    FileSearch,
    /// A generated image of high or unstated quality.
    ImageGeneration,
    /// A generated image of medium quality.
    ImageGenerationMedium,
    /// A generated image of low quality.
    ImageGenerationLow,
    /// A fetch of a web page.
    WebFetch,
    /// A query of a map service.
    Maps,
    /// A search of posts on X.
    #[strum(serialize = "x_search")]
    XSearch,
    /// A question to another model.
    Advisor,
    /// A call of any other hosted tool.
    Other,
    /// A response with at least one web search. Its count follows from that of the searches.
    GroundedPrompt,
}

/// The number of uses of each hosted tool. It is stored as a map, so that tools can be added.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "BTreeMap<HostedTool, u16>")]
pub struct ToolUses([u16; HostedTool::ALL.len()]);

/// The hosted tools that a request offers to a model.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OfferedTools {
    max_uses: ToolUses,
    /// One bit for each tool that is sent even without a price.
    allowed: u16,
    /// One bit for each tool whose uses the response does not show.
    unreported: u16,
    /// The GB of memory of a new container; 0 if the request continues in an existing one.
    container_gb: Option<u8>,
}

impl HostedTool {
    /// Every tool, in the order of declaration.
    pub const ALL: [Self; 11] = crate::variants();

    /// The name in files and records.
    pub const fn as_str(self) -> &'static str {
        self.into_str()
    }

    /// The inverse of [`Self::as_str`].
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|tool| tool.as_str() == name)
    }

    /// The tool of which this one is a cheaper grade, or else itself.
    pub const fn highest_grade(self) -> Self {
        if matches!(self, Self::ImageGenerationMedium | Self::ImageGenerationLow) {
            Self::ImageGeneration
        } else {
            self
        }
    }

    const fn bit(self) -> u16 {
        1 << (self as u16)
    }
}

impl ToolUses {
    /// No use of any tool.
    pub const NONE: Self = Self([0; HostedTool::ALL.len()]);

    /// The uses of `tool`.
    pub fn get(&self, tool: HostedTool) -> u64 {
        self.0.get(tool as usize).copied().map_or(0, u64::from)
    }

    /// Sets the uses of `tool`, saturating at 65,535.
    pub fn set(&mut self, tool: HostedTool, uses: u64) {
        if let Some(count) = self.0.get_mut(tool as usize) {
            *count = u16::try_from(uses).unwrap_or(u16::MAX);
        }
    }

    /// Adds to the uses of `tool`.
    pub fn add(&mut self, tool: HostedTool, uses: u64) {
        self.set(tool, self.get(tool).saturating_add(uses));
    }

    /// Raises the uses of `tool` to at least `uses`.
    pub fn raise(&mut self, tool: HostedTool, uses: u64) {
        self.set(tool, self.get(tool).max(uses));
    }

    /// The tools that have uses, each with their number.
    pub fn used(self) -> impl Iterator<Item = (HostedTool, u16)> {
        HostedTool::ALL.into_iter().zip(self.0).filter(|(_tool, uses)| *uses > 0)
    }
}

impl Serialize for ToolUses {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if *self == Self::NONE {
            return serializer.collect_map(std::iter::empty::<(HostedTool, u16)>());
        }
        BTreeMap::<HostedTool, u16>::from(*self).serialize(serializer)
    }
}

impl From<BTreeMap<HostedTool, u16>> for ToolUses {
    fn from(uses: BTreeMap<HostedTool, u16>) -> Self {
        Self(HostedTool::ALL.map(|tool| uses.get(&tool).copied().unwrap_or(0)))
    }
}

impl From<ToolUses> for BTreeMap<HostedTool, u16> {
    fn from(uses: ToolUses) -> Self {
        let mut map = Self::new();
        map.extend(uses.used());
        map
    }
}

impl OfferedTools {
    /// Adds a tool. Unless it `is_allowed`, it is sent only if it has a price.
    pub fn offer(&mut self, tool: HostedTool, max_uses: u32, is_allowed: bool) {
        self.max_uses.add(tool, max_uses.into());
        self.allowed |= if is_allowed { tool.bit() } else { 0 };
    }

    /// Charges one use of an offered tool even if the response shows none.
    pub const fn assume_use(&mut self, tool: HostedTool) {
        self.unreported |= tool.bit();
    }

    /// Adds a container with `gb` of memory, or with 0 an existing one.
    pub fn add_container(&mut self, gb: u8) {
        self.container_gb = Some(self.container_gb.unwrap_or(0).saturating_add(gb));
    }

    /// These tools without those that are not sent.
    pub(crate) fn sent(mut self, is_priced: impl Fn(HostedTool) -> bool) -> Self {
        for (tool, _uses) in self.max_uses.used() {
            if self.allowed & tool.bit() == 0 && !is_priced(tool) {
                self.max_uses.set(tool, 0);
            }
        }
        self
    }

    /// The maximum number of results.
    pub(crate) fn rounds(&self) -> u32 {
        self.max_uses.used().map(|(_tool, uses)| u32::from(uses)).sum()
    }

    /// The most uses that can be charged.
    pub(crate) fn worst_case(&self) -> ToolUses {
        self.charged(self.max_uses)
    }

    /// The uses to charge for a response that shows `uses`.
    pub(crate) fn charged(&self, mut uses: ToolUses) -> ToolUses {
        for (tool, _max) in self.max_uses.used().filter(|(tool, _max)| self.unreported & tool.bit() != 0) {
            uses.raise(tool, 1);
        }
        match self.container_gb.filter(|_gb| uses.get(HostedTool::CodeExecution) > 0) {
            Some(0) => uses.set(HostedTool::CodeExecution, 0),
            Some(gb) => uses.raise(HostedTool::CodeExecution, gb.into()),
            None => {}
        }
        uses
    }
}
