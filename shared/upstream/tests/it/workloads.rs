//! Conversations for the simulated region. Prompts consist of blocks, and equal ids stand for equal text.

use wire::prompt::{ChainBuilder, PromptChain, Speaker, chain_hash};

pub(crate) const BLOCK_TOKENS: u64 = 128;

/// A seeded source of random numbers.
pub(crate) struct Random(pub(crate) u64);

impl Random {
    pub(crate) const fn next(&mut self) -> u64 {
        self.0 = chain_hash(self.0, 0);
        self.0
    }

    pub(crate) fn between(&mut self, low: f64, high: f64) -> f64 {
        low + (high - low) * self.next() as f64 / u64::MAX as f64
    }

    pub(crate) fn log_normal(&mut self, sigma: f64) -> f64 {
        (sigma * (0..3).map(|_| self.between(-1.0, 1.0)).sum::<f64>()).exp()
    }

    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "small and positive")]
    fn blocks(&mut self, median: f64, sigma: f64) -> u64 {
        (median * self.log_normal(sigma)).ceil() as u64
    }
}

#[derive(Clone)]
pub(crate) struct Prompt {
    builder: ChainBuilder,
    /// The servers' own hashes of every prefix.
    blocks: Vec<u64>,
}

impl Prompt {
    pub(crate) fn system(id: u64, blocks: u64) -> Self {
        Self { builder: ChainBuilder::new(0), blocks: Vec::new() }.then(Speaker::System, id, blocks)
    }

    pub(crate) fn then(mut self, speaker: Speaker, id: u64, blocks: u64) -> Self {
        let text = id.to_le_bytes().repeat(64);
        for _ in 0..blocks {
            self.builder.push(speaker, &text);
            self.blocks.push(chain_hash(self.blocks.last().copied().unwrap_or(0), id));
        }
        self
    }

    /// Appends a short answer and the user's reply.
    pub(crate) fn reply(self, id: u64, blocks: u64) -> Self {
        self.then(Speaker::Model, id, 1).then(Speaker::User, id, blocks)
    }

    pub(crate) fn chain(&self) -> PromptChain {
        self.builder.clone().finish()
    }

    fn after(&self, pause: f64) -> Turn {
        Turn { pause, chain: self.chain(), blocks: self.blocks.clone() }
    }
}

/// A request that is sent `pause` seconds after the previous response.
pub(crate) struct Turn {
    pub(crate) pause: f64,
    pub(crate) chain: PromptChain,
    pub(crate) blocks: Vec<u64>,
}

pub(crate) type Workload = Vec<Vec<Turn>>;

/// Agents whose first prompts have 39 blocks, of which they share `shared`.
pub(crate) fn agents(random: &mut Random, shared: u64) -> Workload {
    let agent = |_| {
        let mut prompt = Prompt::system(0, 12).then(Speaker::User, 0, shared - 12).then(
            Speaker::User,
            random.next(),
            39 - shared,
        );
        let mut turns = vec![prompt.after(random.between(0.0, 8.0))];
        for _ in 1..10 {
            prompt = prompt.reply(random.next(), random.blocks(4.5, 0.9));
            turns.push(prompt.after(random.between(0.5, 3.0)));
        }
        turns
    };
    (0..36).map(agent).collect()
}

/// Six independent questions about each of 48 documents.
pub(crate) fn documents(random: &mut Random) -> Workload {
    let prompts = (0..48 * 6).map(|number| Prompt::system(number / 6, 62).then(Speaker::User, number, 1));
    prompts.map(|prompt| vec![prompt.after(random.between(0.0, 35.0))]).collect()
}

/// Many questions about ten manuals, of which a server can cache five. The first reads are too few to set the p95.
pub(crate) fn manuals(random: &mut Random) -> Workload {
    let manuals: Vec<_> = (0..10).map(|id| Prompt::system(id, 200)).collect();
    let prompts =
        manuals.into_iter().cycle().zip(0..1_000).map(|(manual, id)| manual.then(Speaker::User, id, 1));
    prompts.map(|prompt| vec![prompt.after(random.between(0.0, 250.0))]).collect()
}

/// Short conversations of very different lengths.
pub(crate) fn chats(random: &mut Random) -> Workload {
    let chat = |_| {
        let prompt = Prompt::system(0, 2).then(Speaker::User, random.next(), random.blocks(24.0, 1.1));
        let first = prompt.after(random.between(0.0, 40.0));
        let second = prompt.reply(random.next(), 2).after(random.between(1.0, 5.0));
        [first].into_iter().chain(random.next().is_multiple_of(2).then_some(second)).collect()
    };
    (0..200).map(chat).collect()
}
