//! A safe interface to AWS-LC's X.509 path validation (RFC 5280).
//!
//! AWS-LC checks signatures, validity periods, basic constraints, key usage, name constraints, policies and critical
//! extensions. The caller checks what depends on its configuration, such as revocation and host names.
//!
//! With [`verify`], AWS-LC also builds the chain, but it tries only one, and requires the key identifiers to match. A caller
//! that must handle renewed and cross-signed CAs chooses the paths itself, and passes each to [`verify_path`].
#![allow(unsafe_code, reason = "calls a C library")]

use std::ffi::{CStr, c_long};
use std::ptr::NonNull;

use aws_lc_sys as ffi;

/// The maximum number of intermediate certificates in a chain.
const DEPTH_MAX: i32 = 16;
/// The errors which mean that the chain ends before it reaches the trust anchor.
const NO_ISSUER: [i32; 4] = [
    ffi::X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT,
    ffi::X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY,
    ffi::X509_V_ERR_DEPTH_ZERO_SELF_SIGNED_CERT,
    ffi::X509_V_ERR_SELF_SIGNED_CERT_IN_CHAIN,
];

/// Go does not fetch revocation lists either, and accepts their addresses even in a critical extension.
const IGNORED_IN_CA: [i32; 1] = [ffi::NID_crl_distribution_points];
/// A leaf signs no certificate, so Go tolerates contradictory basic constraints such as `CA:FALSE,pathlen:0`.
const IGNORED_IN_LEAF: [i32; 2] = [ffi::NID_crl_distribution_points, ffi::NID_basic_constraints];

/// The reason why a certificate was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Error {
    /// No chain leads to the trust anchor.
    UnknownIssuer,
    /// A signature does not match the key of the CA that has the issuer's name.
    BadSignature,
    /// The basic constraints or the key usage of an issuer do not allow it to sign.
    NotACa,
    /// A certificate cannot be parsed, or the chain breaks another rule. The text is AWS-LC's.
    Invalid(&'static str),
}

/// An object of AWS-LC, and the function that frees it.
struct Owned<T>(NonNull<T>, unsafe extern "C" fn(*mut T));

impl<T> Owned<T> {
    fn new(pointer: *mut T, free: unsafe extern "C" fn(*mut T)) -> Result<Owned<T>, Error> {
        NonNull::new(pointer).map(|pointer| Owned(pointer, free)).ok_or(Error::Invalid("malformed certificate"))
    }

    fn get(&self) -> *mut T {
        self.0.as_ptr()
    }
}

impl<T> Drop for Owned<T> {
    fn drop(&mut self) {
        // SAFETY: this value owns one reference to the object, and `self.1` is the function for its type.
        unsafe { (self.1)(self.get()) }
    }
}

/// Parses a certificate, and drops the extensions with the `ignored` IDs. Its signature is still verified against `der`.
fn parse(der: &[u8], ignored: &[i32]) -> Result<Owned<ffi::X509>, Error> {
    let mut start = der.as_ptr();
    let len = c_long::try_from(der.len()).unwrap_or(0);
    // SAFETY: `start` points to `len` readable bytes, which AWS-LC copies.
    let certificate = Owned::new(unsafe { ffi::d2i_X509(std::ptr::null_mut(), &mut start, len) }, ffi::X509_free)?;
    for id in ignored {
        // SAFETY: nothing else refers to the certificate. Without such an extension, the index is -1 and the deleted
        // extension is null, which may be freed.
        unsafe {
            let index = ffi::X509_get_ext_by_NID(certificate.get(), *id, -1);
            ffi::X509_EXTENSION_free(ffi::X509_delete_ext(certificate.get(), index));
        }
    }
    Ok(certificate)
}

