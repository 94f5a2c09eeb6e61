package signstate

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
)

var (
	// errMalformed is returned for a state or request that is not validly encoded.
	errMalformed = errors.New("malformed sign state")
	// ErrVersion is returned for a state that was written in a different format version.
	ErrVersion = errors.New("the sign state was written by a different version of baton-validator")
)

// stateVersion is the version of the following encoding. A request consists of an operation (1 byte) and a chain. A
// state consists of the version (1 byte), State.forgotten (uvarint), and any number of chains sorted by ID. A chain is
// encoded as:
//
//	length of the ID (1 byte), ID
//	key (8 bytes)
//	Generation, the count of imports and exports (uvarint)
//	claim: height, round (uvarint), machine (4 bytes, big-endian)
//	imported HRS, foreign HRS: height, round (uvarint), step (1 byte)
//	time of the import (8 bytes, big-endian)
//	number of entries (1 byte)
//	each entry: height, round (uvarint), step (1 byte), hash (32 bytes), time (8 bytes, big-endian)
//	only if the sole entry is an import: height, round, step of the cluster's last signature before it
//	author (4 bytes, big-endian)
//	anchor: distance in heights below the first entry, time (uvarint), machine (4 bytes, big-endian)
const stateVersion = 6

// operation is the type of a request, encoded in its first byte.
type operation byte

const (
	opSign    operation = 1
	opImport  operation = 2
	opExport  operation = 3
	opLower   operation = 4
	opForget  operation = 5
	opAlarm   operation = 6
	opWitness operation = 7
)

const (
	// MaxChainID is the maximum length of a chain ID in bytes, the same limit as in CometBFT.
	MaxChainID = 50
	// MaxChains is the maximum number of chains, chosen so that the state always fits into raftify's register.
	MaxChains = 14
)

// SignRequest encodes a request by the machine by for permission to sign want. Pass the resulting state to DecidedEntry
// to get the outcome. now is in Unix nanoseconds and must come from the signer's own clock, never from the node.
func SignRequest(chain string, key Key, by Machine, want Entry, now int64) []byte {
	return encodeRequest(opSign, Chain{ID: chain, Key: key, Claim: Claim{By: by}, Since: now, Entries: []Entry{want}})
}

// WitnessRequest encodes a request to record that a machine's node has reached a height, whether or not its vote was
// signed. This confirmation by a second machine lets the first machine advance further (M9). c is the chain's state
// after the SignRequest, and now is the same as for SignRequest. WitnessRequest returns nil if there is nothing to
// record.
func WitnessRequest(c Chain, by Machine, height, now int64) []byte {
	if !c.movesAnchor(by, height, unixSeconds(now)) {
		return nil
	}
	return encodeRequest(opWitness, Chain{
		ID: c.ID, Generation: c.Generation, Claim: Claim{By: by}, Since: now,
		Entries: importedEntries(HRS{Height: height}),
	})
}

// ImportRequest encodes a request to start signing for a chain. last is the last HRS that was signed elsewhere with
// this key; the cluster signs only above it. since becomes Chain.Since.
//
// state is the current state. The request is bound to it, so a delayed request has no effect after a later import or
// export.
func ImportRequest(state []byte, chain string, key Key, last HRS, since int64) []byte {
	return encodeRequest(opImport, Chain{
		ID: chain, Key: key, Generation: generationOf(state, chain) | 1, Since: since, Entries: importedEntries(last),
	})
}

// lowerRequest is like ImportRequest, but replaces an imported HRS that is higher (M12).
func lowerRequest(state []byte, chain string, key Key, last HRS, since int64) []byte {
	return encodeRequest(opLower, Chain{
		ID: chain, Key: key, Generation: generationOf(state, chain), Since: since, Entries: importedEntries(last),
	})
}

