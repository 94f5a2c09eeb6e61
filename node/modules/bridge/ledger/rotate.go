package ledger

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/codec"
)

// RotateMessage gives the chain the keys and the settings that the contracts have installed (PROTOCOL B17). It takes
// effect at once: the delay is that of the contracts.
type RotateMessage struct {
	// Processor, Listeners and Approvers are the keys of the three groups.
	Processor chain.PublicKey `json:"processor"`
	Listeners chain.SignerSet `json:"listeners"`
	Approvers chain.SignerSet `json:"approvers"`
	// Bridges has all bridges: the present ones in their order, and then new ones.
	Bridges []Config `json:"bridges"`
	// Calls has one element for each of Bridges.
	Calls []RotateCall `json:"calls"`
}

// RotateCall has the parts of a [SignedConfigureCall] that do not follow from the rest of a [RotateMessage].
type RotateCall struct {
	// Version is that of the new sets in the contract. A new bridge has its first sets, so its version is 1.
	Version uint64 `json:"version"`
	// Signatures are those of [RotateMessage.Digest], by two of the three present groups.
	Signatures []block.Signature `json:"signatures,omitempty"`
}

// MarshalJSON returns the message.
func (m RotateMessage) MarshalJSON() ([]byte, error) {
	type fields RotateMessage
	return marshalMessage(rotateType, fields(m))
}

func decodeRotate(f *chain.Fields) (chain.ModuleMessage, error) {
	m := &RotateMessage{}
	f.Text("processor", &m.Processor)
	listeners := f.Object("listeners")
	approvers := f.Object("approvers")
	calls := f.Objects("calls")
	var err error
	m.Bridges, err = readBridges(f)
	if err = cmp.Or(err, f.Err()); err == nil {
		m.Listeners, err = chain.ReadSignerSet(listeners)
	}
	if err == nil {
		m.Approvers, err = chain.ReadSignerSet(approvers)
	}
	for i := 0; i < len(calls) && err == nil; i++ {
		var call RotateCall
		call, err = chain.ReadFields[RotateCall](calls[i])
		m.Calls = append(m.Calls, call)
	}
	return m, err
}

// Sets returns the sets for the contract of bridge i.
func (m *RotateMessage) Sets(i int) Sets {
	return m.Bridges[i].sets(m.Processor, &m.Listeners, &m.Approvers)
}

// Digest returns the EIP-712 digest that the groups sign for bridge i, on the chain with this id.
func (m *RotateMessage) Digest(chainID string, i int) [32]byte {
	sets := m.Sets(i)
	return m.Bridges[i].Domain(chainID).Configure(m.Calls[i].Version, sets.Hash())
}

// Check returns why a chain with these bridges rejects the keys or the settings (PROTOCOL B21).
func (m *RotateMessage) Check(before []Config) error {
	if p := cmp.Or(m.Listeners.Problem(), m.Approvers.Problem()); p != "" {
		return errors.New(p)
	}
	if len(m.Calls) != len(m.Bridges) {
		return fmt.Errorf("%d calls for %d bridges", len(m.Calls), len(m.Bridges))
	}
	for i := range before {
		if i >= len(m.Bridges) || !m.Bridges[i].continues(&before[i]) {
			return fmt.Errorf("bridge %s must keep its place, its contract, its fee account and its assets",
				before[i].Name)
		}
	}
	after := &chain.Genesis{
		Processor: chain.Processor{Bridge: m.Processor}, Listeners: m.Listeners, Approvers: m.Approvers,
	}
	var problems []string
	validateBridges(after, m.Bridges, func(format string, args ...any) {
		problems = append(problems, fmt.Sprintf(format, args...))
	})
	if len(problems) > 0 {
		return errors.New(strings.Join(problems, "; "))
	}
	return nil
}

// continues reports whether b has all that the state of an earlier bridge refers to.
func (b *Config) continues(old *Config) bool {
	sameContract := b.Name == old.Name && b.ChainID == old.ChainID && b.Contract == old.Contract && b.Start == old.Start
	sameAsset := func(x, y Asset) bool { return x.Asset == y.Asset && x.Token == y.Token }
	kept := b.Assets[:min(len(b.Assets), len(old.Assets))]
	return sameContract && b.FeeAccount == old.FeeAccount && slices.EqualFunc(kept, old.Assets, sameAsset)
}

// rotatedFields has the fields of [EventRotated].
type rotatedFields struct {
	Bridge  string `json:"bridge"`
	Version uint64 `json:"version"`
}

