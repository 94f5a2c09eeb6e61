// Package duration parses the durations in config files, environment variables and flags. It extends the format of
// [time.ParseDuration] with days and weeks, with spaces, and with units that are spelled out: "7d", "1.5d", "1d12h",
// "1w" or "30 days". A day is always 24 hours.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package duration

import (
	"fmt"
	"regexp"
	"strings"
	"time"
)

const (
	hoursPerDay = 24
	daysPerWeek = 7
)

// term matches a number with its unit, and the white space after each.
var term = regexp.MustCompile(`([\d.]+)\s*([a-zµμ]+)\s*`)

// expandTerm rewrites a [term] for [time.ParseDuration]. That function adds up repeated units, so it also takes care of
// fractions and of overflow.
func expandTerm(text string) string {
	m := term.FindStringSubmatch(text)
	switch number, unit := m[1], m[2]; unit {
	case "w", "week", "weeks":
		return strings.Repeat(number+"h", daysPerWeek*hoursPerDay)
	case "d", "day", "days":
		return strings.Repeat(number+"h", hoursPerDay)
	case "hour", "hours", "min", "minute", "minutes", "sec", "second", "seconds":
		return number + unit[:1]
	default:
		return number + unit
	}
}

// Parse parses a duration such as "150ms", "10m" or "7d".
func Parse(text string) (time.Duration, error) {
	expanded := term.ReplaceAllStringFunc(strings.TrimSpace(text), expandTerm)
	d, err := time.ParseDuration(expanded)
	if err != nil {
		return 0, fmt.Errorf(`%q is not a duration such as "150ms", "10m" or "7d"`, text)
	}
	return d, nil
}

// ParseOptional is like [Parse], but returns 0 for "off". It also accepts "no" and "false", because YAML reads all
// three words as the same value, which tools such as Ansible then pass on as "false" or "False".
func ParseOptional(text string) (time.Duration, error) {
	switch strings.ToLower(text) {
	case "off", "no", "false":
		return 0, nil
	}
	return Parse(text)
}

// Value is the value of a command-line flag, for both the flag and the pflag package.
type Value time.Duration

// Flag sets *d to a flag's default, and returns a [Value] that stores the flag's argument in *d.
func Flag(d *time.Duration, defaultValue time.Duration) *Value {
	*d = defaultValue
	return (*Value)(d)
}

// Set parses the flag's argument with [Parse].
func (v *Value) Set(text string) error {
	d, err := Parse(text)
	if err != nil {
		return err
	}
	*v = Value(d)
	return nil
}

// String formats v like a [time.Duration]. It formats zero as "0", so that help texts omit that default.
func (v *Value) String() string {
	if *v == 0 {
		return "0"
	}
	return time.Duration(*v).String()
}

// Type returns the name of the flag's argument in help texts.
func (*Value) Type() string { return "duration" }
