package chain

import (
	"encoding"
	"fmt"
	"strconv"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/codec"
)

// maxFields bounds the number of fields of an object.
const maxFields = 64

// Fields reads the fields of a JSON object by name. After the first error every method returns a zero value, so a
// decoder reads all fields and then calls [Fields.Err] once. Err also reports fields that were not read. A Fields is
// for one goroutine.
type Fields struct {
	list []field
	used uint64 // bit i is set when list[i] was read
	err  error
}

func newFields(v value, what string) (*Fields, error) {
	if v.kind != kindObject {
		return nil, fmt.Errorf("%w: %s is %s, expected an object", ErrBadField, what, v.kind)
	}
	if len(v.list) > maxFields {
		return nil, fmt.Errorf("%w: %s has %d fields, at most %d", ErrBadField, what, len(v.list), maxFields)
	}
	return &Fields{list: v.list}, nil
}

// ParseFields reads a JSON object as strictly as the chain reads a message. what names it in errors.
func ParseFields(data []byte, what string) (*Fields, error) {
	v, err := scanJSON(data, appLimits())
	if err != nil {
		return nil, err
	}
	return newFields(v, what)
}

// Err returns the first error, or an error if a field was not read: [ErrBadField].
func (f *Fields) Err() error {
	if f.err != nil {
		return f.err
	}
	for i := range f.list {
		if f.used&(1<<i) == 0 {
			return fmt.Errorf("%w: unknown field %s", ErrBadField, codec.Quoted(f.list[i].name))
		}
	}
	return nil
}

// Has reports whether the object has the field. The field does not count as read.
func (f *Fields) Has(name string) bool {
	for i := range f.list {
		if string(f.list[i].name) == name {
			return true
		}
	}
	return false
}

// take returns the field if it has the given kind. Otherwise f has an error, and keeps it if the caller goes on with
// the empty value and fails again.
func (f *Fields) take(name string, kind valueKind) (value, bool) {
	if f.err != nil {
		return value{}, false
	}
	for i := range f.list {
		if string(f.list[i].name) != name {
			continue
		}
		f.used |= 1 << i
		v := f.list[i].value
		if !v.is(kind) {
			f.Fail(name, fmt.Sprintf("is %s, expected %s", v.kind, kind))
			return value{}, false
		}
		return v, true
	}
	f.Fail(name, "is missing")
	return value{}, false
}

// is reports whether a value has a kind. Null is an empty list, because encoding/json writes a nil slice that way.
func (v *value) is(kind valueKind) bool {
	return v.kind == kind || v.kind == kindNull && kind == kindArray
}

// Fail records a problem of a field, such as "is too long", unless f has an error already.
func (f *Fields) Fail(name, problem string) {
	if f.err == nil {
		f.err = fmt.Errorf("%w: %q %s", ErrBadField, name, problem)
	}
}

// String returns a string field.
func (f *Fields) String(name string) string {
	v, _ := f.take(name, kindString)
	return string(v.text)
}

// Uint64 returns a number field, which must be a plain integer from 0 to 2^64-1.
func (f *Fields) Uint64(name string) uint64 {
	v, _ := f.take(name, kindNumber)
	n, ok := plainUint64(v.text)
	if !ok {
		f.Fail(name, "is not a plain integer from 0 to 2^64-1")
	}
	return n
}

// plainUint64 reads a number of digits only, without leading zeros.
func plainUint64(text []byte) (uint64, bool) {
	if len(text) == 0 || (text[0] == '0' && len(text) > 1) {
		return 0, false
	}
	for _, c := range text {
		if c < '0' || c > '9' {
			return 0, false
		}
	}
	n, err := strconv.ParseUint(string(text), 10, 64)
	return n, err == nil
}

// PublicKey returns a string field of 64 hex digits. It refuses unsafe keys, see [block.SafeKey].
func (f *Fields) PublicKey(name string) PublicKey {
	v, _ := f.take(name, kindString)
	k, problem := safeKey(v.text)
	if problem != "" {
		f.Fail(name, problem)
	}
	return k
}

// safeKey parses the text of a key. It returns what is wrong with it, "" for nothing.
func safeKey(text []byte) (k PublicKey, problem string) {
	k, err := parsePublicKey(text)
	switch {
	case err != nil:
		return PublicKey{}, "is " + err.Error()
	case !block.SafeKey(k):
		return PublicKey{}, "is " + ErrUnsafeKey.Error()
	}
	return k, ""
}

// hash returns a string field of 64 hex digits.
func (f *Fields) hash(name string) *block.Hash {
	v, _ := f.take(name, kindString)
	h, err := block.ParseHash(string(v.text))
	if err != nil {
		f.Fail(name, "is not a hash of 64 hex digits")
	}
	return &h
}

func (f *Fields) anyKey(name string) PublicKey {
	v, _ := f.take(name, kindString)
	k, err := parsePublicKey(v.text)
	if err != nil {
		f.Fail(name, "is "+err.Error())
	}
	return k
}

// Amount returns a string field that holds a plain decimal integer, 0 < amount < 2^256.
func (f *Fields) Amount(name string) Amount {
	v, _ := f.take(name, kindString)
	a, problem := amountOf(v.text, false)
	if problem != "" {
		f.Fail(name, problem)
	}
	return a
}

// amountOf parses the text of an amount. It returns what is wrong with it, "" for nothing.
func amountOf(text []byte, zero bool) (a Amount, problem string) {
	a, err := ParseAmount(string(text))
	switch {
	case err != nil:
		return Amount{}, "is " + err.Error()
	case a.IsZero() && !zero:
		return Amount{}, "is zero"
	}
	return a, ""
}

// Bool returns a field that is true or false.
func (f *Fields) Bool(name string) bool {
	v, _ := f.take(name, kindBool)
	return string(v.text) == "true"
}

// Objects returns a field that holds a list of objects.
func (f *Fields) Objects(name string) []*Fields {
	v, ok := f.take(name, kindArray)
	if !ok {
		return nil
	}
	objects := make([]*Fields, len(v.list))
	for i := range v.list {
		o, err := newFields(v.list[i].value, "an element of "+name)
		if err != nil {
			f.err = err
			return nil
		}
		objects[i] = o
	}
	return objects
}

// Object returns a field that holds an object.
func (f *Fields) Object(name string) *Fields {
	v, ok := f.take(name, kindObject)
	if !ok {
		return &Fields{err: f.err}
	}
	o, err := newFields(v, name)
	if err != nil {
		f.err = err
		return &Fields{err: err}
	}
	return o
}

// Text reads a string field with a type's own method.
func (f *Fields) Text(name string, into encoding.TextUnmarshaler) {
	v, ok := f.take(name, kindString)
	if !ok {
		return
	}
	if err := into.UnmarshalText(v.text); err != nil {
		f.Fail(name, "is "+err.Error())
	}
}
