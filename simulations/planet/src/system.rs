//! All of this program's I/O: files, and the clock that limits a search. Simulation runs use neither.

#![expect(clippy::disallowed_methods, reason = "this program stands outside of every node")]

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io};

/// Reading input or writing output failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PlanetError {
    #[error("cannot read {0}: {1}; --data names the folder that docs/planet.md describes")]
    Read(PathBuf, io::Error),
    #[error("{0}, line {1}: not what docs/planet.md describes")]
    Malformed(PathBuf, usize),
    #[error("the data lacks {0}")]
    Lacks(&'static str),
    #[error("cannot write {0}: {1}")]
    Write(PathBuf, io::Error),
    #[error("cannot print: {0}")]
    Print(io::Error),
}

pub(crate) fn read(path: &Path) -> Result<String, PlanetError> {
    fs::read_to_string(path).map_err(|error| PlanetError::Read(path.into(), error))
}

pub(crate) fn write(folder: &Path, name: &str, text: &str) -> Result<(), PlanetError> {
    let path = folder.join(name);
    fs::create_dir_all(folder)
        .and_then(|()| fs::write(&path, text))
        .map_err(|error| PlanetError::Write(path, error))
}

/// The share of `budget` that is used, again and again until it is.
pub(crate) fn progress(budget: Duration) -> impl Iterator<Item = f64> {
    let began = Instant::now();
    std::iter::repeat_with(move || began.elapsed().div_duration_f64(budget)).take_while(|used| *used < 1.0)
}
