//! CRC-32C, the checksum of batches.
//!
//! By carry-less multiplication alone, or by the processor's CRC instruction alone. `crc_fast`'s own function for
//! this checksum mixes the two, and is slower than the better of them where there is no AVX-512.

use std::sync::LazyLock;

use crc_fast::{CrcParams, Digest, checksum_with_params};

static CRC_32C: LazyLock<CrcParams> = LazyLock::new(|| {
    let (polynomial, all, check) = (0x1edc_6f41, 0xffff_ffff, 0xe306_9283);
    CrcParams::new("CRC-32C", 32, polynomial, all, true, all, check)
});

/// Whether the instruction is the faster way. Processors older than VPCLMULQDQ may run it at a third of its speed,
/// and with AVX-512 the multiplication is four times as wide.
fn prefers_instruction() -> bool {
    #[cfg(target_arch = "x86_64")]
    return is_x86_feature_detected!("vpclmulqdq") && !is_x86_feature_detected!("avx512vl");
    #[cfg(not(target_arch = "x86_64"))]
    false
}

/// Returns the CRC-32C of `bytes`.
pub(crate) fn crc(bytes: &[u8]) -> u32 {
    if prefers_instruction() {
        return crc32c::crc32c(bytes);
    }
    checksum_with_params(*CRC_32C, bytes) as u32
}

/// Returns the CRC-32C of `first` followed by `second`.
pub fn crc_of_both(first: &[u8], second: &[u8]) -> u32 {
    if prefers_instruction() {
        return crc32c::crc32c_append(crc32c::crc32c(first), second);
    }
    let mut digest = Digest::new_with_params(*CRC_32C);
    digest.update(first);
    digest.update(second);
    digest.finalize() as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_checksum_is_crc_32c_for_every_length_and_split() {
        let bytes: Vec<u8> = (0..1_500_u32).map(|i| (i * 31 % 251) as u8).collect();
        assert_eq!(crc(b"123456789"), 0xe306_9283);
        for len in (0..300).chain([511, 512, 1_024, 1_500]) {
            let wanted = crc_fast::crc32_iscsi(&bytes[..len]);
            assert_eq!(crc(&bytes[..len]), wanted);
            let (first, second) = bytes[..len].split_at(len / 3);
            assert_eq!(crc_of_both(first, second), wanted);
        }
    }
}