/// Parses the certificate of a CA. As in Go, a name constraint on the URIs or email addresses of `example.org` also applies
/// to its subdomains. RFC 5280 writes that as `.example.org`, so this adds such a constraint.
fn parse_ca(der: &[u8]) -> Result<Owned<ffi::X509>, Error> {
    let ca = parse(der, &IGNORED_IN_CA)?;
    let mut critical = 0;
    // SAFETY: `constraints` is a decoded copy of the extension, and owns its subtrees, including the added ones. A new
    // subtree has an empty name, which takes ownership of the string. A missing list is null, and has no elements.
    unsafe {
        let found = ffi::X509_get_ext_d2i(ca.get(), ffi::NID_name_constraints, &mut critical, std::ptr::null_mut());
        // If the extension is malformed, the verification fails.
        let Ok(constraints) = Owned::new(found.cast(), ffi::NAME_CONSTRAINTS_free) else { return Ok(ca) };
        for subtrees in [(*constraints.get()).permittedSubtrees, (*constraints.get()).excludedSubtrees] {
            for index in 0..ffi::OPENSSL_sk_num(subtrees.cast()) {
                let subtree = ffi::OPENSSL_sk_value(subtrees.cast(), index);
                let mut kind = 0;
                let name =
                    ffi::GENERAL_NAME_get0_value((*subtree.cast::<ffi::GENERAL_SUBTREE>()).base, &mut kind).cast();
                if ![ffi::GEN_URI, ffi::GEN_EMAIL].contains(&kind) || ffi::ASN1_STRING_length(name) <= 0 {
                    continue;
                }
                let domain =
                    std::slice::from_raw_parts(ffi::ASN1_STRING_get0_data(name), ffi::ASN1_STRING_length(name) as _);
                if domain.starts_with(b".") || domain.contains(&b'@') {
                    continue;
                }
                let dotted = [b".", domain].concat();
                let added = ffi::GENERAL_SUBTREE_new();
                let text = ffi::ASN1_IA5STRING_new();
                assert!(!added.is_null() && !text.is_null(), "out of memory");
                assert_eq!(ffi::ASN1_STRING_set(text, dotted.as_ptr().cast(), dotted.len() as _), 1, "out of memory");
                ffi::GENERAL_NAME_set0_value((*added).base, kind, text.cast());
                assert_ne!(ffi::OPENSSL_sk_push(subtrees.cast(), added.cast()), 0, "out of memory");
            }
        }
        let id = ffi::NID_name_constraints;
        let replace = ffi::X509V3_ADD_REPLACE as _;
        if ffi::X509_add1_ext_i2d(ca.get(), id, constraints.get().cast(), critical, replace) != 1 {
            return Err(Error::Invalid("malformed name constraints"));
        }
    }
    Ok(ca)
}

/// Creates a stack that borrows `certificates`, and must therefore be dropped before them.
fn stack_of(certificates: &[Owned<ffi::X509>]) -> Result<Owned<ffi::OPENSSL_STACK>, Error> {
    // SAFETY: the stack is valid, and `OPENSSL_sk_free` does not free its elements.
    unsafe {
        let stack = Owned::new(ffi::OPENSSL_sk_new_null(), ffi::OPENSSL_sk_free)?;
        certificates.iter().for_each(|certificate| _ = ffi::OPENSSL_sk_push(stack.get(), certificate.get().cast()));
        Ok(stack)
    }
}

/// Verifies that `leaf` chains to `anchor` through some of `intermediates`, at `now` seconds since the Unix epoch. All
/// certificates are in DER, and the anchor need not be self-signed.
///
/// Returns the indexes of the intermediates that the chain uses, starting with the issuer of `leaf`.
pub fn verify(leaf: &[u8], intermediates: &[&[u8]], anchor: &[u8], now: i64) -> Result<Vec<usize>, Error> {
    without_queued_errors(verify_chain(leaf, intermediates, anchor, now, false))
}

/// Like [`verify`], but the chain must consist of all `intermediates` in their order, starting with the issuer of `leaf`.
/// Key identifiers need not match, because they are only hints for finding a path.
pub fn verify_path(leaf: &[u8], intermediates: &[&[u8]], anchor: &[u8], now: i64) -> Result<(), Error> {
    let used = without_queued_errors(verify_chain(leaf, intermediates, anchor, now, true))?;
    if used.into_iter().eq(0..intermediates.len()) { Ok(()) } else { Err(Error::UnknownIssuer) }
}

fn without_queued_errors<T>(verified: T) -> T {
    // SAFETY: this only clears the error queue of the current thread, which other users of AWS-LC expect to be empty.
    unsafe { ffi::ERR_clear_error() };
    verified
}

/// Returns whether the key of `issuer` has signed `certificate`. Both are in DER. Nothing else about them is checked.
pub fn is_signed_by(certificate: &[u8], issuer: &[u8]) -> bool {
    let both = parse(certificate, &[]).ok().zip(parse(issuer, &[]).ok());
    // SAFETY: the key belongs to the issuer's certificate, which outlives its use. The error queue is the current thread's.
    unsafe {
        let is_signed = both.is_some_and(|(certificate, issuer)| {
            let key = ffi::X509_get0_pubkey(issuer.get());
            !key.is_null() && ffi::X509_verify(certificate.get(), key) == 1
        });
        ffi::ERR_clear_error();
        is_signed
    }
}

