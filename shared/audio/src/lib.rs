//! Decodes and resamples audio in chunks, in constant memory.
