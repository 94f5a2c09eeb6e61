// Package duration parses the durations in config files, environment variables and flags. It extends the format of
// [time.ParseDuration] with a number of days at the start: "7d", "1.5d" or "1d12h". A day is always 24 hours.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package duration

import (
	"fmt"
	"regexp"
	"strings"
	"time"
)

const hoursPerDay = 24

// leadingDays matches the sign and the number of days at the start of a duration.
var leadingDays = regexp.MustCompile(`^([-+]?)(\d+(?:\.\d*)?|\.\d+)d`)

// Parse parses a duration such as "150ms", "10m" or "7d".
func Parse(text string) (time.Duration, error) {
	expanded := text
	if m := leadingDays.FindStringSubmatch(text); m != nil {
		// time.ParseDuration adds up repeated units, so it also takes care of fractions and of overflow.
		expanded = m[1] + strings.Repeat(m[2]+"h", hoursPerDay) + text[len(m[0]):]
	}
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
