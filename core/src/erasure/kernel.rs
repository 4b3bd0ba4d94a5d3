//! The inner loops of the erasure code: `out[r] = Σ coefficient[r][c] · input[c]` over GF(2^8),
//! polynomial 0x11D.
//!
//! The widest supported instruction set is selected at run time, so one binary runs everywhere. All
//! paths give identical results. The scalar fallback is `reed-solomon-erasure`'s. This is the only
//! module of this crate with `unsafe`, for vector loads and stores.
#![allow(unsafe_code)]

#[cfg(target_arch = "aarch64")]
mod arm;
#[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
mod shuffle;
#[cfg(target_arch = "x86_64")]
mod x86;

use reed_solomon_erasure::galois_8;
use std::ops::Range;
use std::sync::OnceLock;

/// Bytes of each shard that are worked on together, so that inputs are still in the second-level
/// cache when the next rows of output need them.
const COLUMN_BYTES: usize = 64 << 10;
/// Rows of output made in one pass over the inputs; more would not fit the vector registers.
const ROWS_PER_PASS: usize = 4;

/// An implementation of the arithmetic, fastest first.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Path {
    /// 64 bytes at a time, one instruction a product.
    Avx512Gfni,
    /// 32 bytes at a time, one instruction a product.
    Avx2Gfni,
    /// 32 bytes at a time, two table look-ups a product.
    Avx2,
    /// 16 bytes at a time, two table look-ups a product.
    Ssse3,
    /// Like `Ssse3`, on 64-bit ARM.
    Neon,
    /// One byte at a time, by the public crate.
    Scalar,
}

impl Path {
    const ALL: [Path; 6] =
        [Path::Avx512Gfni, Path::Avx2Gfni, Path::Avx2, Path::Ssse3, Path::Neon, Path::Scalar];

    /// The fastest path of this processor.
    pub(crate) fn best() -> Path {
        static BEST: OnceLock<Path> = OnceLock::new();
        *BEST.get_or_init(|| Path::ALL.into_iter().find(|p| p.works_here()).unwrap_or(Path::Scalar))
    }

    /// Whether this processor has the instructions.
    #[cfg(target_arch = "x86_64")]
    fn works_here(self) -> bool {
        match self {
            Path::Avx512Gfni => {
                is_x86_feature_detected!("gfni")
                    && is_x86_feature_detected!("avx512f")
                    && is_x86_feature_detected!("avx512bw")
            }
            Path::Avx2Gfni => is_x86_feature_detected!("gfni") && is_x86_feature_detected!("avx2"),
            Path::Avx2 => is_x86_feature_detected!("avx2"),
            Path::Ssse3 => is_x86_feature_detected!("ssse3"),
            Path::Neon => false,
            Path::Scalar => true,
        }
    }

    /// Whether this processor has the instructions.
    #[cfg(not(target_arch = "x86_64"))]
    pub(crate) fn works_here(self) -> bool {
        self == Path::Scalar
            || (self == Path::Neon && cfg!(all(target_arch = "aarch64", target_feature = "neon")))
    }
}

/// Coefficients, with the tables each path derives from them.
#[derive(Clone, Debug)]
pub(crate) struct Matrix {
    rows: usize,
    cols: usize,
    coefficients: Vec<u8>,
    /// Per coefficient: multiplication as an 8×8 bit matrix, in the operand order of GF2P8AFFINEQB.
    #[cfg_attr(not(target_arch = "x86_64"), expect(dead_code))]
    affine: Vec<u64>,
    /// Per coefficient: products with the 16 low and the 16 high nibbles, for byte shuffles.
    nibbles: Vec<[u8; 32]>,
}