// ExportRequest encodes a request to stop signing for a chain until the next import. It also invalidates any import
// that is still in progress, even if the chain is not open. state is the current state, as for ImportRequest.
func ExportRequest(state []byte, chain string) []byte {
	return encodeRequest(opExport, Chain{
		ID: chain, Generation: (generationOf(state, chain) | 1) + 1, Entries: importedEntries(HRS{}),
	})
}

// ForgetRequest encodes a request to remove an exported chain from the state. state is the current state, as for
// ImportRequest.
func ForgetRequest(state []byte, chain string) []byte {
	return encodeRequest(opForget,
		Chain{ID: chain, Generation: generationOf(state, chain), Entries: importedEntries(HRS{})})
}

// AlarmRequest encodes a request to stop signing for a chain because DecisionCache.IsForeignVote has found another
// signer's vote at the given HRS.
func AlarmRequest(c Chain, at HRS) []byte {
	return encodeRequest(opAlarm, Chain{ID: c.ID, Generation: c.Generation, Entries: importedEntries(at)})
}

func generationOf(state []byte, chain string) uint32 {
	s, _ := Parse(state) // Change will report a malformed state
	return s.generation(chain)
}

func importedEntries(last HRS) []Entry { return []Entry{{HRS: last}} }

func encodeRequest(op operation, c Chain) []byte { return appendChain([]byte{byte(op)}, c) }

func parseRequest(b []byte) (operation, Chain, error) {
	if len(b) == 0 || operation(b[0]) < opSign || operation(b[0]) > opWitness {
		return 0, Chain{}, fmt.Errorf("%w: unknown request type", errMalformed)
	}
	c, rest, err := parseChain(b[1:])
	if err == nil && (len(rest) > 0 || len(c.Entries) != 1) {
		err = fmt.Errorf("%w: a request must contain exactly one entry", errMalformed)
	}
	return operation(b[0]), c, err
}

// Parse decodes the value of the register, which is empty before the first import. It returns ErrVersion or another
// error if the value cannot be decoded.
func Parse(state []byte) (State, error) {
	if len(state) == 0 {
		return State{}, nil
	}
	if state[0] != stateVersion {
		return State{}, fmt.Errorf("%w: the state has format %d, but this binary reads format %d", ErrVersion, state[0],
			stateVersion)
	}
	r := reader{b: state[1:]}
	s := State{forgotten: uint32(r.uvarint(math.MaxUint32))}
	if r.bad || s.forgotten%2 == 1 {
		return State{}, fmt.Errorf("%w: invalid header", errMalformed)
	}
	for rest := r.b; len(rest) > 0; {
		c, next, err := parseChain(rest)
		if err != nil {
			return State{}, err
		}
		if len(s.Chains) > 0 && s.Chains[len(s.Chains)-1].ID >= c.ID {
			return State{}, fmt.Errorf("%w: chains are not sorted", errMalformed)
		}
		s.Chains = append(s.Chains, c)
		rest = next
	}
	return s, nil
}

func (s State) encode() []byte {
	b := binary.AppendUvarint([]byte{stateVersion}, uint64(s.forgotten))
	for _, c := range s.Chains {
		b = appendChain(b, c)
	}
	return b
}

func appendHRS(b []byte, p HRS) []byte {
	b = binary.AppendUvarint(b, uint64(p.Height))
	b = binary.AppendUvarint(b, uint64(p.Round))
	return append(b, byte(p.Step))
}

