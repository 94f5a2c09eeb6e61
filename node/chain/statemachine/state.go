package statemachine

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/codec"
	"github.com/baton-ha/baton/node/chain/internal/appdef"
)

// Prefixes and keys of the state; reference/formats.md describes the values.
const (
	paramPrefix   = "c/"
	accountPrefix = "a/"
	supplyPrefix  = "s/"

	keyChainID           = paramPrefix + "chain_id"
	keyChainVersion      = paramPrefix + "chain_version"
	keyCreated           = paramPrefix + "created"
	keyProcessor         = paramPrefix + "processor"
	keyListeners         = paramPrefix + "listeners"
	keyApprovers         = paramPrefix + "approvers"
	keyTxAccesses        = paramPrefix + "tx_accesses"
	keyApp               = paramPrefix + "app"
	keyUpgrade           = paramPrefix + "upgrade" // the pending upgrade proposal
	keySwitch            = paramPrefix + "switch"  // the old version, between InitiateUpgrade and ActivateUpgrade
	keyPastVersionPrefix = paramPrefix + "was/"    // the last height of each earlier version

	keyRoot           = paramPrefix + "root"
	keyRotationPrefix = paramPrefix + "key/" // the rotations of the processor key

	idempotencyPrefix = "k/" // the records of idempotency keys

	bridgePrefix = "b/" // reserved for the bridge module

	keyEvents = "e/" // the hash of the latest events

	timePrefix         = "t/"
	keyLastTimer       = timePrefix + "n"
	keyScheduledPrefix = timePrefix + "w/" // scheduled messages by Timer
	keyQueuePrefix     = timePrefix + "q/" // the queue of Timers, by due time
	keyPostponedPrefix = timePrefix + "p/" // the queue of postponed Timers

	keyMigration      = paramPrefix + "migration" // progress of the unfinished migrations
	keyMigratedPrefix = paramPrefix + "migrated/" // names of all migrations that have started
	keyReplacedPrefix = paramPrefix + "replaced/" // the successor of each map that a MovedMap has replaced
)

// classifyKey splits a state key into a human-readable category, such as "accounts", and a name within that category.
// The category of a chain parameter is "".
func classifyKey(key []byte) (part, name string) {
	prefix, rest, _ := strings.Cut(string(key), "/")
	switch prefix + "/" {
	case paramPrefix:
		return "", rest
	case accountPrefix:
		return "accounts", hex.EncodeToString([]byte(rest))
	case supplyPrefix:
		return "assets", rest
	case appdef.AppPrefix:
		app, own, _ := strings.Cut(rest, "\x00")
		return app, strconv.Quote(own)
	case bridgePrefix:
		return "bridges", strconv.Quote(rest)
	case idempotencyPrefix:
		n := min(len(rest), len(chain.PublicKey{}))
		return "idempotency keys", fmt.Sprintf("%x %q", rest[:n], rest[n:])
	case timePrefix:
		return "timers", strconv.Quote(rest)
	}
	return "events", ""
}

// AccountKey returns the state key under which an account is stored.
func AccountKey(k chain.PublicKey) []byte {
	return appendAccountKey(make([]byte, 0, len(accountPrefix)+len(k)), k)
}

func appendAccountKey(buf []byte, k chain.PublicKey) []byte {
	return append(append(buf, accountPrefix...), k[:]...)
}

// params holds the decoded chain parameters.
type params struct {
	chainID      string
	chainVersion string
	signers      block.Signers
	processor    chain.PublicKey // the latest key in signers
	listeners    chain.SignerSet
	approvers    chain.SignerSet
	txAccesses   int
	proposal     *Proposal      // the pending upgrade proposal, or nil
	switchFrom   string         // see State.OutgoingVersion
	pastVersions []VersionRange // previous versions, oldest first; set only by readTreeParams
	dueMs        int64          // due time of the next scheduled message, or 0; set only by readNextDue
	migration    *MigrationProgress

	hasBridges bool
	modules    *sync.Map // lazily cached results of Rules.Params, by module name
}

// State is the state of the chain after one block. It is immutable and safe for concurrent use. Methods that read from
// the underlying store can return storage errors.
type State struct {
	height    block.Height
	blockHash block.Hash
	timeMs    int64
	tree      *merkle.Map
	params    *params
	events    *block.Events
	writeSet  []byte // the block's encoded changes; nil if created by LoadState
	changes   int    // the number of entries in writeSet
	adopted   bool
	interval  merkle.Interval // the blocks since the previous state that was loaded or marked for a checkpoint
	scheduled []ScheduledRun

	genesisAccesses int
}

// IsPlaceholder reports whether the state is only a placeholder for the state after block 0, see [Executor.Genesis].
func (s *State) IsPlaceholder() bool { return s.adopted }

