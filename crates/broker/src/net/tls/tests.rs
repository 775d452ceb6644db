//! A resumed session checks no certificate, so neither side of the broker resumes one.

use super::*;
use crate::tests::security::certificates::Identity;
use crate::tests::security::member;
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
use tokio_rustls::rustls::HandshakeKind;
use tokio_rustls::rustls::server::ServerSessionMemoryCache;

/// Connects twice, and returns the kind of the second handshake.
async fn second_handshake(client: ClientConfig, server: ServerConfig) -> Option<HandshakeKind> {
    let (connector, acceptor) =
        (TlsConnector::from(Arc::new(client)), TlsAcceptor::from(Arc::new(server)));
    let mut kind = None;
    for _ in 0..2 {
        let ((near, far), name) = (duplex(1 << 16), "127.0.0.1".try_into().unwrap());
        let streams = tokio::try_join!(connector.connect(name, near), acceptor.accept(far));
        let (mut client, mut server) = streams.unwrap();
        // The client takes its tickets while it reads.
        server.write_u8(1).await.unwrap();
        server.flush().await.unwrap();
        client.read_u8().await.unwrap();
        kind = client.get_ref().1.handshake_kind();
    }
    kind
}

#[tokio::test]
async fn no_session_is_resumed_with_a_peer_that_would() {
    let identity = Identity::new("self", None);
    for version in ["TLSv1.2", "TLSv1.3"] {
        let keys = format!("ssl.client.auth=required\nssl.enabled.protocols={version}");
        let keys = identity.key_store() + &identity.trust_store() + &keys;
        let listeners = member("SSL", &keys).unwrap().listeners();
        let client = listeners.inter_broker.tls.as_ref().unwrap().get();
        let server = listeners.all[0].tls.as_ref().unwrap().get();
        for (client_resumes, server_resumes, expected) in [
            (true, true, HandshakeKind::Resumed),
            (true, false, HandshakeKind::Full),
            (false, true, HandshakeKind::Full),
        ] {
            let mut client = ClientConfig::clone(client.connector.config());
            let mut server = ServerConfig::clone(server.acceptor.config());
            if client_resumes {
                client.resumption = Resumption::default();
            }
            if server_resumes {
                server.session_storage = ServerSessionMemoryCache::new(256);
            }
            assert_eq!(second_handshake(client, server).await, Some(expected), "{version}");
        }
    }
}
