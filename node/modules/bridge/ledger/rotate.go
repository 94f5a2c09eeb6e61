package ledger

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/codec"
)

// rotation is a vote in the state: the new keys, and the voter's signature for each bridge.
type rotation struct {
	keys       []byte // see encodeKeys
	signatures []byte
}

func (m *RotateMessage) encodeKeys() []byte {
	buf := slices.Clone(m.Processor[:])
	for _, s := range []*chain.SignerSet{&m.Listeners, &m.Approvers} {
		set := s.Encode()
		buf = append(binary.BigEndian.AppendUint32(buf, uint32(len(set))), set...)
	}
	if m.Change != nil {
		text, err := codec.CompactJSON(m.Change)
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
	m := &RotateMessage{Processor: chain.PublicKey(r.take(len(chain.PublicKey{})))}
	for _, s := range []*chain.SignerSet{&m.Listeners, &m.Approvers} {
		n := binary.BigEndian.Uint32(r.take(4))
		if uint64(n) > uint64(len(r.data)) {
			return nil, false
		}
		var ok bool
		if *s, ok = chain.DecodeSignerSet(r.take(int(n))); !ok {
			return nil, false
		}
	}
	if len(r.data) > 0 && json.Unmarshal(r.data, &m.Change) != nil {
		return nil, false
	}
	return m, !r.bad && bytes.Equal(m.encodeKeys(), data)
}

// maxRotateVotes is how many different keys a bridge signer can vote for, until one of them takes effect. A vote for
// the present keys is possible besides.
const maxRotateVotes = 8

// rotateKey returns the key of a bridge signer's vote n, from 0 on.
func rotateKey(voter chain.PublicKey, n int) []byte {
	return append(append([]byte(keyRotatePrefix), voter[:]...), byte(n))
}

// rotateVotes returns the votes of a bridge signer for new keys, from the first one on.
func rotateVotes(get func(key []byte) ([]byte, bool, error), voter chain.PublicKey) (votes []rotation, err error) {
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
			return nil, fmt.Errorf("%w: vote for new keys", chain.ErrBadState)
		}
		votes = append(votes, vote)
	}
	return votes, nil
}

// groups returns the three groups that decide about keys.
func (p *params) groups() [3]*chain.SignerSet {
	return [3]*chain.SignerSet{
		{Quorum: 1, PublicKeys: []chain.PublicKey{p.bridgeProcessor}},
		&p.listeners,
		&p.approvers,
	}
}

