package recovery

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/archive"
	"github.com/baton-ha/baton/node/internal/consensus/keyring"
	"github.com/baton-ha/baton/node/internal/membership"
	"github.com/baton-ha/baton/node/internal/transport/peer"
	"github.com/baton-ha/baton/raftify/pkg/netutil"
)

// In the recovery protocol, each connection carries one request and one response, both JSON objects.
const (
	protocolName = "baton-recovery/1"

	opStatus = "survey" // exchange statuses; a CLI command only receives one
	opBlocks = "blocks" // fetch a range of stored blocks, final or not
	opKeep   = "keep"   // resolve all disputes in favor of the node's cluster; see Keep

	maxMessageBytes = 64 << 20
	maxBriefBytes   = 16 << 10                // size limit for a request without a valid processor key
	dialTimeout     = 1500 * time.Millisecond // long enough to retransmit one lost packet
	statusTimeout   = 4 * time.Second
	// exchangeTimeout limits the total lifetime of a connection. A per-read timeout would let a slow sender hold the
	// connection open forever.
	exchangeTimeout = 30 * time.Second
)

type request struct {
	Op     string        `json:"op"`
	Status *NodeStatus   `json:"survey,omitempty"`
	Range  archive.Range `json:"range,omitzero"`
	Proof  []byte        `json:"proof,omitempty"` // see Config.signKeepRequest
}

type response struct {
	Error  string      `json:"error,omitempty"`
	Status *NodeStatus `json:"survey,omitempty"`
	Blocks [][]byte    `json:"blocks,omitempty"`
}

// errUnreachable is returned when no connection to an address can be established.
var errUnreachable = errors.New("no response")

func writeMessage(w io.Writer, message any) error {
	raw, err := json.Marshal(message)
	if err == nil {
		_, err = w.Write(raw)
	}
	return err
}

func readMessage(r io.Reader, message any) error {
	return json.NewDecoder(io.LimitReader(r, maxMessageBytes)).Decode(message)
}

// client sends requests to other processors of the chain.
type client struct {
	peer     peer.Config
	keys     *keyring.Ring
	protocol *peer.SharedProtocol
}

func newClient(c *Config) *client {
	source := c.Executor.GenesisSource()
	return &client{c.Peer, c.Keys, peer.NewSharedProtocol(protocolName, source[:], c.Keys)}
}

// errNoKey is returned if two nodes have no processor key in common, or if all the keys that they share have been
// revoked (internals/keys.md K6).
var errNoKey = errors.New("the two nodes share no processor key that is valid for both: install the output of `key " +
	"export-processor` on the node that lacks the current key")

// isAuthenticated reports whether a connection is authenticated. secret identifies the processor key used in its
// handshake, which must be set and must not have been revoked.
func (c *client) isAuthenticated(secret block.Key) bool {
	return secret != block.Key{} && !c.keys.IsRevoked(secret)
}

// closeOnRevocation closes conn as soon as the root keys revoke the processor key that authenticated it (K6). The
// caller must call stop when it has finished with the connection.
func (c *client) closeOnRevocation(ctx context.Context, conn net.Conn, secret block.Key) (stop func()) {
	ctx, stop = context.WithCancel(ctx)
	go func() {
		if c.keys.AwaitRevoked(ctx, secret) {
			_ = conn.Close()
		}
	}()
	return stop
}

// call sends one request to addr and returns the response. If the error is errNoKey, the response may still contain a
// brief status (see NodeStatus.briefStatus).
func (c *client) call(ctx context.Context, addr string, q request) (a response, err error) {
	raw, err := netutil.Dial(ctx, c.peer.Network(ctx).DialContext, "tcp", addr, dialTimeout)
	if err != nil {
		return a, fmt.Errorf("%w: %w", errUnreachable, err)
	}
	// Start the timeout only after dialing, so that a slow name server does not make a node appear to be down.
	if q.Op == opStatus {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, statusTimeout)
		defer cancel()
	}
	defer raw.Close() //nolint:errcheck // the answer is complete
	defer context.AfterFunc(ctx, func() { _ = raw.Close() })()
	conn := c.protocol.Client(raw)
	_ = raw.SetDeadline(time.Now().Add(exchangeTimeout)) // if the connection is closed, the handshake fails
	err = conn.HandshakeContext(ctx)
	secret, _ := c.protocol.Secret(conn)
	if c.isAuthenticated(secret) {
		defer c.closeOnRevocation(ctx, raw, secret)()
	} else if q.Status != nil {
		q.Status = q.Status.briefStatus()
	}
	if err == nil {
		err = writeMessage(conn, q)
	}
	if err == nil {
		err = readMessage(conn, &a)
	}
	authenticated := c.isAuthenticated(secret) // check again: the key may have been revoked during the read (K6)
	switch {
	case ctx.Err() != nil:
		return response{}, ctx.Err()
	case err != nil:
		return response{}, err
	case !authenticated && a.Status != nil:
		a.Status.unauthenticated = true
		return response{Status: a.Status.briefStatus()}, errNoKey
	case !authenticated || a.Error == errNoKey.Error():
		return a, errNoKey
	case a.Error != "":
		return response{}, errors.New(a.Error)
	}
	return a, nil
}

// exchangeStatus sends our status own, which may be nil, to the node at addr and returns its reply.
func (c *client) exchangeStatus(ctx context.Context, addr string, own *NodeStatus) Reply {
	a, err := c.call(ctx, addr, request{Op: opStatus, Status: own})
	r := Reply{Addr: addr, Listening: !errors.Is(err, errUnreachable), stranger: peer.IsOtherService(err)}
	switch {
	case err != nil:
		r.Error = err.Error()
		r.brief = a.Status
	case a.Status == nil:
		r.Error = "the response contains no status"
	default:
		r.Status = a.Status
	}
	return r
}

