package chain

import (
	"encoding/json"
	"reflect"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
)

// Declarations is what an App has registered in its Handlers. R, C and T are chain.Reader, *chain.Context and
// chain.TxInfo.
type Declarations[R, C, T any] struct {
	// Maps lists the maps that the App uses.
	Maps []AnyMap[R, C]
	// OnTime lists the message types that can only be scheduled.
	OnTime []string
	// Shapes describes the name and the JSON of each message type, for the App's fingerprint.
	Shapes []string

	// AdmitsEmpty is true if the App has turned off the built-in spam protection.
	AdmitsEmpty bool
	// Admit is the admission check, or nil if there is none. HasOnAdmit is true if that check is the App's own, as
	// opposed to the ledger's fee.
	Admit      func(ctx C, tx T) error
	HasOnAdmit bool
	// MigrateFrom contains the functions of chain.OnMigrate, by previous version.
	MigrateFrom map[string]func(ctx C) error
}

// Environment is the executor's side of a chain.Context. K, A and T are chain.PublicKey, chain.Amount and chain.Timer.
// The methods without a comment are documented on Context.
type Environment[K, A, T any] interface {
	Sender() K
	Signers() []K
	TxHash() block.Hash
	IdempotencyKey() string
	Height() block.Height
	TimeMs() int64
	Time() time.Time

	Get(key []byte) ([]byte, bool, error)
	Range(from, to []byte, fn func(key, value []byte) bool) error
	RangeReverse(from, to []byte, fn func(key, value []byte) bool) error
	Set(key, value []byte) error
	Delete(key []byte) error

	Balance(of K, asset string) (A, error)
	Supply(asset string) (total A, exists bool, err error)
	Transfer(from, to K, asset string, amount A) error
	PayFee(from, to K, asset string, amount A) error
	Mint(to K, asset string, amount A) error
	Burn(from K, asset string, amount A) error

	Emit(typ string, fields any) error
	Try(fn func() error) error
	Schedule(t time.Time, message any) (T, error)
	CancelTimer(t T) (bool, error)
	ScheduledTime() time.Time
	Load(request string) ([]byte, error)
	Call(module string, request any) (answer any, err error)

	// GetShared is like Get, but does not copy the value, which the caller must not modify or pass to the App.
	GetShared(key []byte) ([]byte, bool, error)
	// Fail makes the current call into the App fail with err, regardless of what the App returns.
	Fail(err error)
	// RefusesOrder reports whether a rehearsal pretends that a migration has made the order unavailable.
	RefusesOrder(o MapOrder) bool
}

// AnyMap is a chain.Map with any key and value types. R and C are chain.Reader and *chain.Context.
type AnyMap[R, C any] interface {
	// Describe returns the map's declaration, and IndexTypes describes its indexes.
	Describe() MapInfo[R, C]
	IndexTypes() []IndexType

	// JSONGet returns the entry with the raw key stored.
	JSONGet(r R, stored []byte) (MapEntry, error)
	// JSONPage returns a page of entries, and the cursor for the next page.
	JSONPage(r R, q PageRequest) (entries []MapEntry, next string, err error)

	// CheckSchema reports whether the map's schema has been stored yet. It returns an error if the stored schema
	// differs from the declared schema.
	CheckSchema(r R) (bool, error)
	// CheckCompatible returns an error if the map cannot read the entries that an earlier declaration has written.
	CheckCompatible(before MapInfo[R, C]) error
	// CheckEntries decodes about size bytes of entries from each end of the map. If the version writes to the map, it
	// also checks that each entry can be stored and read again, and looks it up in the indexes.
	CheckEntries(r R, size int, written bool) error
	// CheckMove test-converts about size bytes of entries from each end of the old map, if this is a MovedMap.
	CheckMove(r R, size int) error

	// The remaining methods serve rehearsals, and require a MovedMap.

	// CompareEntry identifies an entry by its raw key and value, in this map or in a map that it replaces, and reads it
	// from both states. It returns false if the key belongs to another map.
	CompareEntry(actual, rehearsed R, stored, text []byte) (Difference, bool, error)
	// ForEachConversion calls fn with the old and the new form of each unmigrated entry.
	ForEachConversion(r R, fn func(before, after MapEntry)) error
	// UnavailableOrders returns the orders in which a range can fail with chain.ErrMoving.
	UnavailableOrders(r R) ([]MapOrder, error)
}

// MapInfo is the part of a map's declaration that does not depend on its key and value types.
type MapInfo[R, C any] struct {
	name   string
	schema []byte
	key    KeyLayout
	value  reflect.Type
	// Old and Migration are nil unless the map is a MovedMap.
	old       AnyMap[R, C]
	migration *Migration[C]
}

// Migration is a background job that calls Change for each of the App's entries under Prefix, in key order, spread
// over many blocks.
type Migration[C any] struct {
	name   string
	prefix []byte
	change func(ctx C, key, value []byte) error
}

// KeyLayout converts the keys of a map between their stored form and JSON.
type KeyLayout interface {
	// RawKey returns the raw key in the state of app for a key of the named map in JSON form.
	RawKey(app, name, key string) ([]byte, error)
	// ToJSON returns the JSON form of an encoded key without its prefix, or nil if data is malformed.
	ToJSON(data []byte) json.RawMessage
	// Describe returns the fields of the key.
	Describe() []MapKeyField
}
