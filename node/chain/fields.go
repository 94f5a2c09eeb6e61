package chain

import (
	"encoding"
	"fmt"
	"strconv"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain/codec"
	"github.com/baton-ha/baton/node/chain/internal/jsonscan"
)

// maxFields is the maximum number of fields in a JSON object.
const maxFields = 64

// Fields reads the fields of a JSON object by name. Errors are sticky: after the first error, every method returns a
// zero value. A decoder can therefore read all fields and check [Fields.Err] once at the end. Err also reports any
// field that was not read. A Fields is not safe for concurrent use.
type Fields struct {
	list []jsonscan.Field
	used uint64 // bit i is set when list[i] was read
	err  error
}

func newFields(v jsonscan.Value, what string) (*Fields, error) {
	if v.Kind != jsonscan.KindObject {
		return nil, fmt.Errorf("%w: %s is %s, expected an object", ErrBadField, what, v.Kind)
	}
	if len(v.List) > maxFields {
		return nil, fmt.Errorf("%w: %s has %d fields, the limit is %d", ErrBadField, what, len(v.List), maxFields)
	}
	return &Fields{list: v.List}, nil
}

// ParseFields parses a JSON object with the same strict rules that apply to messages. what describes the object in
// error messages.
func ParseFields(data []byte, what string) (*Fields, error) {
	v, err := jsonscan.Scan(data, appLimits())
	if err != nil {
		return nil, err
	}
	return newFields(v, what)
}

// Err returns the first error encountered, or else an error if any field has not been read. The error matches
// [ErrBadField].
func (f *Fields) Err() error {
	if f.err != nil {
		return f.err
	}
	for i := range f.list {
		if f.used&(1<<i) == 0 {
			return fmt.Errorf("%w: unknown field %s", ErrBadField, codec.Quote(f.list[i].Name))
		}
	}
	return nil
}

// Has reports whether the object contains the named field. It does not mark the field as read.
func (f *Fields) Has(name string) bool {
	for i := range f.list {
		if string(f.list[i].Name) == name {
			return true
		}
	}
	return false
}

// take marks the named field as read and returns its value. If the field is missing or of the wrong kind, take records
// an error and returns an empty value. Callers may ignore the failure, because only the first error is kept.
func (f *Fields) take(name string, kind jsonscan.Kind) (jsonscan.Value, bool) {
	if f.err != nil {
		return jsonscan.Value{}, false
	}
	for i := range f.list {
		if string(f.list[i].Name) != name {
			continue
		}
		f.used |= 1 << i
		v := f.list[i].Value
		if !v.HasKind(kind) {
			f.Fail(name, fmt.Sprintf("is %s, expected %s", v.Kind, kind))
			return jsonscan.Value{}, false
		}
		return v, true
	}
	f.Fail(name, "is missing")
	return jsonscan.Value{}, false
}

// Fail records a validation error for the named field, unless an earlier error has been recorded. problem completes a
// sentence about the field, for example "is too long".
func (f *Fields) Fail(name, problem string) {
	if f.err == nil {
		f.err = fmt.Errorf("%w: %q %s", ErrBadField, name, problem)
	}
}

// String returns a string field.
func (f *Fields) String(name string) string {
	v, _ := f.take(name, jsonscan.KindString)
	return string(v.Text)
}

// Uint64 returns a number field, which must be a plain integer from 0 to 2^64-1.
func (f *Fields) Uint64(name string) uint64 {
	v, _ := f.take(name, jsonscan.KindNumber)
	n, ok := parsePlainUint64(v.Text)
	if !ok {
		f.Fail(name, "is not a plain integer from 0 to 2^64-1")
	}
	return n
}

// parsePlainUint64 parses an unsigned integer that consists only of digits, without leading zeros.
func parsePlainUint64(text []byte) (uint64, bool) {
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

// PublicKey returns a string field that holds a public key as 64 hex digits. It rejects unsafe keys (see
// [block.IsSafeKey]).
func (f *Fields) PublicKey(name string) PublicKey {
	v, _ := f.take(name, jsonscan.KindString)
	k, problem := parseSafeKey(v.Text)
	if problem != "" {
		f.Fail(name, problem)
	}
	return k
}

// parseSafeKey parses a hex-encoded public key and checks that it is safe. problem describes why the key is invalid, or
// is empty if it is valid.
func parseSafeKey(text []byte) (k PublicKey, problem string) {
	k, err := parsePublicKey(text)
	switch {
	case err != nil:
		return PublicKey{}, "is " + err.Error()
	case !block.IsSafeKey(k):
		return PublicKey{}, "is " + ErrUnsafeKey.Error()
	}
	return k, ""
}

// Amount returns a string field that holds a plain decimal integer, 0 < amount < 2^256.
func (f *Fields) Amount(name string) Amount {
	v, _ := f.take(name, jsonscan.KindString)
	a, problem := parseAmountValue(v.Text, false)
	if problem != "" {
		f.Fail(name, problem)
	}
	return a
}

// parseAmountValue parses a decimal amount, allowing 0 only if zero is true. problem describes why the amount is
// invalid, or is empty if it is valid.
func parseAmountValue(text []byte, zero bool) (a Amount, problem string) {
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
	v, _ := f.take(name, jsonscan.KindBool)
	return string(v.Text) == "true"
}

// Objects returns a field that holds a list of objects.
func (f *Fields) Objects(name string) []*Fields {
	v, ok := f.take(name, jsonscan.KindArray)
	if !ok {
		return nil
	}
	objects := make([]*Fields, len(v.List))
	for i := range v.List {
		o, err := newFields(v.List[i].Value, "an element of "+name)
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
	v, ok := f.take(name, jsonscan.KindObject)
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

// Text decodes a string field by passing it to into.UnmarshalText.
func (f *Fields) Text(name string, into encoding.TextUnmarshaler) {
	v, ok := f.take(name, jsonscan.KindString)
	if !ok {
		return
	}
	if err := into.UnmarshalText(v.Text); err != nil {
		f.Fail(name, "is "+err.Error())
	}
}
