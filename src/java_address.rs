//! IP addresses as Java writes them. Kafka stores and compares that text.

use core::fmt;
use core::net::IpAddr;

/// Writes an IPv6 address with all eight groups, and an IPv4-mapped one as IPv4.
pub(crate) struct JavaAddress(pub(crate) IpAddr);

impl fmt::Display for JavaAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.to_canonical() {
            IpAddr::V4(address) => address.fmt(f),
            IpAddr::V6(address) => {
                let [first, rest @ ..] = address.segments();
                write!(f, "{first:x}")?;
                rest.iter().try_for_each(|group| write!(f, ":{group:x}"))
            }
        }
    }
}
