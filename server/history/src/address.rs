//! Canonicalizes and compares peer URLs, which can spell the same address in different ways.
//!
//! An initial member's ID is derived from the [`canonical`] form. Members that spell an address differently therefore
//! bootstrap the same cluster, and the usual spellings produce the same IDs as in etcd.

use std::collections::BTreeSet;

use evenkeel_proto::url::Address;

/// The canonical form of a URL.
pub fn canonical(url: &str) -> String {
    Address::of(url).map_or_else(|| url.to_owned(), |address| address.to_string())
}

/// The canonical forms of a member's URLs, sorted and without duplicates.
pub fn canonical_all(urls: &[String]) -> Vec<String> {
    urls.iter().map(|url| canonical(url)).collect::<BTreeSet<_>>().into_iter().collect()
}

/// Whether both lists have the same addresses, without resolving names.
pub fn same(one: &[String], other: &[String]) -> bool {
    canonical_all(one) == canonical_all(other)
}

/// Whether an address of one list is in the other, too.
pub fn overlap(one: &[String], other: &[String]) -> bool {
    let other = canonical_all(other);
    one.iter().any(|url| other.contains(&canonical(url)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_usual_spelling_stays() {
        for url in [
            "http://localhost:2380",
            "http://127.0.0.1:2380",
            "https://etcd-0.etcd.default.svc:2380",
            "http://[::1]:2380",
            "http://[2001:db8::1:0:0:1]:2380",
            "unix:///tmp/Peer:2380",
            "nonsense",
        ] {
            assert_eq!(canonical(url), url);
        }
    }

    #[test]
    fn one_address_has_many_spellings() {
        for (url, plain) in [
            ("http://[0:0::0001]:2380", "http://[::1]:2380"),
            ("HTTP://[0:0:0:0:0:0:0:1]:02380/", "http://[::1]:2380"),
            ("http://[2001:DB8::A]:1", "http://[2001:db8::a]:1"),
            ("http://[::ffff:10.0.0.1]:2380", "http://10.0.0.1:2380"),
            ("http://N1.Example:2380", "http://n1.example:2380"),
            ("http://n1.example.:2380/", "http://n1.example:2380"),
            ("http://n1", "http://n1:80"),
            ("https://[::1]", "https://[::1]:443"),
            (" http://10.0.0.1:2380", "http://10.0.0.1:2380"),
        ] {
            assert_eq!(canonical(url), plain, "{url}");
        }
    }

    #[test]
    fn lists_are_compared_as_sets_of_addresses() {
        let list = |urls: &[&str]| urls.iter().map(|url| (*url).to_owned()).collect::<Vec<_>>();
        let one = list(&["http://[::1]:1", "http://a:2"]);
        assert!(same(&one, &list(&["http://A:2", "http://[0::1]:1", "http://a:2/"])));
        assert!(!same(&one, &list(&["http://a:2"])) && overlap(&one, &list(&["http://A:2"])));
        assert!(!overlap(&one, &list(&["http://a:3", "https://a:2"])));
    }
}