// Execute records a vote for new keys, and replaces them when two of three groups agree (PROTOCOL B5). A vote for other
// keys does not replace an earlier one: the contract accepts both signatures, so anybody could send it keys that the
// chain does not have.
func (m *RotateMessage) Execute(h chain.Host) error {
	ex := &execution{Host: h}
	now, err := ex.params()
	if err != nil {
		return err
	}
	sender := ex.sender()
	if now.groupOf(sender) < 0 {
		return errors.New("not a bridge signer")
	}
	if m.Version != now.bridgeVersion+1 {
		return errors.New("version is not the next")
	}
	if problem := m.problem(now.bridges); problem != "" {
		return fmt.Errorf("bad sets (as in genesis): %s", problem)
	}
	if err := ex.checkChange(m, now); err != nil {
		return err
	}
	own := rotation{keys: m.encodeKeys()}
	takesBack := bytes.Equal(own.keys, now.encodeKeys())
	if err := ex.checkPendingKeys(own.keys, takesBack); err != nil {
		return err
	}
	earlier, err := rotateVotes(ex.Get, sender)
	switch {
	case err != nil:
		return ex.Fail(err)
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
			ex.Charge(signatureAccesses)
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
	if err := ex.Set(rotateKey(sender, len(earlier)), own.encode()); err != nil {
		return err
	}
	voters, agree, err := ex.rotateVoters(now.groups(), own.keys)
	if err != nil || agree < 2 {
		return err
	}
	if err := errors.Join(ex.storeConfigureCalls(m, now, voters), ex.reserveAssets(m)); err != nil {
		return err
	}
	if now.bridges[0].Delay > 0 && !takesBack {
		return ex.announceKeys(m, now.bridges[0].Delay)
	}
	return ex.rotate(m, now)
}

// problem returns why a genesis file would refuse the keys, "" if it would not.
func (m *RotateMessage) problem(bridges []Config) string {
	for _, s := range []*chain.SignerSet{&m.Listeners, &m.Approvers} {
		if p := s.Problem(); p != "" {
			return p
		}
	}
	return bridgeKeysProblem(m.Processor, &m.Listeners, &m.Approvers, bridges)
}

// rotateVote is a vote for the keys that are about to be used.
type rotateVote struct {
	voter      chain.PublicKey
	signatures []byte // one for each bridge
}

// rotateVoters returns the votes for the given keys, sorted by voter, and how many groups agree.
func (ex *execution) rotateVoters(groups [3]*chain.SignerSet, keys []byte) (votes []rotateVote, agree int, err error) {
	for _, g := range groups {
		before := len(votes)
		for _, k := range g.PublicKeys {
			all, err := rotateVotes(ex.Get, k)
			if err != nil {
				return nil, 0, ex.Fail(err)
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
	slices.SortFunc(votes, func(a, b rotateVote) int { return a.voter.Compare(b.voter) })
	return votes, agree, nil
}

// storeConfigureCalls stores a signed call for each contract. The state keeps it until the contract has the new sets.
func (ex *execution) storeConfigureCalls(m *RotateMessage, old *params, votes []rotateVote) error {
	for i := range old.bridges {
		order := m.Call(&old.bridges[i])
		for _, v := range votes {
			order.Signatures = append(order.Signatures,
				v.signatures[i*ethsig.SignatureBytes:][:ethsig.SignatureBytes]...)
		}
		text, err := codec.CompactJSON(order)
		invariant(err == nil, "encode a signed call for new keys: %v", err)
		if err := ex.Set(bridgeItemKey(old.bridges[i].Name, bridgeRotations, m.Version), text); err != nil {
			return err
		}
	}
	return nil
}

// rotatedFields has the fields of [EventRotated].
type rotatedFields struct {
	Version uint64 `json:"version"`
}

// rotate replaces the keys.
func (ex *execution) rotate(m *RotateMessage, old *params) error {
	if err := errors.Join(
		ex.deleteAll([]byte(keyRotatePrefix)),
		ex.Set([]byte(keyPendingKeys), nil),
		ex.SetParam(keyBridgeProcessor, encodeBridgeProcessor(m.Processor, m.Version)),
		ex.applyChange(m, old),
		ex.SetSigners(&m.Listeners, &m.Approvers),
	); err != nil {
		return err
	}
	ex.Emit(EventRotated, rotatedFields{m.Version})
	now, err := ex.params()
	if err != nil {
		return err
	}
	for i := range now.bridges { // events that had too few votes may have a quorum of the new listeners
		if err := ex.recountDisputes(&now.bridges[i], now); err != nil {
			return err
		}
		if err := ex.executeBridgeEvents(&now.bridges[i], now); err != nil {
			return err
		}
	}
	return nil
}

// KeysVersion returns the version of the keys of all bridges, 0 on a chain without bridges. Each rotation adds one.
func (s *State) KeysVersion() uint64 { return s.params.bridgeVersion }

// PaymentKey returns the account of the processor's key for bridges, zero on a chain without bridges.
func (s *State) PaymentKey() chain.PublicKey { return s.params.bridgeProcessor }

// ConfigureCall returns the signed call for the sets after those that the contract has, nil if the contract has the
// newest sets.
func (s *State) ConfigureCall(b *Bridge) (*SignedConfigureCall, error) {
	data, ok, err := s.Map().Get(bridgeItemKey(b.Name, bridgeRotations, b.Version+1))
	if err != nil {
		return nil, fmt.Errorf("read new keys of bridge %s: %w", b.Name, err)
	}
	if !ok {
		return nil, nil
	}
	var o SignedConfigureCall
	if json.Unmarshal(data, &o) != nil {
		return nil, fmt.Errorf("%w: new keys of bridge %s", chain.ErrBadState, b.Name)
	}
	return &o, nil
}