// LoadState loads the state after a block from its root hash and the id of its root node. It returns an error of the
// store or [ErrBadState].
func LoadState(
	store merkle.NodeStore, root block.Hash, node merkle.NodeID, height block.Height, blockHash block.Hash,
	timeMs int64,
	opts ...merkle.Option,
) (*State, error) {
	tree, err := merkle.Load(store, merkle.Hash(root), node, opts...)
	if err != nil {
		return nil, fmt.Errorf("load state of block %d: %w", height, err)
	}
	p, err := readTreeParams(tree)
	if err != nil {
		return nil, fmt.Errorf("load state of block %d: %w", height, err)
	}
	return &State{height: height, blockHash: blockHash, timeMs: timeMs, tree: tree, params: p}, nil
}

// Height returns the height of the block.
func (s *State) Height() block.Height { return s.height }

// BlockHash returns the hash of the block.
func (s *State) BlockHash() block.Hash { return s.blockHash }

// TimeMs returns the time of the block in Unix milliseconds.
func (s *State) TimeMs() int64 { return s.timeMs }

// Root returns the state root.
func (s *State) Root() block.Hash { return block.Hash(s.tree.Root()) }

// ChainID returns the chain's id.
func (s *State) ChainID() string { return s.params.chainID }

// ChainVersion returns the code version that executes the next block.
func (s *State) ChainVersion() string { return s.params.chainVersion }

// LastSwitch returns the height of the last block executed by the previous code version, or 0 if the chain has never
// been upgraded.
func (s *State) LastSwitch() block.Height {
	if n := len(s.params.pastVersions); n > 0 {
		return s.params.pastVersions[n-1].To
	}
	return 0
}

// Listeners returns the listeners of the bridge, sorted by key.
func (s *State) Listeners() chain.SignerSet { return cloneSigners(&s.params.listeners) }

// Approvers returns the approvers of upgrades, sorted by key.
func (s *State) Approvers() chain.SignerSet { return cloneSigners(&s.params.approvers) }

// Events returns the block's events. It returns nil if there are none, or if the state was created by [LoadState].
func (s *State) Events() *block.Events { return s.events }

// Map returns the Merkle tree that holds the state, for checkpoints and proofs.
func (s *State) Map() *merkle.Map { return s.tree }

// Account returns the account with the given ID. An unknown account has nonce 0 and no balances.
func (s *State) Account(pub chain.PublicKey) (Account, error) {
	a, err := readAccount(s.tree, pub)
	if err != nil {
		return Account{}, err
	}
	return a.export(), nil
}

// Nonce returns the nonce of an account's next transaction. Unlike [State.Account] it decodes no balances.
func (s *State) Nonce(pub chain.PublicKey) (uint64, error) {
	a, err := readAccountParts(s.tree, pub, false)
	return a.nonce, err
}

// Balances calls fn for each nonzero balance, ordered by account, until fn returns false. It checks ctx before each
// account, and returns its error if it has been canceled.
func (s *State) Balances(
	ctx context.Context, fn func(of chain.PublicKey, asset string, amount chain.Amount) bool,
) error {
	return s.rangePrefix(accountPrefix, func(name, value []byte) (bool, error) {
		if err := ctx.Err(); err != nil {
			return false, err
		}
		a, err := decodeAccount(value)
		for _, h := range a.holdings {
			if !fn(chain.PublicKey(name), h.asset, h.amount) {
				return false, nil
			}
		}
		return true, err
	})
}

// Supplies returns the total supply of each asset.
func (s *State) Supplies() (map[string]chain.Amount, error) {
	supplies := map[string]chain.Amount{}
	return supplies, s.rangePrefix(supplyPrefix, func(name, value []byte) (bool, error) {
		supplies[string(name)] = decodeSupply(value)
		return true, nil
	})
}

// rangePrefix calls fn for each entry whose key starts with prefix, passing the key with the prefix removed.
func (s *State) rangePrefix(prefix string, fn func(name, value []byte) (more bool, err error)) error {
	from := []byte(prefix)
	var failed error
	err := s.tree.Range(from, codec.PrefixEnd(from), func(key, value []byte) (more bool) {
		more, failed = fn(key[len(prefix):], value)
		return more && failed == nil
	})
	if err := errors.Join(err, failed); err != nil {
		return fmt.Errorf("read state: %w", err)
	}
	return nil
}

func readAccount(tree *merkle.Map, pub chain.PublicKey) (account, error) {
	return readAccountParts(tree, pub, true)
}

// readAccountParts reads an account from tree. If withHoldings is false, it skips decoding the balances.
func readAccountParts(tree *merkle.Map, pub chain.PublicKey, withHoldings bool) (account, error) {
	data, ok, err := tree.Get(AccountKey(pub))
	if err != nil {
		return account{}, fmt.Errorf("read account %s: %w", pub, err)
	}
	if !ok {
		return account{}, nil
	}
	a, err := decodeAccountParts(data, withHoldings)
	if err != nil {
		return account{}, fmt.Errorf("read account %s: %w", pub, err)
	}
	return a, nil
}

