package ledger

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/codec"
)

// keyReservedPrefix marks the names of assets that a [Change] adds. No name of a bridge begins with a slash.
const keyReservedPrefix = bridgePrefix + "/asset/"

// Change is the part of a [RotateMessage] that changes the bridges. It needs the same votes and the same delay as
// new keys (PROTOCOL B23, B24). It has either New, or Bridge with Assets, Limits or Contract. Delay may come with
// either form, or alone.
type Change struct {
	// Delay replaces the [Config.Delay] of all bridges, unless it is zero. The change waits for the old one.
	Delay uint32 `json:"delay,omitempty"`

	// New is a further bridge. Its contract was deployed with the version and the keys of the message.
	New Config `json:"new,omitzero"`

	Bridge string `json:"bridge,omitempty"`
	// Assets are added to the bridge.
	Assets []Asset `json:"assets,omitempty"`
	// Limits replace those of assets that the bridge has.
	Limits []Limit `json:"limits,omitempty"`
	// Contract takes over the funds and the history. It was deployed as the successor of the present one.
	Contract ethsig.Address `json:"contract,omitzero"`
	// MovedAt repairs a move that the contract has made although the chain has taken it back. It is the version of the
	// sets of that move. It is zero for an ordinary move.
	MovedAt uint64 `json:"moved_at,omitempty"`
}

// Limit is a new [Asset.Limit]. Zero removes the limit.
type Limit struct {
	Asset string       `json:"asset"`
	Limit chain.Amount `json:"limit,omitzero"`
}

// UnmarshalJSON reads a change as strictly as the chain reads its message.
func (c *Change) UnmarshalJSON(data []byte) error {
	f, err := chain.ParseFields(data, "the change")
	if err == nil {
		*c, err = chain.ReadFields[Change](f)
	}
	return err
}

// Describe returns a sentence for each part of the change, none if c is nil.
func (c *Change) Describe() (parts []string) {
	if c == nil {
		return nil
	}
	add := func(format string, args ...any) { parts = append(parts, fmt.Sprintf(format, args...)) }
	limit := func(a chain.Amount) string {
		if a.IsZero() {
			return "no limit"
		}
		return "the limit " + a.String()
	}
	if c.Delay != 0 {
		add("the delay becomes %v", time.Duration(c.Delay)*time.Second)
	}
	if c.New.Name != "" {
		add("bridge %s is added, with contract %s on chain %d", c.New.Name, c.New.Contract, c.New.ChainID)
	}
	for _, a := range c.addedAssets() {
		add("bridge %s gets asset %s, token %s, with %s", c.Bridge+c.New.Name, a.Asset, a.Token, limit(a.Limit))
	}
	for _, l := range c.Limits {
		add("asset %s gets %s", l.Asset, limit(l.Limit))
	}
	if !c.Contract.IsZero() {
		add("bridge %s moves with all funds to contract %s", c.Bridge, c.Contract)
	}
	return parts
}

// Move is a move of a bridge to another contract, which has the sets of Version and all later ones.
type Move struct {
	Version uint64         `json:"version"`
	From    ethsig.Address `json:"from"`
	To      ethsig.Address `json:"to"`
}

// ContractAt returns the contract that has, or will have, this version of the sets.
func (b *Config) ContractAt(version uint64) ethsig.Address {
	contract := b.Contract
	for _, m := range b.Moves {
		if version < m.Version {
			return m.From
		}
		contract = m.To
	}
	return contract
}

// current returns b with the contract of the newest executed event, for which signatures are made.
func (ex *execution) current(b *Config) (*Config, error) {
	if len(b.Moves) == 0 {
		return b, nil
	}
	p, err := ex.bridgeProgress(b)
	if err != nil {
		return nil, err
	}
	now := *b
	now.Contract = b.ContractAt(p.version)
	return &now, nil
}

// hasContract reports whether an address is, was or will be the contract of the bridge.
func (b *Config) hasContract(a ethsig.Address) bool {
	return a == b.Contract || slices.ContainsFunc(b.Moves, func(m Move) bool { return a == m.From || a == m.To })
}

// changed returns a bridge after the message.
func (m *RotateMessage) changed(b *Config) *Config {
	next := *b
	next.Contract = b.ContractAt(m.Version - 1)
	c := m.Change
	if c == nil {
		return &next
	}
	next.Delay = cmp.Or(c.Delay, b.Delay)
	if c.Bridge != b.Name {
		return &next
	}
	next.Assets = slices.Clone(b.Assets)
	for _, l := range c.Limits {
		if a := next.asset(l.Asset); a != nil {
			a.Limit = l.Limit
		}
	}
	next.Assets = append(next.Assets, c.Assets...)
	if !c.Contract.IsZero() {
		next.Moves = append(slices.Clone(b.Moves), Move{cmp.Or(c.MovedAt, m.Version), next.Contract, c.Contract})
		next.Contract = c.Contract
	}
	return &next
}

