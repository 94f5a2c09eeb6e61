package chain

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/baton-ha/baton/blockstore/ethsig"
)

// rotation is a vote in the state: the new keys, and the voter's signature for each bridge.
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
	if m.Change != nil {
		text, err := compactJSON(m.Change)
		invariant(err == nil, "encode a change of the bridges: %v", err)
		buf = append(buf, text...)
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
	if len(r.data) > 0 && json.Unmarshal(r.data, &m.Change) != nil {
		return nil, false
	}
	return m, !r.bad && bytes.Equal(m.encodeKeys(), data)
}

// maxRotateVotes is how many different keys a validator can vote for, until one of them takes effect. A vote for
// the present keys is possible besides.
const maxRotateVotes = 8

// rotateKey returns the key of a validator's vote n, from 0 on.
func rotateKey(voter PublicKey, n int) []byte {
	return append(append([]byte(keyRotatePrefix), voter[:]...), byte(n))
}

// rotateVotes returns the votes of a validator for new keys, from the first one on.
func rotateVotes(get func(key []byte) ([]byte, bool, error), voter PublicKey) (votes []rotation, err error) {
	for n := range maxRotateVotes + 1 {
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
	sender := ctx.tx.sender
	if now.groupOf(sender) < 0 {
		return errors.New("not a validator")
	}
	if m.Version != now.bridgeVersion+1 {
		return errors.New("version is not the next")
	}
	if problem := m.problem(now.bridges); problem != "" {
		return fmt.Errorf("bad sets (as in genesis): %s", problem)
	}
	if err := r.checkChange(m, now); err != nil {
		return err
	}
	own := rotation{keys: m.encodeKeys()}
	takesBack := bytes.Equal(own.keys, now.encodeKeys())
	if err := r.checkPendingKeys(ctx, own.keys, takesBack); err != nil {
		return err
	}
	earlier, err := rotateVotes(r.overlay.get, sender)
	switch {
	case err != nil:
		return r.overlay.fail(err)
	case slices.ContainsFunc(earlier, func(v rotation) bool { return bytes.Equal(v.keys, own.keys) }):
		return errNothingNew
	case len(earlier) >= maxRotateVotes && !takesBack:
		return fmt.Errorf("voted for %d other keys already", maxRotateVotes)
	}
	address, _ := sender.EVMAddress()
	for i := range now.bridges {
		b := &now.bridges[i]
		ok := i < len(m.Signatures) && m.Signatures[i].Bridge == b.Name
		if ok {
			r.overlay.chargeSignature()
			var by ethsig.Address
			by, ok = ethsig.Recover(m.Digest(now.chainID, b), m.Signatures[i].Signature)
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
	voters, agree, err := r.rotateVoters(now.groups(), own.keys)
	if err != nil || agree < 2 {
		return err
	}
	if err := errors.Join(r.orderKeys(m, now, voters), r.reserveAssets(m)); err != nil {
		return err
	}
	if now.bridges[0].Delay > 0 && !takesBack {
		return r.announceKeys(ctx, m, now.bridges[0].Delay)
	}
	return r.rotate(ctx, m, now)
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

// orderKeys stores an order for each contract. The state keeps it until the contract has the new sets.
func (ex *execution) orderKeys(m *RotateMessage, old *params, votes []rotateVote) error {
	for i := range old.bridges {
		order := m.Order(&old.bridges[i])
		for _, v := range votes {
			order.Signatures = append(order.Signatures,
				v.signatures[i*ethsig.SignatureBytes:][:ethsig.SignatureBytes]...)
		}
		text, err := compactJSON(order)
		invariant(err == nil, "encode an order for new keys: %v", err)
		if err := ex.overlay.set(bridgeItemKey(old.bridges[i].Name, bridgeRotations, m.Version), text); err != nil {
			return err
		}
	}
	return nil
}

// rotate replaces the keys.
func (ex *execution) rotate(ctx *Context, m *RotateMessage, old *params) error {
	if err := errors.Join(
		ex.overlay.deleteAll([]byte(keyRotatePrefix)),
		ex.overlay.set([]byte(keyPendingKeys), nil),
		ex.setParam(keyBridgeProcessor, encodeBridgeProcessor(m.Processor, m.Version)),
		ex.applyChange(m, old),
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
		if err := ctx.recountDisputes(&now.bridges[i], now); err != nil {
			return err
		}
		if err := ex.executeBridgeEvents(ctx, &now.bridges[i], now); err != nil {
			return err
		}
	}
	return nil
}

// BridgeVersion returns the version of the keys of all bridges, 0 on a chain without bridges. Each rotation adds one.
func (s *State) BridgeVersion() uint64 { return s.params.bridgeVersion }

// BridgeProcessor returns the account of the processor's key for bridges, zero on a chain without bridges.
func (s *State) BridgeProcessor() PublicKey { return s.params.bridgeProcessor }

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
	var o ConfigureOrder
	if json.Unmarshal(data, &o) != nil {
		return nil, fmt.Errorf("%w: new keys of bridge %s", ErrBadState, b.Name)
	}
	return &o, nil
}
