//! Expands the 8-bit samples of telephone audio (ITU-T G.711).

/// A companding law.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Companding {
    /// A-law.
    ALaw,
    /// µ-law.
    MuLaw,
}

impl Companding {
    /// Expands a sample to 16 bits.
    pub fn expand(self, sample: u8) -> i16 {
        let bits = sample ^ if self == Self::ALaw { 0x55 } else { 0x7f };
        let segment = (bits >> 4) & 7;
        let step = i16::from(bits & 15);
        let magnitude = match (self, segment) {
            (Self::ALaw, 0) => step * 16 + 8,
            (Self::ALaw, _) => (step * 16 + 264) << (segment - 1),
            (Self::MuLaw, _) => ((step * 8 + 132) << segment) - 132,
        };
        if sample & 0x80 == 0 { -magnitude } else { magnitude }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_expand_to_the_values_of_the_standard() {
        let samples = [0x00, 0x2a, 0x55, 0x80, 0xd5, 0xff];
        let expand = |law: Companding| samples.map(|sample| law.expand(sample));
        assert_eq!(expand(Companding::ALaw), [-5_504, -32_256, -8, 5_504, 8, 848]);
        assert_eq!(expand(Companding::MuLaw), [-32_124, -5_372, -716, 32_124, 716, 0]);
    }
}
