//! The variants of an enum as an array.

/// All variants of an enum, in the order of their declaration.
///
/// # Panics
/// If the enum has not `N` variants. In a constant, that fails the build.
#[expect(clippy::expect_used, reason = "only constants call it")]
pub const fn variants<E: strum::VariantArray + Copy, const N: usize>() -> [E; N] {
    *E::VARIANTS.as_array().expect("the enum has another number of variants")
}
