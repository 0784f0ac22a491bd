//! Routing rules: compiles conditions written in CEL and evaluates them for a call. A pure package.
