//! Fits a latency model to recent calls, by least squares with non-negative coefficients.
//!
//! A duration is the sum of a fixed time, a time per uncached input token, a time per output token, and a share of the
//! time during which earlier calls were still being prefilled. That share is 1 at a server that prefills one prompt at a
//! time, and near 0 at a cluster behind one address.

/// The four terms of a duration in that order, or their coefficients in seconds.
pub(crate) type Terms = [f64; 4];

/// The coefficients before any call has ended.
pub(crate) const ASSUMED: Terms = [0.01, 1e-4, 0.02, 1.0];
/// The prior counts as one sample for each term, of this size.
const PRIOR_SIZES: Terms = [1.0, 1_000.0, 20.0, 0.2];
/// The weight that earlier samples keep when one is added.
const RETAINED: f64 = 0.98;
/// Rounds of coordinate descent per sample. Each starts from the previous solution.
const ROUNDS: usize = 6;

/// The normal equations of the samples, and their solution.
#[derive(Clone, Debug)]
pub(crate) struct LatencyFit {
    products: [Terms; 4],
    targets: Terms,
    pub(crate) coefficients: Terms,
}

impl Default for LatencyFit {
    fn default() -> Self {
        Self { products: [[0.0; 4]; 4], targets: [0.0; 4], coefficients: ASSUMED }
    }
}

impl LatencyFit {
    /// Adds a sample. It takes effect with [`Self::solve`].
    pub(crate) fn add(&mut self, terms: Terms, seconds: f64) {
        self.forget(RETAINED);
        let weight = weight(dot(terms, ASSUMED));
        for ((row, target), term) in self.products.iter_mut().zip(&mut self.targets).zip(terms) {
            *target += weight * term * seconds;
            row.iter_mut().zip(terms).for_each(|(product, other)| *product += weight * term * other);
        }
    }

    /// Multiplies the weight of all samples so far.
    pub(crate) fn forget(&mut self, retained: f64) {
        for sum in self.products.as_flattened_mut().iter_mut().chain(&mut self.targets) {
            // Arithmetic on subnormal numbers is slow.
            *sum = if *sum < 1e-30 { 0.0 } else { *sum * retained };
        }
    }

    /// Updates the coefficients. Those that the samples leave open stay near `prior`, which counts as `samples` samples.
    #[expect(clippy::indexing_slicing, reason = "every array has four elements")]
    pub(crate) fn solve(&mut self, prior: Terms, samples: f64) {
        // Each equation is scaled once, so that the rounds need no division.
        let equations: [(Terms, f64); 4] = std::array::from_fn(|term| {
            let mut row = self.products[term];
            let size = PRIOR_SIZES[term];
            let pull = samples * weight(size * ASSUMED[term]) * size * size;
            let scale = 1.0 / (std::mem::take(&mut row[term]) + pull);
            (row.map(|product| product * scale), (self.targets[term] + pull * prior[term]) * scale)
        });
        for _round in 0..ROUNDS {
            for (term, (others, target)) in equations.iter().enumerate() {
                let best = target - dot(*others, self.coefficients);
                self.coefficients[term] = best.clamp(0.0, if term == 3 { 1.0 } else { 3_600.0 });
            }
        }
    }
}

pub(crate) fn dot(terms: Terms, by: Terms) -> f64 {
    terms[0] * by[0] + terms[1] * by[1] + terms[2] * by[2] + terms[3] * by[3]
}

/// The variance of a duration is taken to grow with its expected length.
fn weight(seconds: f64) -> f64 {
    1.0 / (seconds + 0.1)
}