/// Replaces the key identifiers of a parsed certificate with its position in a path and that of its issuer. AWS-LC then
/// follows that path, and does not mistake a certificate that has its issuer's name for a self-signed one.
fn link(certificate: &Owned<ffi::X509>, own: usize, issuer: usize) -> Result<(), Error> {
    // SAFETY: nothing else refers to the certificate. `authority` owns its identifier, and each value has the type of its
    // extension and is copied. A missing extension is null, which counts as not critical.
    unsafe {
        let subject = Owned::new(ffi::ASN1_OCTET_STRING_new(), ffi::ASN1_OCTET_STRING_free)?;
        let authority = Owned::new(ffi::AUTHORITY_KEYID_new(), ffi::AUTHORITY_KEYID_free)?;
        (*authority.get()).keyid = ffi::ASN1_OCTET_STRING_new();
        for (id, value, identifier, position) in [
            (ffi::NID_subject_key_identifier, subject.get().cast(), subject.get(), own),
            (ffi::NID_authority_key_identifier, authority.get().cast(), (*authority.get()).keyid, issuer),
        ] {
            let old = ffi::X509_get_ext(certificate.get(), ffi::X509_get_ext_by_NID(certificate.get(), id, -1));
            let critical = ffi::X509_EXTENSION_get_critical(old);
            let bytes = position.to_be_bytes();
            if identifier.is_null()
                || ffi::ASN1_OCTET_STRING_set(identifier, bytes.as_ptr(), bytes.len() as _) != 1
                || ffi::X509_add1_ext_i2d(certificate.get(), id, value, critical, ffi::X509V3_ADD_REPLACE as _) != 1
            {
                return Err(Error::Invalid("out of memory"));
            }
        }
    }
    Ok(())
}

fn verify_chain(
    leaf: &[u8],
    intermediates: &[&[u8]],
    anchor: &[u8],
    now: i64,
    is_path: bool,
) -> Result<Vec<usize>, Error> {
    let leaf = parse(leaf, &IGNORED_IN_LEAF)?;
    let anchor = parse_ca(anchor)?;
    let intermediates = intermediates.iter().map(|der| parse_ca(der)).collect::<Result<Vec<_>, _>>()?;
    if is_path {
        for (at, certificate) in [&leaf].into_iter().chain(&intermediates).chain([&anchor]).enumerate() {
            link(certificate, at, at.min(intermediates.len()) + 1)?;
        }
    }
    let untrusted = stack_of(&intermediates)?;
    // SAFETY: every pointer comes from an `Owned` that outlives `context`, or from `context` itself. AWS-LC's error
    // texts and built-in object identifiers are static.
    unsafe {
        let store = Owned::new(ffi::X509_STORE_new(), ffi::X509_STORE_free)?;
        let context = Owned::new(ffi::X509_STORE_CTX_new(), ffi::X509_STORE_CTX_free)?;
        if ffi::X509_STORE_add_cert(store.get(), anchor.get()) != 1
            || ffi::X509_STORE_CTX_init(context.get(), store.get(), leaf.get(), untrusted.get().cast()) != 1
        {
            return Err(Error::Invalid("out of memory"));
        }
        let parameters = ffi::X509_STORE_CTX_get0_param(context.get());
        ffi::X509_VERIFY_PARAM_set_time_posix(parameters, now);
        ffi::X509_VERIFY_PARAM_set_depth(parameters, DEPTH_MAX);
        ffi::X509_VERIFY_PARAM_set_flags(
            parameters,
            (ffi::X509_V_FLAG_PARTIAL_CHAIN | ffi::X509_V_FLAG_TRUSTED_FIRST | ffi::X509_V_FLAG_POLICY_CHECK) as _,
        );
        if ffi::X509_VERIFY_PARAM_add0_policy(parameters, ffi::OBJ_nid2obj(ffi::NID_any_policy)) != 1 {
            return Err(Error::Invalid("out of memory"));
        }
        // A common name is a user name here, so constraints on DNS names do not apply to it.
        ffi::X509_VERIFY_PARAM_set_hostflags(parameters, ffi::X509_CHECK_FLAG_NEVER_CHECK_SUBJECT as _);
        if ffi::X509_verify_cert(context.get()) != 1 {
            let code = ffi::X509_STORE_CTX_get_error(context.get());
            let text = CStr::from_ptr(ffi::X509_verify_cert_error_string(code.into())).to_str().unwrap_or_default();
            return Err(match code {
                ffi::X509_V_ERR_INVALID_CA | ffi::X509_V_ERR_PATH_LENGTH_EXCEEDED => Error::NotACa,
                ffi::X509_V_ERR_CERT_SIGNATURE_FAILURE => Error::BadSignature,
                _ if NO_ISSUER.contains(&code) => Error::UnknownIssuer,
                _ => Error::Invalid(text),
            });
        }
        let chain = ffi::X509_STORE_CTX_get0_chain(context.get()).cast::<ffi::OPENSSL_STACK>();
        let links = (0..ffi::OPENSSL_sk_num(chain)).map(|at| ffi::OPENSSL_sk_value(chain, at).cast::<ffi::X509>());
        Ok(links.filter_map(|link| intermediates.iter().position(|known| known.get() == link)).collect())
    }
}
