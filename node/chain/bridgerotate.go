package chain

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/baton-ha/baton/blockstore/ethsig"
)

// rotation is the content of a rotate message in the state: the new keys, and a signature for each bridge. A vote has
// those of one key. The order for a contract has one signature of each key that voted.
type rotation struct {
	keys       []byte // see encodeKeys
	signatures []byte
}

func (m *RotateMessage) encodeKeys() []byte {
	buf := slices.Clone(m.Processor[:])
	for _, s := range []*SignerSet{&m.Listeners, &m.Approvers} {
		set := s.encode()
		buf = append(binary.BigEndian.AppendUint32(buf, uint32(len(set))), set...)
	}
	return buf
}

func (r *rotation) encode() []byte {
	buf := binary.BigEndian.AppendUint32([]byte{bridgeLayout}, uint32(len(r.keys)))
	return append(append(buf, r.keys...), r.signatures...)
}

// decodeRotation decodes the output of encode. It does not look into the keys.
func decodeRotation(data []byte) (rotation, bool) {
	if len(data) < 5 || data[0] != bridgeLayout {
		return rotation{}, false
	}
	n := binary.BigEndian.Uint32(data[1:])
	data = data[5:]
	if uint64(n) > uint64(len(data)) || (len(data)-int(n))%ethsig.SignatureBytes != 0 {
		return rotation{}, false
	}
	return rotation{data[:n], data[n:]}, true
}

// decodeKeys decodes the output of encodeKeys.
func decodeKeys(data []byte) (*RotateMessage, bool) {
	r := stateReader{data: data}
	m := &RotateMessage{Processor: PublicKey(r.take(len(PublicKey{})))}
	for _, s := range []*SignerSet{&m.Listeners, &m.Approvers} {
		n := binary.BigEndian.Uint32(r.take(4))
		if uint64(n) > uint64(len(r.data)) {
			return nil, false
		}
		var ok bool
		if *s, ok = decodeSigners(r.take(int(n))); !ok {
			return nil, false
		}
	}
	return m, !r.bad && len(r.data) == 0
}

// maxRotateVotes is how many different keys a validator can vote for, until one of them takes effect.
const maxRotateVotes = 8

// rotateKey returns the key of a validator's vote n, from 0 on.
func rotateKey(voter PublicKey, n int) []byte {
	return append(append([]byte(keyRotatePrefix), voter[:]...), byte(n))
}

// rotateVotes returns the votes of a validator for new keys, from the first one on.
func rotateVotes(get func(key []byte) ([]byte, bool, error), voter PublicKey) (votes []rotation, err error) {
	for n := range maxRotateVotes {
		data, ok, err := get(rotateKey(voter, n))
		if err != nil {
			return nil, fmt.Errorf("read votes for new keys: %w", err)
		}
		if !ok {
			break
		}
		vote, valid := decodeRotation(data)
		if !valid {
			return nil, fmt.Errorf("%w: vote for new keys", ErrBadState)
		}
		votes = append(votes, vote)
	}
	return votes, nil
}

// groups returns the three groups that decide about keys.
func (p *params) groups() [3]*SignerSet {
	return [3]*SignerSet{{Quorum: 1, PublicKeys: []PublicKey{p.bridgeProcessor}}, &p.listeners, &p.approvers}
}

// execute records a vote for new keys, and replaces them when two of three groups agree (PROTOCOL B5). A vote for other
// keys does not replace an earlier one: the contract accepts both signatures, so anybody could send it keys that the
// chain does not have.
func (m *RotateMessage) execute(r *execution, ctx *Context) error {
	now, err := r.params()
	if err != nil {
		return err
	}
	groups := now.groups()
	sender := ctx.tx.sender
	if !slices.ContainsFunc(groups[:], func(g *SignerSet) bool { return slices.Contains(g.PublicKeys, sender) }) {
		return errors.New("not a validator")
	}
	if m.Version != now.bridgeVersion+1 {
		return errors.New("version is not the next")
	}
	if problem := m.problem(now.bridges); problem != "" {
		return fmt.Errorf("bad sets (as in genesis): %s", problem)
	}
	own := rotation{keys: m.encodeKeys()}
	earlier, err := rotateVotes(r.overlay.get, sender)
	switch {
	case err != nil:
		return r.overlay.fail(err)
	case slices.ContainsFunc(earlier, func(v rotation) bool { return bytes.Equal(v.keys, own.keys) }):
		return errNothingNew
	case len(earlier) == maxRotateVotes:
		return fmt.Errorf("voted for %d other keys already", maxRotateVotes)
	}
	address, _ := sender.EVMAddress()
	for i := range now.bridges {
		b := &now.bridges[i]
		sets := b.sets(m.Processor, &m.Listeners, &m.Approvers)
		ok := i < len(m.Signatures) && m.Signatures[i].Bridge == b.Name
		if ok {
			r.overlay.chargeSignature()
			var by ethsig.Address
			by, ok = ethsig.Recover(b.configureDigest(now.chainID, m.Version, &sets), m.Signatures[i].Signature)
			ok = ok && by == address
		}
		if !ok {
			return fmt.Errorf("signature missing or wrong for bridge %s", b.Name)
		}
		own.signatures = append(own.signatures, m.Signatures[i].Signature[:]...)
	}
	if len(m.Signatures) > len(now.bridges) {
		return noBridge(m.Signatures[len(now.bridges)].Bridge)
	}
	if err := r.overlay.set(rotateKey(sender, len(earlier)), own.encode()); err != nil {
		return err
	}
	voters, agree, err := r.rotateVoters(groups, own.keys)
	if err != nil || agree < 2 {
		return err
	}
	return r.rotate(ctx, m, now, own.keys, voters)
}