func appendChain(b []byte, c Chain) []byte {
	b = append(append(b, byte(len(c.ID))), c.ID...)
	b = append(b, c.Key[:]...)
	b = binary.AppendUvarint(b, uint64(c.Generation))
	b = binary.AppendUvarint(b, uint64(c.Claim.Height))
	b = binary.AppendUvarint(b, uint64(c.Claim.Round))
	b = binary.BigEndian.AppendUint32(b, uint32(c.Claim.By))
	b = appendHRS(appendHRS(b, c.floor), c.Foreign)
	b = binary.BigEndian.AppendUint64(b, uint64(c.Since))
	b = append(b, byte(len(c.Entries)))
	for _, e := range c.Entries {
		b = append(appendHRS(b, e.HRS), e.Hash[:]...)
		b = binary.BigEndian.AppendUint64(b, uint64(e.Time))
	}
	if c.IsFreshImport() {
		b = appendHRS(b, c.signedBeforeImport)
	}
	b = binary.BigEndian.AppendUint32(b, uint32(c.author))
	b = binary.AppendUvarint(b, uint64(c.LatestHRS().Height-c.anchor.height))
	b = binary.AppendUvarint(b, uint64(c.anchor.time))
	return binary.BigEndian.AppendUint32(b, uint32(c.anchor.by))
}

func parseChain(b []byte) (c Chain, rest []byte, err error) {
	r := reader{b: b}
	c.ID = string(r.take(int(r.byte())))
	copy(c.Key[:], r.take(len(c.Key)))
	c.Generation = uint32(r.uvarint(math.MaxUint32))
	c.Claim.Height = int64(r.uvarint(math.MaxInt64))
	c.Claim.Round = int32(r.uvarint(math.MaxInt32))
	c.Claim.By = r.machine()
	c.floor = r.hrs()
	c.Foreign = r.hrs()
	c.Since = int64(r.uint64())
	n := int(r.byte())
	if c.ID == "" || len(c.ID) > MaxChainID || n < 1 || n > maxEntries {
		r.bad = true
	}
	for range n {
		if r.bad {
			break
		}
		e := Entry{HRS: r.hrs()}
		copy(e.Hash[:], r.take(len(e.Hash)))
		e.Time = int64(r.uint64())
		if len(c.Entries) > 0 && e.Compare(c.Entries[len(c.Entries)-1].HRS) >= 0 {
			r.bad = true
		}
		c.Entries = append(c.Entries, e)
	}
	if c.IsFreshImport() {
		c.signedBeforeImport = r.hrs()
	}
	c.author = r.machine()
	c.anchor.height = c.LatestHRS().Height - int64(r.uvarint(uint64(c.LatestHRS().Height)))
	c.anchor.time = int64(r.uvarint(math.MaxInt64))
	c.anchor.by = r.machine()
	if r.bad || c.IsFreshImport() && n > 1 {
		return Chain{}, nil, fmt.Errorf("%w: invalid record for chain %q", errMalformed, c.ID)
	}
	return c, r.b, nil
}

// reader decodes fields from a byte slice. Errors are sticky: after the first truncated or invalid field, bad is true
// and all further reads return zero.
type reader struct {
	b   []byte
	bad bool
}

func (r *reader) take(n int) []byte {
	if r.bad || n > len(r.b) {
		r.bad = true
		return nil
	}
	out := r.b[:n]
	r.b = r.b[n:]
	return out
}

func (r *reader) byte() byte {
	if b := r.take(1); b != nil {
		return b[0]
	}
	return 0
}

func (r *reader) hrs() HRS {
	p := HRS{Height: int64(r.uvarint(math.MaxInt64)), Round: int32(r.uvarint(math.MaxInt32)), Step: Step(r.byte())}
	if !p.valid() {
		r.bad = true
	}
	return p
}

func (r *reader) machine() Machine {
	if b := r.take(4); b != nil {
		return Machine(binary.BigEndian.Uint32(b))
	}
	return 0
}

func (r *reader) uint64() uint64 {
	if b := r.take(8); b != nil {
		return binary.BigEndian.Uint64(b)
	}
	return 0
}

// uvarint reads an unsigned varint of at most limit. It accepts only the shortest encoding, so that every state has
// exactly one byte representation.
func (r *reader) uvarint(limit uint64) uint64 {
	v, n := binary.Uvarint(r.b)
	if r.bad || n <= 0 || n > 1 && r.b[n-1] == 0 || v > limit {
		r.bad = true
		return 0
	}
	r.b = r.b[n:]
	return v
}
