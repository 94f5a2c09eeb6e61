package peer

import "fmt"

// role is the purpose of a connection. The dialler sends it in its hello. 0 is invalid.
type role byte

const (
	roleStream role = 1 // ordered one-way messages
	roleRPC    role = 2 // requests and responses
	roleCount       = 3 // length of arrays indexed by role
)

func (r role) String() string {
	switch r {
	case roleStream:
		return "stream"
	case roleRPC:
		return "rpc"
	default:
		return fmt.Sprintf("role(%d)", byte(r))
	}
}

const (
	helloVersion  = 1
	maxHelloBytes = lengthBytes + 1 + 2 + 1 + maxIDBytes + 1 + maxIDBytes
	// maxHandshakeBytes is the maximum size of a greeting frame (hello, welcome or refusal).
	maxHandshakeBytes = max(maxHelloBytes, lengthBytes+1+maxErrorBytes)
)

// hello is the first frame on a connection. Both sides have already been authenticated by their keys, so the IDs serve
// only to detect nodes whose configurations assign different IDs to the same key.
type hello struct {
	role     role
	from, to string
}

func (h hello) encode() []byte {
	b := make([]byte, 0, maxHelloBytes)
	b = append(b, helloVersion, byte(h.role))
	b = append(b, byte(len(h.from)))
	b = append(b, h.from...)
	b = append(b, byte(len(h.to)))
	return append(b, h.to...)
}

func decodeHello(b []byte) (hello, error) {
	if len(b) < 2 {
		return hello{}, protocolError("hello frame is truncated")
	}
	if b[0] != helloVersion {
		return hello{}, protocolError(fmt.Sprintf("unsupported hello version %d, expected %d", b[0], helloVersion))
	}
	h := hello{role: role(b[1])}
	if h.role != roleStream && h.role != roleRPC {
		return hello{}, protocolError(fmt.Sprintf("unknown role %d in hello frame", b[1]))
	}
	rest := b[2:]
	var ok bool
	if h.from, rest, ok = cutString(rest); !ok {
		return hello{}, protocolError("hello frame is truncated")
	}
	if h.to, rest, ok = cutString(rest); !ok {
		return hello{}, protocolError("hello frame is truncated")
	}
	if len(rest) != 0 {
		return hello{}, protocolError("trailing bytes in hello frame")
	}
	return h, nil
}

func cutString(b []byte) (s string, rest []byte, ok bool) {
	if len(b) < 1 || len(b)-1 < int(b[0]) {
		return "", nil, false
	}
	n := int(b[0])
	return string(b[1 : 1+n]), b[1+n:], true
}
