package settings

import (
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/baton-ha/baton/raftify/pkg/duration"
)

// FieldError describes one invalid field in a config or key file.
type FieldError struct {
	Field string // full key, such as "election.expect"
	Value any    // invalid value
	Want  string // description of valid values
}

// Error returns the field, its value and the valid values on one line.
func (e *FieldError) Error() string {
	value := fmt.Sprint(e.Value)
	switch e.Value.(type) {
	case string, []string:
		value = fmt.Sprintf("%q", e.Value)
	}
	return fmt.Sprintf("%s is %s: want %s", e.Field, RedactURLs(value), e.Want)
}

// Problems collects field errors.
type Problems []error

// Add records that field has an invalid value. want is a format string that describes the valid values.
func (p *Problems) Add(field string, value any, want string, args ...any) {
	*p = append(*p, &FieldError{Field: field, Value: value, Want: fmt.Sprintf(want, args...)})
}

// CheckRange adds a problem unless least <= value <= most.
func (p *Problems) CheckRange(field string, value, least, most int) {
	if value < least || value > most {
		p.Add(field, value, "%d to %d", least, most)
	}
}

// CheckOneOf adds a problem unless value is in allowed.
func (p *Problems) CheckOneOf(field, value string, allowed ...string) {
	if !slices.Contains(allowed, value) {
		p.Add(field, value, "one of %s", strings.Join(allowed, ", "))
	}
}

// CheckNotEmpty adds a problem if the value is empty.
func (p *Problems) CheckNotEmpty(field, value, what string) {
	if value == "" {
		p.Add(field, value, "%s", what)
	}
}

// CheckID adds a problem unless value is a valid node or chain id.
func (p *Problems) CheckID(field, value string) {
	if !validID(value) {
		p.Add(field, value, "1 to %d letters, digits, dots, dashes or underscores, starting with a letter or digit",
			maxIDBytes)
	}
}

func checkPositive[T int | time.Duration](p *Problems, field string, value T) {
	if value <= 0 {
		p.Add(field, value, "more than 0")
	}
}

const maxIDBytes = 63

// idPattern matches the ids of nodes and chains, and the labels of a host name.
var idPattern = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]*$`)

func validID(id string) bool { return len(id) <= maxIDBytes && idPattern.MatchString(id) }

// ValidHost reports whether host is an IP address or a host name.
func ValidHost(host string) bool {
	if host == "" || len(host) > 253 {
		return false
	}
	if _, err := netip.ParseAddr(host); err == nil {
		return true
	}
	for label := range strings.SplitSeq(strings.TrimSuffix(host, "."), ".") {
		if !validID(label) {
			return false
		}
	}
	return true
}

// ParseNetwork parses an IP address or a network in CIDR notation. An address becomes a network of one address.
func ParseNetwork(text string) (netip.Prefix, error) {
	if addr, err := netip.ParseAddr(text); err == nil {
		addr = addr.Unmap()
		return addr.WithZone("").Prefix(addr.BitLen())
	}
	network, err := netip.ParsePrefix(text)
	if err != nil {
		return network, fmt.Errorf("%.80q: %w", text, err)
	}
	return network.Masked(), nil
}

// Duration is a [time.Duration] that is encoded in JSON as a string such as "150ms". A bare number is rejected.
type Duration time.Duration

// MarshalText formats d like [time.Duration.String], but drops trailing zero units: "10m" instead of "10m0s". It never
// fails.
func (d Duration) MarshalText() ([]byte, error) {
	text := time.Duration(d).String()
	if strings.HasSuffix(text, "m0s") {
		text = strings.TrimSuffix(text, "0s")
	}
	if strings.HasSuffix(text, "h0m") {
		text = strings.TrimSuffix(text, "0m")
	}
	return []byte(text), nil
}

// JSONTypeName implements [strictjson.TypeNamer].
func (Duration) JSONTypeName() string { return `a duration in quotes, such as "150ms"` }

// UnmarshalText accepts the format of [duration.ParseOptional]. It parses the empty string as zero.
func (d *Duration) UnmarshalText(text []byte) error {
	if len(text) == 0 {
		*d = 0
		return nil
	}
	v, err := duration.ParseOptional(string(text))
	if err != nil {
		return err
	}
	*d = Duration(v)
	return nil
}

// Std returns d as a [time.Duration].
func (d Duration) Std() time.Duration { return time.Duration(d) }
