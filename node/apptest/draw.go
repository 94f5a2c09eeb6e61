package apptest

import (
	"encoding/json"
	"maps"
	"math"
	"math/big"
	"math/rand/v2"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/baton-ha/baton/node/chain"
)

// seenValues has the newest values of the fields of messages and events, by the name of the field.
type seenValues map[string][]json.RawMessage

// keptValues is the number of values for each name. With few of them, clients often ask for the same thing.
const keptValues = 8

// add adds the fields of a message or an event.
func (s seenValues) add(object []byte) {
	var fields map[string]json.RawMessage
	_ = json.Unmarshal(object, &fields) // messages and events are objects
	for name, value := range fields {
		s[name] = append(s[name][max(0, len(s[name])-keptValues+1):], value)
	}
}

// drawer makes random messages from the types of their fields.
type drawer struct {
	rng      *rand.Rand
	accounts []string
	assets   []string
	seen     seenValues
	now      time.Time // of a recent block
}

func newDrawer(rng *rand.Rand, balances Balances, seen seenValues, now time.Time) *drawer {
	assets := map[string]uint64{chain.NativeAsset: 0}
	for _, of := range balances {
		maps.Copy(assets, of)
	}
	return &drawer{rng, slices.Sorted(maps.Keys(balances)), slices.Sorted(maps.Keys(assets)), seen, now.UTC()}
}

func pick[T any](rng *rand.Rand, of []T) T { return of[rng.IntN(len(of))] }

// message returns a sender and a message of any type.
func (d *drawer) message(app chain.Describer) (from string, message any) {
	from = pick(d.rng, d.accounts)
	typ := pick(d.rng, app.Messages())
	fields := map[string]any{"type": typ.Name}
	for _, f := range typ.Fields {
		if !f.Optional || d.rng.IntN(2) == 0 {
			fields[f.Name] = d.field(f.Name, f.Type)
		}
	}
	return from, fields
}

// field returns a value for a field. Each field takes the same number of choices from d.rng, whatever was seen. So a
// message changes little when earlier steps are left out.
func (d *drawer) field(name string, typ reflect.Type) any {
	own := *d
	own.rng = rand.New(rand.NewPCG(d.rng.Uint64(), 0))
	if seen := d.seen[name]; d.rng.IntN(2) == 0 && len(seen) > 0 {
		if value := pick(own.rng, seen); json.Unmarshal(value, reflect.New(typ).Interface()) == nil {
			return value
		}
	}
	return own.fresh(name, typ, 0)
}

// edgeEvery is how often a new value is an edge of its type. Most messages with an edge are rejected, and a run needs
// enough accepted ones to build a state.
const edgeEvery = 5

// edges returns the values of a type at which arithmetic overflows, or that code tends to forget. It returns nil for a
// type without any.
func edges(typ reflect.Type) []any {
	switch zero := reflect.Zero(typ); {
	case typ == reflect.TypeFor[chain.Amount]():
		var amounts []any
		for _, bits := range []uint{64, 128, 255} {
			amounts = append(amounts, new(big.Int).Lsh(big.NewInt(1), bits).String())
		}
		greatest := new(big.Int).Lsh(big.NewInt(1), 256)
		return append(amounts, strconv.FormatUint(math.MaxUint64, 10), greatest.Sub(greatest, big.NewInt(1)).String())
	case typ == reflect.TypeFor[time.Time]():
		return []any{time.Time{}, time.Unix(0, 0).UTC(), time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC)}
	case typ.Kind() == reflect.String:
		return []any{"", "\x00é\"", strings.Repeat("x", 1000)}
	case zero.CanInt():
		greatest := int64(math.MaxInt64) >> (64 - typ.Bits())
		return []any{greatest, -greatest - 1, greatest/2 + 1, int64(1) << (typ.Bits() / 2)}
	case zero.CanUint():
		greatest := uint64(math.MaxUint64) >> (64 - typ.Bits())
		return []any{greatest, greatest/2 + 1, uint64(1) << (typ.Bits() / 2)}
	}
	return nil
}

// fresh returns a new value whose JSON fits a type.
func (d *drawer) fresh(name string, typ reflect.Type, depth int) any {
	if edges := edges(typ); edges != nil && d.rng.IntN(edgeEvery) == 0 {
		return pick(d.rng, edges)
	}
	number := pick(d.rng, []int{0, 1, 1, 2, 2, 3, 5, 10, 20, 1 + d.rng.IntN(100)})
	switch kind := typ.Kind(); {
	case typ == reflect.TypeFor[chain.PublicKey]():
		return Account(pick(d.rng, d.accounts))
	case typ == reflect.TypeFor[chain.Amount]():
		return strconv.Itoa(max(1, number))
	case typ == reflect.TypeFor[time.Time]():
		return d.now.Add(time.Duration(number) * time.Second)
	case kind == reflect.String && strings.Contains(name, "asset"):
		return pick(d.rng, d.assets)
	case kind == reflect.String:
		return pick(d.rng, []string{"a", "b", "c"})
	case kind == reflect.Bool:
		return d.rng.IntN(2) == 0
	case kind >= reflect.Int && kind <= reflect.Int64:
		return number * pick(d.rng, []int{1, 1, -1})
	case kind >= reflect.Uint && kind <= reflect.Uint64:
		return number
	case kind == reflect.Slice:
		list := []any{}
		for range d.rng.IntN(max(1, 4-depth)) {
			list = append(list, d.fresh(name, typ.Elem(), depth+1))
		}
		return list
	case kind == reflect.Struct:
		object := map[string]any{}
		for _, f := range reflect.VisibleFields(typ) {
			if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); name != "" && name != "-" {
				object[name] = d.fresh(name, f.Type, depth+1)
			}
		}
		return object
	}
	return reflect.Zero(typ).Interface()
}
