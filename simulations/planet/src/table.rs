//! Markdown tables of means over seeds, with 95 % confidence intervals.

use std::fmt;

/// Student's t at 97.5 %, from one degree of freedom on. The last serves for more, which errs on the wide side.
const STUDENT: [f64; 12] =
    [12.706, 4.303, 3.182, 2.776, 2.571, 2.447, 2.365, 2.306, 2.262, 2.228, 2.201, 2.179];

#[derive(Clone, Copy, Debug)]
pub(crate) struct Estimate {
    pub(crate) mean: f64,
    /// Half the interval; 0 of a single sample.
    pub(crate) margin: f64,
}

impl FromIterator<f64> for Estimate {
    fn from_iter<I: IntoIterator<Item = f64>>(samples: I) -> Self {
        let samples: Vec<_> = samples.into_iter().collect();
        let count = samples.len() as f64;
        let mean = samples.iter().sum::<f64>() / count;
        let variance = samples.iter().map(|sample| (sample - mean).powi(2)).sum::<f64>() / (count - 1.0);
        let student = STUDENT.iter().take(samples.len().saturating_sub(1)).next_back();
        Self { mean, margin: student.map_or(0.0, |student| student * (variance / count).sqrt()) }
    }
}

impl fmt::Display for Estimate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { mean, margin } = *self;
        let digits = [100.0, 10.0].iter().filter(|limit| mean != 0.0 && mean.abs() < **limit).count();
        match mean {
            _ if mean.is_nan() => write!(f, "–"),
            _ if mean.is_infinite() => write!(f, "∞"),
            _ if margin < 1e-9 => write!(f, "{mean:.digits$}"),
            _ => write!(f, "{mean:.digits$} ± {margin:.digits$}"),
        }
    }
}

#[derive(Debug)]
pub(crate) struct Table {
    pub(crate) title: String,
    pub(crate) columns: Vec<String>,
    pub(crate) rows: Vec<(String, Vec<Estimate>)>,
}

impl Table {
    pub(crate) fn new(title: &str, columns: impl IntoIterator<Item = impl ToString>) -> Self {
        Self {
            title: title.into(),
            columns: columns.into_iter().map(|column| column.to_string()).collect(),
            rows: Vec::new(),
        }
    }

    pub(crate) fn push(&mut self, name: impl Into<String>, cells: impl IntoIterator<Item = Estimate>) {
        self.rows.push((name.into(), cells.into_iter().collect()));
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "| {} | {} |\n|---|{}",
            self.title,
            self.columns.join(" | "),
            "--:|".repeat(self.columns.len())
        )?;
        self.rows.iter().try_for_each(|(name, cells)| {
            writeln!(
                f,
                "| {name} | {} |",
                cells.iter().map(Estimate::to_string).collect::<Vec<_>>().join(" | ")
            )
        })
    }
}