// readTreeParams reads all chain parameters from a state tree, including the version history and the next due time,
// which readParams omits.
func readTreeParams(tree *merkle.Map) (*params, error) {
	p, err := readParams(tree.Get)
	if err != nil {
		return nil, err
	}
	if p.pastVersions, err = readVersions(tree); err != nil {
		return nil, err
	}
	return p, p.readNextDue(tree)
}

// readParams reads the chain parameters through get, which returns the value of a key, or false if the key does not
// exist.
func readParams(get func(key []byte) ([]byte, bool, error)) (*params, error) {
	var values [5][]byte
	for i, key := range []string{keyChainID, keyChainVersion, keyProcessor, keyListeners, keyApprovers} {
		v, ok, err := get([]byte(key))
		if err != nil {
			return nil, fmt.Errorf("read %s: %w", key, err)
		}
		if !ok {
			return nil, fmt.Errorf("%w: %s is missing", ErrBadState, key)
		}
		values[i] = v
	}
	p := &params{chainID: string(values[0]), chainVersion: string(values[1]), modules: &sync.Map{}}
	if len(values[2]) != len(p.processor) {
		return nil, fmt.Errorf("%w: %s has an invalid length of %d bytes", ErrBadState, keyProcessor, len(values[2]))
	}
	if err := p.readSigners(chain.PublicKey(values[2]), get); err != nil {
		return nil, err
	}
	var ok bool
	if p.listeners, ok = decodeSignerSet(values[3]); !ok {
		return nil, fmt.Errorf("%w: %s", ErrBadState, keyListeners)
	}
	if p.approvers, ok = decodeSignerSet(values[4]); !ok {
		return nil, fmt.Errorf("%w: %s", ErrBadState, keyApprovers)
	}
	accesses, ok, err := get([]byte(keyTxAccesses))
	switch {
	case err != nil:
		return nil, fmt.Errorf("read %s: %w", keyTxAccesses, err)
	case !ok:
		p.txAccesses = chain.DefaultTxAccesses
	case len(accesses) != 8:
		return nil, fmt.Errorf("%w: %s has an invalid length of %d bytes", ErrBadState, keyTxAccesses, len(accesses))
	default:
		p.txAccesses = int(binary.BigEndian.Uint64(accesses))
	}
	if err := p.readUpgrade(get); err != nil {
		return nil, err
	}
	if p.migration, err = readMigration(get); err != nil {
		return nil, err
	}
	if _, p.hasBridges, err = get([]byte(keyBridges)); err != nil {
		return nil, fmt.Errorf("read %s: %w", keyBridges, err)
	}
	return p, nil
}

const signersVersion = 1

func cloneSigners(s *chain.SignerSet) chain.SignerSet {
	return chain.SignerSet{Quorum: s.Quorum, PublicKeys: slices.Clone(s.PublicKeys)}
}

// encodeSigners returns the set in the encoding used in the state, which reference/formats.md specifies.
func encodeSigners(s *chain.SignerSet) []byte {
	buf := make([]byte, 0, 1+4+len(s.PublicKeys)*len(chain.PublicKey{}))
	buf = append(buf, signersVersion)
	buf = binary.BigEndian.AppendUint32(buf, uint32(s.Quorum))
	for _, k := range s.Sorted() {
		buf = append(buf, k[:]...)
	}
	return buf
}

// decodeSignerSet decodes the output of [encodeSigners]. It returns false for anything else.
func decodeSignerSet(data []byte) (chain.SignerSet, bool) {
	const keyBytes = len(chain.PublicKey{})
	if len(data) < 5 || data[0] != signersVersion || (len(data)-5)%keyBytes != 0 {
		return chain.SignerSet{}, false
	}
	s := chain.SignerSet{
		Quorum:     int(binary.BigEndian.Uint32(data[1:])),
		PublicKeys: make([]chain.PublicKey, 0, (len(data)-5)/keyBytes),
	}
	for data = data[5:]; len(data) > 0; data = data[keyBytes:] {
		s.PublicKeys = append(s.PublicKeys, chain.PublicKey(data[:keyBytes]))
	}
	return s, s.Problem() == "" && slices.IsSortedFunc(s.PublicKeys, chain.PublicKey.Compare)
}

// Supply returns how much of an asset all accounts hold, zero for an unknown asset.
func (s *State) Supply(asset string) (chain.Amount, error) {
	value, _, err := s.tree.Get([]byte(supplyPrefix + asset))
	if err != nil {
		return chain.Amount{}, fmt.Errorf("read supply of %s: %w", asset, err)
	}
	return decodeSupply(value), nil
}

// keyBridges is a parameter that exists only on chains with bridges. See [appdef.BridgeModule].
const keyBridges = paramPrefix + appdef.BridgeModule

// checkModules returns an error if the state belongs to a module that is missing from the genesis file's modules.
func (p *params) checkModules(modules []Rules) error {
	isBridge := func(m Rules) bool { return m.Name() == appdef.BridgeModule }
	if p.hasBridges && !slices.ContainsFunc(modules, isBridge) {
		return fmt.Errorf("%w: the state contains bridges, but the genesis file declares none", chain.ErrBadGenesis)
	}
	return nil
}
