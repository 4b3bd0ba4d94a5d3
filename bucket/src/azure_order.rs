//! Signs a request's headers in Azure's order, which has `_` before the digits. `object_store` sorts
//! them by byte, and reveals the account's key only to its cryptography.

use aws_lc_rs::hmac;
use object_store::client::{
    CryptoProvider, DigestAlgorithm, DigestContext, HmacContext, Signer, SigningAlgorithm,
};
use object_store::{Error, Result};

/// An HMAC that sorts the metadata lines of its input first.
#[derive(Debug)]
pub(crate) struct AzureOrder;

impl CryptoProvider for AzureOrder {
    fn hmac(&self, _: DigestAlgorithm, secret: &[u8]) -> Result<Box<dyn HmacContext>> {
        Ok(Box::new(Sorting { key: hmac::Key::new(hmac::HMAC_SHA256, secret), bytes: Vec::new() }))
    }
    fn digest(&self, _: DigestAlgorithm) -> Result<Box<dyn DigestContext>> {
        Err(Error::NotSupported { source: "a shared key signs with an HMAC".into() })
    }
    fn sign(&self, _: SigningAlgorithm, _: &[u8]) -> Result<Box<dyn Signer>> {
        Err(Error::NotSupported { source: "a shared key signs with an HMAC".into() })
    }
}

struct Sorting {
    key: hmac::Key,
    bytes: Vec<u8>,
}

impl HmacContext for Sorting {
    fn update(&mut self, data: &[u8]) {
        self.bytes.extend_from_slice(data);
    }
    fn finish(&mut self) -> Result<&[u8]> {
        self.bytes =
            hmac::sign(&self.key, sorted(&String::from_utf8_lossy(&self.bytes)).as_bytes()).as_ref().into();
        Ok(&self.bytes)
    }
}

fn sorted(text: &str) -> String {
    let mut lines: Vec<&str> = text.split('\n').collect();
    for metadata in lines.split_mut(|line| !line.starts_with("x-ms-meta-")) {
        metadata.sort_by_key(|line| line.split(':').next().unwrap_or_default().replace('_', " "));
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    #[test]
    fn an_underscore_sorts_before_a_digit() {
        let sorted = super::sorted("PUT\n\nx-ms-meta-a:1\nx-ms-meta-a2:2\nx-ms-meta-a_b:3\nx-ms-version:4");
        assert_eq!(sorted, "PUT\n\nx-ms-meta-a:1\nx-ms-meta-a_b:3\nx-ms-meta-a2:2\nx-ms-version:4");
    }
}