// Bridges returns the bridges after the message, each with its newest contract.
func (m *RotateMessage) Bridges(before []Config) []Config {
	var after []Config
	for i := range before {
		after = append(after, *m.changed(&before[i]))
	}
	if m.Change != nil && m.Change.New.Name != "" {
		after = append(after, m.Change.New)
	}
	return after
}

// Call returns the signed call for the contract of a bridge, without signatures.
func (m *RotateMessage) Call(b *Config) *SignedConfigureCall { return m.call(m.changed(b)) }

func (m *RotateMessage) call(next *Config) *SignedConfigureCall {
	o := &SignedConfigureCall{Version: m.Version, Sets: next.sets(m.Processor, &m.Listeners, &m.Approvers)}
	if next.Contract != next.ContractAt(m.Version-1) {
		o.Successor = next.Contract
	}
	return o
}

// Digest returns the EIP-712 digest that a voter signs for a bridge of the chain with this id. It names the contract
// that has the version before.
func (m *RotateMessage) Digest(chainID string, b *Config) [32]byte {
	next := m.changed(b)
	o := m.call(next)
	next.Contract = next.ContractAt(m.Version - 1)
	if o.Successor.IsZero() {
		return next.configureDigest(chainID, o.Version, &o.Sets)
	}
	return next.digest(chainID, "Move(uint64 version,bytes32 sets,address successor)", abiUint(o.Version),
		o.Sets.Hash(), abiAddress(o.Successor))
}

func (c *Change) addedAssets() []Asset { return slices.Concat(c.Assets, c.New.Assets) }

// CheckChange returns why a chain with these bridges rejects the change of the message, nil if it has none.
func (m *RotateMessage) CheckChange(bridges []Config) error {
	c := m.Change
	if c == nil {
		return nil
	}
	chainID, contract := c.New.ChainID, c.New.Contract
	adds, alters := c.New.Name != "", len(c.Assets) > 0 || len(c.Limits) > 0 || !c.Contract.IsZero()
	switch {
	case !adds && !reflect.ValueOf(c.New).IsZero(): // nothing would bound its fields
		return errors.New("new has no name")
	case adds && alters, !adds && !alters && c.Delay == 0, alters != (c.Bridge != ""):
		return errors.New("want either new, or bridge with assets, limits or contract, or only delay")
	case c.MovedAt != 0 && c.Contract.IsZero():
		return errors.New("moved_at needs contract")
	case c.Delay != 0 && len(bridges) > 0 && c.Delay == bridges[0].Delay:
		return errors.New("delay is the present one")
	}
	if alters {
		b := findBridge(bridges, c.Bridge)
		if b == nil {
			return noBridge(c.Bridge)
		}
		if err := m.checkAlters(b); err != nil {
			return err
		}
		chainID = b.ChainID
		contract = c.Contract
	}
	used := func(b Config) bool { return b.ChainID == chainID && b.hasContract(contract) }
	if slices.ContainsFunc(bridges, used) {
		return fmt.Errorf("contract %s has been used already", contract)
	}
	if len(c.New.Moves) > 0 {
		return errors.New("moves are set by the chain")
	}
	after := &chain.Genesis{
		Processor: chain.Processor{Bridge: m.Processor}, Listeners: m.Listeners,
		Approvers: m.Approvers,
	}
	var problems []string
	validateBridges(after, m.Bridges(bridges), func(format string, args ...any) {
		problems = append(problems, fmt.Sprintf(format, args...))
	})
	if len(problems) > 0 {
		return errors.New(strings.Join(problems, "; "))
	}
	return nil
}

// checkAlters checks the limits and the move. A limit must differ from the present one, because a contract installs its
// present sets without the delay, and its events would then wait for the chain.
func (m *RotateMessage) checkAlters(b *Config) error {
	c := m.Change
	for i, l := range c.Limits {
		switch a := b.asset(l.Asset); {
		case a == nil:
			return fmt.Errorf("limits: %s is no asset of bridge %s", codec.Quoted([]byte(l.Asset)), b.Name)
		case a.Limit == l.Limit:
			return fmt.Errorf("limits: %s has this limit already", l.Asset)
		case slices.ContainsFunc(c.Limits[:i], func(o Limit) bool { return o.Asset == l.Asset }):
			return fmt.Errorf("limits: %s appears twice", l.Asset)
		}
	}
	if !c.Contract.IsZero() && len(b.Moves) >= maxBridgeMoves {
		return fmt.Errorf("bridge %s has moved %d times already", b.Name, maxBridgeMoves)
	}
	if c.MovedAt != 0 && (c.MovedAt == 1 || c.MovedAt >= m.Version ||
		slices.ContainsFunc(b.Moves, func(o Move) bool { return o.Version >= c.MovedAt })) {
		return fmt.Errorf("moved_at is %d: want a version after that of the last move, and below %d", c.MovedAt,
			m.Version)
	}
	return nil
}