impl Matrix {
    /// Takes `rows` rows of `cols` coefficients.
    pub(crate) fn new(rows: usize, cols: usize, coefficients: Vec<u8>) -> Self {
        assert_eq!(coefficients.len(), rows * cols, "a matrix has rows times columns of coefficients");
        let affine = coefficients.iter().map(|c| bit_matrix(*c)).collect();
        let nibbles = coefficients.iter().map(|c| nibble_products(*c)).collect();
        Matrix { rows, cols, coefficients, affine, nibbles }
    }
    /// The number of rows, one per output.
    pub(crate) fn rows(&self) -> usize {
        self.rows
    }
    /// One row.
    pub(crate) fn row(&self, row: usize) -> &[u8] {
        &self.coefficients[row * self.cols..][..self.cols]
    }
}

/// Row 7 − i of the matrix says which bits of x make bit i of c·x.
fn bit_matrix(c: u8) -> u64 {
    let mut rows = [0u8; 8];
    for (i, row) in rows.iter_mut().rev().enumerate() {
        *row = (0..8).fold(0, |row, j| row | (galois_8::mul(c, 1 << j) >> i & 1) << j);
    }
    u64::from_le_bytes(rows)
}

fn nibble_products(c: u8) -> [u8; 32] {
    std::array::from_fn(|i| galois_8::mul(c, if i < 16 { i as u8 } else { (i as u8 - 16) << 4 }))
}

/// Writes the products of `matrix` and `input` to `out`, or adds them to what is there.
///
/// # Panics
/// If the number of inputs or outputs is not the matrix's, or they differ in length: callers have
/// checked.
pub(crate) fn combine(path: Path, matrix: &Matrix, input: &[&[u8]], out: &mut [&mut [u8]], add: bool) {
    assert_eq!((input.len(), out.len()), (matrix.cols, matrix.rows), "one input a column, one output a row");
    assert!(path.works_here(), "this processor lacks the instructions of {path:?}");
    let len = out.first().map_or(0, |o| o.len());
    assert!(
        input.iter().all(|i| i.len() == len) && out.iter().all(|o| o.len() == len),
        "shards are equally long"
    );
    let mut from = 0;
    while from < len {
        let to = len.min(from + COLUMN_BYTES);
        let mut first = 0;
        while first < matrix.rows {
            let rows = ROWS_PER_PASS.min(matrix.rows - first);
            let pass = Pass { matrix, first, input, add };
            let out = &mut out[first..first + rows];
            let done = vectors(path, &pass, out, from..to);
            scalar(&pass, out, done..to);
            first += rows;
        }
        from = to;
    }
}

/// One pass over the inputs, which computes a few output rows.
struct Pass<'a> {
    matrix: &'a Matrix,
    first: usize,
    input: &'a [&'a [u8]],
    add: bool,
}

fn scalar(pass: &Pass, out: &mut [&mut [u8]], span: Range<usize>) {
    for (row, out) in out.iter_mut().enumerate() {
        let out = &mut out[span.clone()];
        if !pass.add {
            out.fill(0);
        }
        for (coefficient, input) in pass.matrix.row(pass.first + row).iter().zip(pass.input) {
            galois_8::mul_slice_xor(*coefficient, &input[span.clone()], out);
        }
    }
}

