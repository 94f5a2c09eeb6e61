package ledger

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/codec"
)

// keyReservedPrefix marks the names of assets that a [Change] adds. No name of a bridge begins with a slash.
const keyReservedPrefix = bridgePrefix + "/asset/"

// Change is the part of a [RotateMessage] that changes the bridges. It needs the same votes and the same delay as
// new keys (PROTOCOL B23). It has either New, or Bridge with Assets, Limits or Deposits. Delay may come with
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
	// Deposits is [DepositsClosed] or [DepositsOpen], and sets [Config.Closed].
	Deposits string `json:"deposits,omitempty"`
}

// The values of [Change.Deposits].
const (
	DepositsClosed = "closed"
	DepositsOpen   = "open"
)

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
	if c.Deposits != "" {
		add("bridge %s is %s to deposits", c.Bridge, c.Deposits)
	}
	return parts
}

// changed returns a bridge after the message.
func (m *RotateMessage) changed(b *Config) *Config {
	next := *b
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
	if c.Deposits != "" {
		next.Closed = c.Deposits == DepositsClosed
	}
	return &next
}

// Bridges returns the bridges after the message.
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
func (m *RotateMessage) Call(b *Config) *SignedConfigureCall {
	return &SignedConfigureCall{Version: m.Version, Sets: m.changed(b).sets(m.Processor, &m.Listeners, &m.Approvers)}
}

// Digest returns the EIP-712 digest that a voter signs for a bridge of the chain with this id.
func (m *RotateMessage) Digest(chainID string, b *Config) [32]byte {
	return b.domain(chainID).Configure(m.Version, m.Call(b).Sets.Hash())
}

func (c *Change) addedAssets() []Asset { return slices.Concat(c.Assets, c.New.Assets) }

// CheckChange returns why a chain with these bridges rejects the change of the message, nil if it has none.
func (m *RotateMessage) CheckChange(bridges []Config) error {
	c := m.Change
	if c == nil {
		return nil
	}
	adds, alters := c.New.Name != "", len(c.Assets) > 0 || len(c.Limits) > 0 || c.Deposits != ""
	switch {
	case !adds && !reflect.ValueOf(c.New).IsZero(): // nothing would bound its fields
		return errors.New("new has no name")
	case adds && alters, !adds && !alters && c.Delay == 0, alters != (c.Bridge != ""):
		return errors.New("want either new, or bridge with assets, limits or deposits, or only delay")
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

// checkAlters checks the limits and the deposits. Each must differ from the present value, because a contract installs
// its present sets without the delay, and its events would then wait for the chain.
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
	other := DepositsClosed
	if b.Closed {
		other = DepositsOpen
	}
	if c.Deposits != "" && c.Deposits != other {
		return fmt.Errorf("deposits: bridge %s can only become %s", b.Name, other)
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

// applyChange lets a change take effect on this chain.
func (ex *execution) applyChange(m *RotateMessage, old *params) error {
	if m.Change == nil {
		return nil
	}
	if name := m.Change.New.Name; name != "" {
		if err := ex.Set(bridgeKey(name), (&bridgeProgress{nextWithdrawal: 1}).encode()); err != nil {
			return err
		}
	}
	text, err := codec.CompactJSON(m.Bridges(old.bridges))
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

// deleteAll deletes the entries whose keys have a prefix.
func (ex *execution) deleteAll(prefix []byte) error {
	err := ex.Walk(prefix, func(key string, _ []byte) bool { return ex.Set([]byte(key), nil) == nil })
	return cmp.Or(err, ex.Err())
}
