//! Azure's shared access signatures.

use crate::environment::Environment;
use jiff::Timestamp;
use percent_encoding::percent_decode_str;

/// When the signature in these variables ends, in Unix milliseconds, if they have one that says so.
pub fn sas_expiry_ms(env: &Environment) -> Option<u64> {
    let sas = env.get("AZURE_STORAGE_SAS_TOKEN").or(env.get("AZURE_STORAGE_SAS_KEY"))?;
    let end = sas.trim().split(['?', '&']).find_map(|pair| pair.strip_prefix("se="))?;
    let end = percent_decode_str(end).decode_utf8().ok()?;
    let end: Timestamp = end.parse().or_else(|_| format!("{end}T00:00Z").parse()).ok()?;
    end.as_millisecond().try_into().ok()
}

#[test]
fn the_end_is_read_in_each_form_that_azure_takes() {
    let read = |sas| sas_expiry_ms(&Environment::parse(&format!("AZURE_STORAGE_SAS_KEY={sas}")).unwrap());
    for sas in [
        "?se=1970-01-02",
        "sv=1&ske=1980-01-01&se=1970-01-02T00%3A00%3A00Z&sig=x",
        "se=1970-01-02T01:00+01:00",
    ] {
        assert_eq!(read(sas), Some(86_400_000), "{sas}");
    }
    assert_eq!(["si=policy&sig=x", "se=soon"].map(read), [None; 2]);
}