// problem returns why a genesis file would refuse the keys, "" if it would not.
func (m *RotateMessage) problem(bridges []BridgeConfig) string {
	for _, s := range []*SignerSet{&m.Listeners, &m.Approvers} {
		if p := s.problem(); p != "" {
			return p
		}
	}
	return bridgeKeysProblem(m.Processor, &m.Listeners, &m.Approvers, bridges)
}

// rotateVote is a vote for the keys that are about to be used.
type rotateVote struct {
	voter      PublicKey
	signatures []byte // one for each bridge
}

// rotateVoters returns the votes for the given keys, sorted by voter, and how many groups agree.
func (ex *execution) rotateVoters(groups [3]*SignerSet, keys []byte) (votes []rotateVote, agree int, err error) {
	for _, g := range groups {
		before := len(votes)
		for _, k := range g.PublicKeys {
			all, err := rotateVotes(ex.overlay.get, k)
			if err != nil {
				return nil, 0, ex.overlay.fail(err)
			}
			for _, vote := range all {
				if bytes.Equal(vote.keys, keys) {
					votes = append(votes, rotateVote{k, vote.signatures})
				}
			}
		}
		if len(votes)-before >= g.Quorum {
			agree++
		}
	}
	slices.SortFunc(votes, func(a, b rotateVote) int { return comparePublicKeys(a.voter, b.voter) })
	return votes, agree, nil
}

// rotate replaces the keys. The state keeps an order for each contract until that has the new sets too.
func (ex *execution) rotate(ctx *Context, m *RotateMessage, old *params, keys []byte, votes []rotateVote) error {
	for i := range old.bridges {
		order := rotation{keys: keys}
		for _, v := range votes {
			order.signatures = append(order.signatures,
				v.signatures[i*ethsig.SignatureBytes:][:ethsig.SignatureBytes]...)
		}
		if err := ex.overlay.set(bridgeItemKey(old.bridges[i].Name, bridgeRotations, m.Version),
			order.encode()); err != nil {
			return err
		}
	}
	for _, g := range old.groups() { // nobody else has voted
		for _, k := range g.PublicKeys {
			for n := range maxRotateVotes {
				if err := ex.overlay.set(rotateKey(k, n), nil); err != nil {
					return err
				}
			}
		}
	}
	if err := errors.Join(
		ex.setParam(keyBridgeProcessor, encodeBridgeProcessor(m.Processor, m.Version)),
		ex.setParam(keyListeners, m.Listeners.encode()),
		ex.setParam(keyApprovers, m.Approvers.encode()),
	); err != nil {
		return err
	}
	ctx.emitOwn(EventBridgeRotated, struct {
		Version uint64 `json:"version"`
	}{m.Version})
	now, err := ex.params()
	if err != nil {
		return err
	}
	for i := range now.bridges { // events that had too few votes may have a quorum of the new listeners
		if err := ex.executeBridgeEvents(ctx, &now.bridges[i], now); err != nil {
			return err
		}
	}
	return nil
}

// BridgeVersion returns the version of the keys of all bridges, 0 on a chain without bridges. Each rotation adds one.
func (s *State) BridgeVersion() uint64 { return s.params.bridgeVersion }

// RotateVote is a vote for new keys that two of three groups have not agreed on yet.
type RotateVote struct {
	Voter ethsig.Address
	// Message has the keys and the version, without signatures.
	Message RotateMessage
}

// RotateVotes returns the open votes for new keys, sorted by voter within each of processor, listeners and approvers.
func (s *State) RotateVotes() ([]RotateVote, error) {
	if len(s.params.bridges) == 0 {
		return nil, nil
	}
	var votes []RotateVote
	for _, g := range s.params.groups() {
		for _, k := range g.PublicKeys {
			all, err := rotateVotes(s.tree.Get, k)
			if err != nil {
				return nil, err
			}
			for _, vote := range all {
				m, ok := decodeKeys(vote.keys)
				if !ok {
					return nil, fmt.Errorf("%w: vote for new keys", ErrBadState)
				}
				m.Version = s.params.bridgeVersion + 1
				a, _ := k.EVMAddress()
				votes = append(votes, RotateVote{a, *m})
			}
		}
	}
	return votes, nil
}

// ConfigureOrder returns the order for the sets after those that the contract has, nil if the contract has the newest
// sets.
func (s *State) ConfigureOrder(b *Bridge) (*ConfigureOrder, error) {
	data, ok, err := s.tree.Get(bridgeItemKey(b.Name, bridgeRotations, b.Version+1))
	if err != nil {
		return nil, fmt.Errorf("read new keys of bridge %s: %w", b.Name, err)
	}
	if !ok {
		return nil, nil
	}
	order, valid := decodeRotation(data)
	m, ok := decodeKeys(order.keys)
	if !valid || !ok {
		return nil, fmt.Errorf("%w: new keys of bridge %s", ErrBadState, b.Name)
	}
	return &ConfigureOrder{
		Version: b.Version + 1, Sets: b.sets(m.Processor, &m.Listeners, &m.Approvers),
		Signatures: slices.Clone(order.signatures),
	}, nil
}
