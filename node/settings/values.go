package settings

import (
	"fmt"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// FieldError is one problem of a config or a key file.
type FieldError struct {
	Field string // full key, such as "raftify.expect"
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
	return fmt.Sprintf("%s is %s: want %s", e.Field, HideURLSecrets(value), e.Want)
}

var (
	quotedString = regexp.MustCompile(`"(?:[^"\\]|\\.)*"`)
	// urlLike matches a text with a URL, also with a mistyped scheme or with none before a user and a password.
	urlLike = regexp.MustCompile(`://|^(?i:https?):|^\w+:.*@.*:\d`)
)

// HideURLSecrets returns a text with quoted strings, such as JSON, without the parts of their URLs that may be a
// password or an API key: the user, the query, and the path unless that names a database or a bucket's
// prefix. A URL that loses a part is not valid any more, so no config check accepts it.
func HideURLSecrets(text string) string {
	return quotedString.ReplaceAllStringFunc(text, func(quoted string) string {
		value := quoted[1 : len(quoted)-1] // a URL with an escape in it is hidden, in part or as a whole
		if !urlLike.MatchString(value) {
			return quoted
		}
		u, err := url.Parse(strings.TrimSuffix(value, ":*")) // any port, in api.origins
		// A password with a slash or a question mark would look like a host and a path.
		if err != nil || u.Opaque != "" || strings.Contains(u.Path+u.RawQuery+u.Fragment, "@") {
			return `"(a hidden URL)"`
		}
		harmlessPath := strings.Trim(u.Path, "/") == "" ||
			slices.Contains([]string{"postgres", "postgresql", "sqlite", "s3"}, u.Scheme)
		if harmlessPath && u.User == nil && u.RawQuery == "" && u.Fragment == "" {
			return quoted
		}
		return strconv.Quote(u.Scheme + "://" + u.Host + " (the rest is hidden)")
	})
}

// Problems collects field errors.
type Problems []error

// Add adds a problem. want is a format that describes the valid values.
func (p *Problems) Add(field string, value any, want string, args ...any) {
	*p = append(*p, &FieldError{Field: field, Value: value, Want: fmt.Sprintf(want, args...)})
}

// InRange adds a problem unless least <= value <= most.
func (p *Problems) InRange(field string, value, least, most int) {
	if value < least || value > most {
		p.Add(field, value, "%d to %d", least, most)
	}
}

// OneOf adds a problem unless the value is an allowed one.
func (p *Problems) OneOf(field, value string, allowed ...string) {
	if !slices.Contains(allowed, value) {
		p.Add(field, value, "one of %s", strings.Join(allowed, ", "))
	}
}

// NotEmpty adds a problem if the value is empty.
func (p *Problems) NotEmpty(field, value, what string) {
	if value == "" {
		p.Add(field, value, "%s", what)
	}
}

// ID adds a problem unless the value is a valid id of a node or a chain.
func (p *Problems) ID(field, value string) {
	if !validID(value) {
		p.Add(field, value, "1 to %d letters, digits, dots, dashes or underscores, a letter or digit first", maxIDBytes)
	}
}

func positive[T int | time.Duration](p *Problems, field string, value T) {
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

// Duration is a [time.Duration] that is a text such as "150ms" in JSON. A bare number is an error.
type Duration time.Duration

// MarshalText returns the format of [time.Duration.String], but "10m" instead of "10m0s". It never fails.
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

// UnmarshalText accepts the format of [time.ParseDuration]. "off" and the empty text are zero.
func (d *Duration) UnmarshalText(text []byte) error {
	if len(text) == 0 || string(text) == "off" {
		*d = 0
		return nil
	}
	v, err := time.ParseDuration(string(text))
	if err != nil {
		return fmt.Errorf("%q is not a duration such as \"150ms\" or \"10m\"", text)
	}
	*d = Duration(v)
	return nil
}

// Std returns d as a [time.Duration].
func (d Duration) Std() time.Duration { return time.Duration(d) }