/// Does as much of the span as whole vectors allow and returns where it stopped.
#[cfg_attr(not(any(target_arch = "x86_64", target_arch = "aarch64")), allow(unused))]
fn vectors(path: Path, pass: &Pass, out: &mut [&mut [u8]], span: Range<usize>) -> usize {
    macro_rules! by_rows {
        ($arch:ident :: $kernel:ident) => {
            // SAFETY: `combine` has asserted that the processor has the kernel's instructions, that
            // every input and output is at least `span.end` bytes long and that there are
            // `matrix.cols` inputs; rows `first .. first + out.len()` exist because `combine` cuts
            // them from the matrix's own count.
            unsafe {
                match out.len() {
                    1 => $arch::$kernel::<1>(pass, out, span),
                    2 => $arch::$kernel::<2>(pass, out, span),
                    3 => $arch::$kernel::<3>(pass, out, span),
                    _ => $arch::$kernel::<4>(pass, out, span),
                }
            }
        };
    }
    match path {
        #[cfg(target_arch = "x86_64")]
        Path::Avx512Gfni => by_rows!(x86::affine_512),
        #[cfg(target_arch = "x86_64")]
        Path::Avx2Gfni => by_rows!(x86::affine_256),
        #[cfg(target_arch = "x86_64")]
        Path::Avx2 => by_rows!(x86::shuffle_256),
        #[cfg(target_arch = "x86_64")]
        Path::Ssse3 => by_rows!(x86::shuffle_128),
        #[cfg(target_arch = "aarch64")]
        Path::Neon => by_rows!(arm::shuffle_128),
        _ => span.start,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn noise(len: usize, seed: u64) -> Vec<u8> {
        (0..len as u64)
            .map(|i| (crate::host::task::splitmix(seed, i.wrapping_mul(0x9e37_79b9_7f4a_7c15)) >> 32) as u8)
            .collect()
    }

    /// The definition, one byte at a time.
    fn by_definition(matrix: &Matrix, input: &[Vec<u8>], before: &[Vec<u8>]) -> Vec<Vec<u8>> {
        let mut out = before.to_vec();
        for (r, out) in out.iter_mut().enumerate() {
            for (c, input) in input.iter().enumerate() {
                for (o, i) in out.iter_mut().zip(input) {
                    *o ^= galois_8::mul(matrix.row(r)[c], *i);
                }
            }
        }
        out
    }

    fn run(path: Path, matrix: &Matrix, input: &[Vec<u8>], before: &[Vec<u8>], add: bool) -> Vec<Vec<u8>> {
        let mut out = before.to_vec();
        let input: Vec<&[u8]> = input.iter().map(|i| &i[..]).collect();
        let mut rows: Vec<&mut [u8]> = out.iter_mut().map(|o| &mut o[..]).collect();
        combine(path, matrix, &input, &mut rows, add);
        out
    }

    #[test]
    #[cfg(target_arch = "aarch64")]
    fn arm_takes_the_vector_path() {
        assert_eq!(Path::best(), Path::Neon);
    }

    #[test]
    fn every_product_on_every_path() {
        let all: Vec<u8> = (0..=255).collect();
        for path in Path::ALL.into_iter().filter(|p| p.works_here()) {
            for c in 0..=255u8 {
                let matrix = Matrix::new(1, 1, vec![c]);
                let out = run(path, &matrix, std::slice::from_ref(&all), &[vec![0xaa; 256]], false);
                let expected: Vec<u8> = all.iter().map(|x| galois_8::mul(c, *x)).collect();
                assert_eq!(out[0], expected, "{path:?} times {c}");
            }
        }
    }

    #[test]
    fn columns_and_tails_meet() {
        let len = 2 * COLUMN_BYTES + 333;
        let input: Vec<_> = (0..3).map(|i| noise(len, i)).collect();
        let matrix = Matrix::new(5, 3, noise(15, 99));
        let before = vec![vec![0u8; len]; 5];
        let expected = by_definition(&matrix, &input, &before);
        for path in Path::ALL.into_iter().filter(|p| p.works_here()) {
            assert!(run(path, &matrix, &input, &before, false) == expected, "{path:?}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(48))]

        #[test]
        fn every_path_agrees_with_the_definition(
            rows in 1usize..10, cols in 1usize..12, len in 0usize..700, add: bool, seed: u64
        ) {
            let matrix = Matrix::new(rows, cols, noise(rows * cols, seed));
            let input: Vec<_> = (0..cols as u64).map(|c| noise(len, seed ^ (c + 1))).collect();
            let before: Vec<_> = (0..rows as u64).map(|r| noise(len, seed ^ (r + 100))).collect();
            let base = if add { before.clone() } else { vec![vec![0; len]; rows] };
            let expected = by_definition(&matrix, &input, &base);
            for path in Path::ALL.into_iter().filter(|p| p.works_here()) {
                prop_assert_eq!(&run(path, &matrix, &input, &before, add), &expected, "{:?}", path);
            }
        }
    }
}