// Reply is the result of requesting the status of the node at one address.
type Reply struct {
	Addr string `json:"addr"`
	// Status is nil if the request failed, in which case Error contains the reason.
	Status *NodeStatus `json:"survey,omitempty"`
	Error  string      `json:"error,omitempty"`
	// Listening is set if something accepts connections at the address.
	Listening bool `json:"listening"`

	brief    *NodeStatus // set instead of Status if the nodes share no valid processor key
	stranger bool        // the process at the address is not a node of this chain
	former   bool        // no current member is known to use the address; see [NodeStatus.Former]
}

// anyStatus returns the full status if there is one, otherwise the brief status, or nil if the node sent neither.
func (r *Reply) anyStatus() *NodeStatus { return cmp.Or(r.Status, r.brief) }

// queryAll requests the status of every address that own knows, and then of any further addresses found in the
// responses. It does not send our own status, so it changes nothing on those nodes. It omits the former addresses at
// which no node of this chain responds.
func (c *client) queryAll(ctx context.Context, own *NodeStatus) []Reply {
	var all []Reply
	asked := []string{own.PeerAddr}
	for known := own.allAddresses(); ; {
		next := slices.DeleteFunc(union(known), func(addr string) bool { return slices.Contains(asked, addr) })
		if len(next) == 0 {
			break
		}
		replies := make([]Reply, len(next))
		var requests sync.WaitGroup
		for i, addr := range next {
			requests.Go(func() { replies[i] = c.exchangeStatus(ctx, addr, nil) })
		}
		requests.Wait()
		for _, s := range statusesOf(replies) {
			known = union(known, s.allAddresses())
		}
		asked = append(asked, next...)
		all = append(all, replies...)
	}
	others := statusesOf(all)
	for i := range all {
		r := &all[i]
		if r.former = isFormer(r.Addr, own, others); r.former && r.Status != nil {
			x, found := own.Members.Find(r.Status.ID)
			r.Status.replaced = found && !x.Removed && x.Key != block.Key(r.Status.Key)
		}
	}
	return slices.DeleteFunc(all, func(r Reply) bool { return r.former && r.anyStatus() == nil })
}

// isFormer reports whether the cluster has given up addr. That is not the case if this node still uses the address.
// Nor is it if another node does, unless a node with a later configuration lists the address as former: a removed
// machine that is still running knows only the addresses of its own time.
func isFormer(addr string, own *NodeStatus, others []*NodeStatus) bool {
	usedSince := func(s *NodeStatus) bool {
		return slices.ContainsFunc(others, func(user *NodeStatus) bool {
			return slices.Contains(user.Addresses, addr) && user.Members.Version.Compare(s.Members.Version) >= 0
		})
	}
	givenUp := func(s *NodeStatus) bool { return membership.ContainsAddr(s.Former, addr) && !usedSince(s) }
	return !slices.Contains(own.Addresses, addr) && (givenUp(own) || slices.ContainsFunc(others, givenUp))
}

// chainSource provides the blocks of a chain. It is implemented by [remoteChain] and [localChain].
type chainSource interface {
	// blocks returns at most one page of the stored blocks with heights in [from, to]; see readBlocks.
	blocks(ctx context.Context, from, to block.Height) ([]*block.Block, error)
}

// remoteChain is a chainSource that fetches blocks from the node at addr.
type remoteChain struct {
	client *client
	addr   string
}

func (r remoteChain) blocks(ctx context.Context, from, to block.Height) ([]*block.Block, error) {
	a, err := r.client.call(ctx, r.addr, request{Op: opBlocks, Range: archive.Range{From: from, To: to}})
	if err != nil {
		return nil, err
	}
	blocks := make([]*block.Block, len(a.Blocks))
	for i, raw := range a.Blocks {
		if blocks[i], err = block.Decode(raw); err != nil {
			return nil, err
		}
	}
	return blocks, nil
}

// localChain is a chainSource that reads blocks from a data directory on this machine.
type localChain struct {
	directory directory
	first     block.Signers
}

func (c *Config) localChain(f directory) localChain { return localChain{f, c.Signers} }

// signers returns the processor keys of the directory's chain. It ignores errors: if corruption hides a key rotation,
// an export of the chain reports it.
func (l localChain) signers() block.Signers {
	signers, _ := archive.StoredSigners(l.directory, l.first, l.directory.Committed().Height)
	return signers
}

func (l localChain) blocks(_ context.Context, from, to block.Height) ([]*block.Block, error) {
	return readBlocks(l.directory, from, to)
}

// export streams an archive of the given range from the directory into im.
func (l localChain) export(ctx context.Context, of archive.Range, im *archive.Importer) error {
	r := archive.Stream(func(w io.Writer) error {
		_, err := archive.Export(ctx, w, l.directory, l.signers(), of)
		return err
	})
	return errors.Join(im.Read(ctx, bufio.NewReader(r)), r.Close())
}

// chainsDifferAt reports whether two chains both have a block at a height, and the blocks differ.
func chainsDifferAt(ctx context.Context, a, b chainSource, h block.Height) (bool, error) {
	first, err := a.blocks(ctx, h, h)
	if len(first) == 0 {
		return false, err
	}
	second, err := b.blocks(ctx, h, h)
	return len(second) > 0 && first[0].Hash() != second[0].Hash(), err
}
