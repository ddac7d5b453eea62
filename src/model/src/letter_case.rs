//! The cases of letters, as Unicode 17 has them.
//!
//! Indexes and generated columns store the results of `lower` and `upper`, so a newer compiler must not change them.
//! Unicode never changes a pair of cases, but it adds pairs, also for old letters: version 18 gives `ɷ` a capital. So
//! the standard library maps only the letters that had another case in version 17.

/// The first and last code points of the ranges of those letters, beyond ASCII.
#[rustfmt::skip]
const LETTERS: &[(u32, u32)] = &[
    (0xb5, 0xb5), (0xc0, 0xd6), (0xd8, 0xf6), (0xf8, 0x137), (0x139, 0x18c), (0x18e, 0x1a9), (0x1ac, 0x1b9),
    (0x1bc, 0x1bd), (0x1bf, 0x1bf), (0x1c4, 0x220), (0x222, 0x233), (0x23a, 0x254), (0x256, 0x257), (0x259, 0x259),
    (0x25b, 0x25c), (0x260, 0x261), (0x263, 0x266), (0x268, 0x26c), (0x26f, 0x26f), (0x271, 0x272), (0x275, 0x275),
    (0x27d, 0x27d), (0x280, 0x280), (0x282, 0x283), (0x287, 0x28c), (0x292, 0x292), (0x29d, 0x29e), (0x345, 0x345),
    (0x370, 0x373), (0x376, 0x377), (0x37b, 0x37d), (0x37f, 0x37f), (0x386, 0x386), (0x388, 0x38a), (0x38c, 0x38c),
    (0x38e, 0x3a1), (0x3a3, 0x3d1), (0x3d5, 0x3f5), (0x3f7, 0x3fb), (0x3fd, 0x481), (0x48a, 0x52f), (0x531, 0x556),
    (0x561, 0x587), (0x10a0, 0x10c5), (0x10c7, 0x10c7), (0x10cd, 0x10cd), (0x10d0, 0x10fa), (0x10fd, 0x10ff),
    (0x13a0, 0x13f5), (0x13f8, 0x13fd), (0x1c80, 0x1c8a), (0x1c90, 0x1cba), (0x1cbd, 0x1cbf), (0x1d79, 0x1d79),
    (0x1d7d, 0x1d7d), (0x1d8e, 0x1d8e), (0x1e00, 0x1e9b), (0x1e9e, 0x1e9e), (0x1ea0, 0x1f15), (0x1f18, 0x1f1d),
    (0x1f20, 0x1f45), (0x1f48, 0x1f4d), (0x1f50, 0x1f57), (0x1f59, 0x1f59), (0x1f5b, 0x1f5b), (0x1f5d, 0x1f5d),
    (0x1f5f, 0x1f7d), (0x1f80, 0x1fb4), (0x1fb6, 0x1fbc), (0x1fbe, 0x1fbe), (0x1fc2, 0x1fc4), (0x1fc6, 0x1fcc),
    (0x1fd0, 0x1fd3), (0x1fd6, 0x1fdb), (0x1fe0, 0x1fec), (0x1ff2, 0x1ff4), (0x1ff6, 0x1ffc), (0x2126, 0x2126),
    (0x212a, 0x212b), (0x2132, 0x2132), (0x214e, 0x214e), (0x2160, 0x217f), (0x2183, 0x2184), (0x24b6, 0x24e9),
    (0x2c00, 0x2c70), (0x2c72, 0x2c73), (0x2c75, 0x2c76), (0x2c7e, 0x2ce3), (0x2ceb, 0x2cee), (0x2cf2, 0x2cf3),
    (0x2d00, 0x2d25), (0x2d27, 0x2d27), (0x2d2d, 0x2d2d), (0xa640, 0xa66d), (0xa680, 0xa69b), (0xa722, 0xa72f),
    (0xa732, 0xa76f), (0xa779, 0xa787), (0xa78b, 0xa78d), (0xa790, 0xa794), (0xa796, 0xa7ae), (0xa7b0, 0xa7dc),
    (0xa7f5, 0xa7f6), (0xab53, 0xab53), (0xab70, 0xabbf), (0xfb00, 0xfb06), (0xfb13, 0xfb17), (0xff21, 0xff3a),
    (0xff41, 0xff5a), (0x10400, 0x1044f), (0x104b0, 0x104d3), (0x104d8, 0x104fb), (0x10570, 0x1057a),
    (0x1057c, 0x1058a), (0x1058c, 0x10592), (0x10594, 0x10595), (0x10597, 0x105a1), (0x105a3, 0x105b1),
    (0x105b3, 0x105b9), (0x105bb, 0x105bc), (0x10c80, 0x10cb2), (0x10cc0, 0x10cf2), (0x10d50, 0x10d65),
    (0x10d70, 0x10d85), (0x118a0, 0x118df), (0x16e40, 0x16e7f), (0x16ea0, 0x16eb8), (0x16ebb, 0x16ed3),
    (0x1e900, 0x1e943),
];