// checkChange also rejects an asset that exists: the contract would not hold what the accounts have of it.
func (ex *execution) checkChange(m *RotateMessage, now *params) error {
	if m.Change == nil {
		return nil
	}
	if err := m.CheckChange(now.bridges); err != nil {
		return fmt.Errorf("bad change: %w", err)
	}
	for _, a := range m.Change.addedAssets() {
		exists, err := ex.HasAsset(a.Asset)
		if err != nil {
			return err
		}
		if exists {
			return fmt.Errorf("bad change: asset %s exists", a.Asset)
		}
	}
	return nil
}

// reserveAssets keeps the App from creating the assets of a change while that waits for the delay.
func (ex *execution) reserveAssets(m *RotateMessage) error {
	if m.Change == nil {
		return nil
	}
	for _, a := range m.Change.addedAssets() {
		if err := ex.Set([]byte(keyReservedPrefix+a.Asset), []byte{bridgeLayout}); err != nil {
			return err
		}
	}
	return nil
}

// reserved reports whether reserveAssets has marked an asset, or the store has failed.
func (ex *execution) reserved(asset string) bool {
	if !codec.ValidName(asset) {
		return false
	}
	_, ok, err := ex.Get([]byte(keyReservedPrefix + asset))
	return ok || err != nil
}

// applyChange lets a change take effect on this chain. A bridge moves later, with the event of its contract.
func (ex *execution) applyChange(m *RotateMessage, old *params) error {
	if m.Change == nil {
		return nil
	}
	if name := m.Change.New.Name; name != "" {
		if err := ex.Set(bridgeKey(name), (&bridgeProgress{nextWithdrawal: 1}).encode()); err != nil {
			return err
		}
	}
	bridges := m.Bridges(old.bridges)
	if at := m.Change.MovedAt; at != 0 {
		// The chain may have executed the event of the move already. Then the old approvals have to be dropped here.
		b := findBridge(bridges, m.Change.Bridge)
		p, err := ex.bridgeProgress(b)
		if err == nil {
			err = ex.followMove(b, min(at-1, p.version), p.version)
		}
		if err != nil {
			return err
		}
	}
	text, err := codec.CompactJSON(bridges)
	invariant(err == nil, "encode bridges: %v", err)
	return ex.SetParam(keyBridges, text)
}

// awaitsChange reports whether an event is that of a change which has not taken effect on this chain yet. A deposit of
// a new token behind it would be lost. Other bridges do not wait: their contracts install the present keys at once.
func (ex *execution) awaitsChange(b *Config, e *Event) (bool, error) {
	if e.Kind != KindConfigured {
		return false, nil
	}
	pending, err := pendingKeys(ex.Get)
	if err != nil {
		return false, ex.Fail(err)
	}
	if pending == nil || pending.Keys.Change == nil {
		return false, nil
	}
	return pending.Keys.Change.Bridge == b.Name && pending.Keys.Version == e.Version, nil
}

// followMove drops all approvals and all votes for a [EmergencyAction] if two versions of the sets are of different
// contracts. A signature names one, and the other one refuses the whole signed call.
func (ex *execution) followMove(b *Config, from, to uint64) error {
	if b.ContractAt(from) == b.ContractAt(to) {
		return nil
	}
	open, err := ex.openWithdrawals(b)
	for _, w := range open {
		w.Approvals = nil
		err = errors.Join(err, ex.setWithdrawal(b, w))
	}
	return errors.Join(err, ex.deleteAll(bridgeKey(b.Name+bridgeEmergencyVotes)))
}

// deleteAll deletes the entries whose keys have a prefix.
func (ex *execution) deleteAll(prefix []byte) error {
	err := ex.Walk(prefix, func(key string, _ []byte) bool { return ex.Set([]byte(key), nil) == nil })
	return cmp.Or(err, ex.Err())
}

// openWithdrawals returns all open withdrawals of a bridge, the newest first.
func (ex *execution) openWithdrawals(b *Config) (open []*Withdrawal, err error) {
	from := bridgeKey(b.Name + bridgeWithdrawals)
	err = ex.WalkBack(from, func(key string, value []byte) bool {
		w, ok := b.decodeWithdrawal(binary.BigEndian.Uint64([]byte(key[len(from):])), value)
		invariant(ok, "malformed withdrawal %x in the state", key)
		open = append(open, w)
		return true
	})
	return open, err
}