// Execute replaces the keys and the settings. The chain cannot see whether a contract has installed them, because the
// listeners may be the group that is replaced. So the sender must be the key that signs blocks: its owner checks that.
// Otherwise stolen keys of two groups could take over the chain at once.
func (m *RotateMessage) Execute(h chain.Host) error {
	ex := &execution{Host: h}
	old, err := ex.params()
	if err != nil {
		return err
	}
	if ex.sender() != old.processor {
		return errors.New("not signed by the processor's key")
	}
	if err := m.Check(old.bridges); err != nil {
		return fmt.Errorf("bad keys or settings: %w", err)
	}
	for i := range m.Bridges {
		if err := ex.rotateBridge(m, i, old); err != nil {
			return fmt.Errorf("bridge %s: %w", m.Bridges[i].Name, err)
		}
	}
	if err := errors.Join(
		ex.SetParam(keyBridges, Module(m.Bridges).encode()),
		ex.SetParam(keyBridgeProcessor, encodeBridgeProcessor(m.Processor)),
		ex.SetSigners(&m.Listeners, &m.Approvers),
	); err != nil {
		return err
	}
	now, err := ex.params()
	if err != nil {
		return err
	}
	for i := range now.bridges { // events may have waited for these sets, or have a quorum of the new listeners
		if err := ex.executeBridgeEvents(&now.bridges[i], now); err != nil {
			return err
		}
	}
	return nil
}

// rotateBridge checks the signed call for bridge i, and prepares the bridge's state for the new settings.
func (ex *execution) rotateBridge(m *RotateMessage, i int, old *params) error {
	b := &m.Bridges[i]
	call := &m.Calls[i]
	p := newProgress(0)
	if i < len(old.bridges) {
		var err error
		if p, err = ex.progress(b); err != nil {
			return err
		}
		if call.Version <= p.KeysVersion {
			return fmt.Errorf("the chain has version %d of the keys already", p.KeysVersion)
		}
	}
	if old.agreeing(ex.signers(m.Digest(old.chainID, i), call.Signatures)) < 2 {
		return errors.New("fewer than two groups have signed")
	}
	for _, a := range b.Assets[len(p.Funds):] {
		_, exists, err := ex.Supply(a.Asset)
		if err != nil {
			return err
		}
		if exists { // the contract would not hold what the accounts have of it
			return fmt.Errorf("asset %s exists", a.Asset)
		}
		p.Funds = append(p.Funds, Funds{})
		if err := ex.Set([]byte(keyAddedPrefix+a.Asset), []byte{bridgeLayout}); err != nil {
			return err
		}
	}
	p.KeysVersion = call.Version
	ex.Emit(EventRotated, rotatedFields{b.Name, call.Version})
	return ex.setProgress(b, p)
}

// added reports whether a rotation has added an asset, or the store has failed. The App has the parameters of the
// block before, so without this mark it could create the asset in the block of the rotation.
func (ex *execution) added(asset string) bool {
	if !codec.ValidName(asset) {
		return false
	}
	_, ok, err := ex.Get([]byte(keyAddedPrefix + asset))
	return ok || err != nil
}

// signers returns the different addresses that have signed a digest. Further signatures than keys can exist are
// ignored.
func (ex *execution) signers(digest [32]byte, signatures []block.Signature) (signers []ethsig.Address) {
	for _, s := range signatures[:min(len(signatures), 1+maxBridgeKeys)] {
		ex.Charge(signatureAccesses)
		if by, ok := ethsig.Recover(digest, s); ok && !slices.Contains(signers, by) {
			signers = append(signers, by)
		}
	}
	return signers
}

// groups returns the processor, the listeners and the approvers.
func (p *params) groups() [3]*chain.SignerSet {
	return [3]*chain.SignerSet{
		{Quorum: 1, PublicKeys: []chain.PublicKey{p.bridgeProcessor}},
		&p.listeners,
		&p.approvers,
	}
}

// agreeing returns how many groups have a quorum among these different voters.
func (p *params) agreeing(voters []ethsig.Address) (groups int) {
	for _, set := range p.groups() {
		if hasQuorum(set, voters) {
			groups++
		}
	}
	return groups
}

// hasQuorum reports whether a quorum of the set is among these different addresses.
func hasQuorum(s *chain.SignerSet, addresses []ethsig.Address) bool {
	n := 0
	for _, a := range addresses {
		if hasAddress(s, a) {
			n++
		}
	}
	return n >= s.Quorum
}

// PaymentKey returns the account of the processor's key for bridges, zero on a chain without bridges.
func (s *State) PaymentKey() chain.PublicKey { return s.params.bridgeProcessor }