fn has_other_case(letter: char) -> bool {
    let code = u32::from(letter);
    let range = || LETTERS.get(LETTERS.partition_point(|(_, last)| *last < code));
    letter.is_ascii() || range().is_some_and(|(first, _)| *first <= code)
}

/// The small letters for a letter. There can be several, as for `İ`.
pub fn lower_letters(letter: char) -> impl Iterator<Item = char> {
    let is_mapped = has_other_case(letter);
    is_mapped.then(|| letter.to_lowercase()).into_iter().flatten().chain((!is_mapped).then_some(letter))
}

/// The capitals for a letter. There can be several, as for `ß`.
pub fn upper_letters(letter: char) -> impl Iterator<Item = char> {
    let is_mapped = has_other_case(letter);
    is_mapped.then(|| letter.to_uppercase()).into_iter().flatten().chain((!is_mapped).then_some(letter))
}

/// The first of `lower_letters`.
pub fn lower_letter(letter: char) -> char {
    lower_letters(letter).next().unwrap_or(letter)
}

/// A letter that has several capitals stays as it is.
pub fn upper_letter(letter: char) -> char {
    let mut capitals = upper_letters(letter);
    capitals.next().filter(|_| capitals.next().is_none()).unwrap_or(letter)
}

/// Like `str::to_lowercase`.
pub fn lower(text: &str) -> String {
    let is_newer =
        |letter: char| letter.is_uppercase() && !has_other_case(letter) && letter.to_lowercase().ne([letter]);
    if text.is_ascii() || !text.contains(is_newer) {
        return text.to_lowercase();
    }
    // A sigma depends on its neighbours, so the text is converted in the longest possible parts.
    let mut newer = text.matches(is_newer);
    text.split(is_newer).map(|part| part.to_lowercase() + newer.next().unwrap_or_default()).collect()
}

/// Like `str::to_uppercase`.
pub fn upper(text: &str) -> String {
    if text.is_ascii() { text.to_ascii_uppercase() } else { text.chars().flat_map(upper_letters).collect() }
}

/// Applies Unicode's simple case folding, by which Arrow compares letters in ILIKE.
pub fn fold(text: &str) -> String {
    let fold_letter = |letter: char| {
        crate::budget::checkpoint();
        match letter {
            // Only Turkish pairs these with `I` and `i`.
            'ı' | 'İ' => letter,
            _ => lower_letter(upper_letter(letter)),
        }
    };
    if text.is_ascii() { text.to_ascii_lowercase() } else { text.chars().map(fold_letter).collect() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sha2::{Digest, Sha256};

    #[test]
    fn all_letters_have_the_cases_of_unicode_17() {
        let mut digest = Sha256::new();
        for letter in ('\0'..=char::MAX).map(String::from) {
            let cases = [lower(&letter), upper(&letter)];
            if cases.iter().any(|case| *case != letter) {
                digest.update(letter + &cases.concat());
            }
        }
        // Computed from `toLowerCase` and `toUpperCase` of a Node.js whose `process.versions.unicode` is 17.0.
        let expected = "be2de48664a53a8d9f01ba98b1c1e84694eaf788898172d5b04440745738f199";
        assert_eq!(crate::text::hex(&digest.finalize()), expected);
    }

    #[test]
    fn a_newer_letter_leaves_its_neighbours_alone() {
        assert_eq!(upper("aɷß\u{1df95}"), "AɷSS\u{1df95}");
        assert_eq!(lower("ΟΔΟΣ\u{a7dd}ΣΑ\u{a7e2}"), "οδος\u{a7dd}σα\u{a7e2}");
        assert_eq!(fold("İıςɷ\u{a7dd}É"), "İıσɷ\u{a7dd}é");
    }
}
