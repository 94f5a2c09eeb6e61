package peer

import (
	"errors"
	"fmt"
)

var (
	// ErrUnknownPeer is returned when the destination is not a configured peer. A node is not its own peer.
	ErrUnknownPeer = errors.New("unknown peer")
	// ErrNotConnected is returned when there is no connection to the peer. Nothing was sent.
	ErrNotConnected = errors.New("peer is not connected")
	// ErrQueueFull is returned when the queue for the peer has reached Config.QueueBytes or Config.QueueFrames. Nothing
	// was sent.
	ErrQueueFull = errors.New("send queue of the peer is full")
	// ErrTooLarge is returned when a payload exceeds Config.MaxPayloadBytes. Nothing was sent.
	ErrTooLarge = errors.New("payload is too large for a frame")
	// ErrInterrupted is returned when the connection was lost before the answer to a request arrived. The peer may have
	// executed the request.
	ErrInterrupted = errors.New("connection lost before the answer")
	// ErrClosed is returned when the link is closed. Nothing was sent.
	ErrClosed = errors.New("peer link is closed")
)

// RemoteError is an error of the peer's HandleRequest. Only its text is transferred.
type RemoteError struct {
	Peer string // id of the peer
	Text string // valid UTF-8 of at most maxErrorBytes
}

// Error returns the text after the peer's id.
func (e *RemoteError) Error() string { return e.Peer + ": " + e.Text }

// protocolError is returned for data that the protocol does not allow. It ends the connection.
type protocolError string

func (e protocolError) Error() string { return "protocol: " + string(e) }

// refusal is the reason why a connection is refused although its data is valid.
type refusal string

func (r refusal) Error() string { return string(r) }

// invariant panics if ok is false. It checks this package's own code, never data from outside.
func invariant(ok bool, format string, args ...any) {
	if !ok {
		panic("peer: invariant broken: " + fmt.Sprintf(format, args...))
	}
}
