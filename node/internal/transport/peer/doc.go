// Package peer connects the members of a cluster by TCP with TLS 1.3. Both sides prove their Ed25519 keys. The package
// transfers messages and requests without interpreting them.
//
// # Promise
//
//   - Messages and requests reach the handler only from configured peers that have proved their key. The handler sees
//     the id that this node's config has for the key.
//   - When SetPeers withdraws a key, all its connections are closed, and nothing more of them reaches the handler.
//   - Messages of one connection arrive in order, each at most once. When a connection is lost, so are its queued
//     messages.
//   - Send never blocks, whatever a peer does.
//
// # Keys
//
// There is no certificate authority, and certificates do not expire. Each node makes a self-signed certificate for its
// key when it starts. A server accepts the key of any configured peer, a client only the key of the peer that it dials.
//
// # Connections
//
// Every node dials every peer twice. The stream carries messages; the rpc connection carries requests and answers, so
// that large answers do not delay messages. A node sends messages and requests only on connections that it has dialled.
// Two nodes thus have four connections between them, and each direction can fail separately.
//
//	dialler                         accepter
//	  | -- TLS 1.3, ALPN baton/1 ---> |   both sides prove their keys
//	  | -- hello{role, from, to} ---> |
//	  | <-- welcome or refused{text}- |   after the welcome: PeerUp (stream)
//	  | -- message... / request... -> |
//	  | <-- response, failure ------- |   (rpc)
//	  | <-------- ping -------------> |   when nothing was written for a third of IdleTimeout
//
// In TLS 1.3 the client's handshake ends before the server has checked the client's key. Only the welcome shows that
// the server accepts it.
//
// A node dials again when a connection is lost. The wait between attempts doubles from BackoffMin to BackoffMax, with
// jitter. An incoming connection from the peer ends the wait. A second incoming connection with the same role replaces
// the first one.
//
// # Frames
//
//	4 bytes  length of the rest, big-endian, 1 .. MaxFrameBytes-4
//	1 byte   class
//	rest     hello:    version 1, role (1 stream, 2 rpc), ids of sender and receiver (1 byte of length each)
//	         welcome, ping: nothing              refused: text
//	         message:  kind, payload             request: id (8 bytes), kind, payload
//	         response: id, payload               failure: id, text             cancel: id
//
// The length is checked before memory is allocated, and the buffer grows only with the received bytes. A frame that is
// not allowed on a connection or in a direction ends the connection.
//
// # Limits
//
//   - The queue of a connection is bounded by QueueBytes and QueueFrames.
//   - For each peer, one HandleMessage and MaxRequests HandleRequest run at a time.
//   - While a handler blocks, the connection is not read. The sender's queue fills, and its Send returns ErrQueueFull.
//     Pings continue, so that a slow peer is not taken for dead.
//   - MaxConns bounds the incoming connections and MaxHandshakes the unauthenticated ones. When MaxHandshakes is
//     reached, the address with the most unauthenticated connections loses its oldest one.
//
// # Other protocols
//
// The listener separates protocols by ALPN. Config.ALPN registers further ones, and Link.Dial is their client side.
// They serve configured peers only. The two sides of a [SharedProtocol] need not be peers, so its
// connections count as unauthenticated ones.
//
// # Faults
//
// Peers may crash, hang, restart, read slowly or disappear. Clients without a configured key may connect and send
// anything. Peers are not expected to be malicious: a peer can make a node hold MaxRequests frames of full length. Two
// processes with the same key replace each other's connections; the layer above tells them apart (PROTOCOL.md R3).
package peer
