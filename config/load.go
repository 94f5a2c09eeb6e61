package config

import (
	"bytes"
	"cmp"
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/go-viper/mapstructure/v2"
	"github.com/spf13/viper"

	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/raftify/pkg/strictjson"
)

// Program describes a binary that runs nodes, such as baton itself or an application built on it.
type Program struct {
	// Name is the name of the binary, such as "baton". It appears in messages and help texts. The service, its user,
	// its directories and the environment variables are called baton for every program.
	Name string
	// Modules are the modules built into the binary. Each parses its own section of the genesis file, and a file that
	// contains a section for any other module is rejected.
	Modules []chain.Module
}

// String returns the name.
func (p Program) String() string { return p.Name }

// programName matches names that are valid as a command and as the start of a chain ID.
var programName = regexp.MustCompile(`^[a-z][a-z0-9-]{0,30}$`)

// Validate returns an error if p.Name is not a valid program name.
func (p Program) Validate() error {
	if !programName.MatchString(p.Name) {
		return fmt.Errorf(
			"program name %q: want 1 to 31 lower-case letters, digits and hyphens, starting with a letter", p.Name)
	}
	return nil
}

// EnvName returns the environment variable that overrides a key. key is a full key such as "api.listen".
func EnvName(key string) string { return "BATON_" + strings.ToUpper(strings.ReplaceAll(key, ".", "_")) }

// maxConfigBytes bounds the size of config.json.
const maxConfigBytes = 1 << 20

// Load reads the config.json at path, applies overrides from the environment of this process and of the file's
// [Service], and validates the result. The error includes the path and reports all problems at once.
func (p Program) Load(path string) (*Config, error) {
	cfg, err := p.read(path)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(p.complete(cfg, cfg.service.getenv), p.checkEnvVars(cfg)); err != nil {
		return nil, fmt.Errorf("config %s: %w", path, err)
	}
	return cfg, nil
}

// Parse is like [Program.Load], but takes the content of a config.json and the absolute path of its directory. getenv
// looks up environment variables, and may be nil for an empty environment.
func (p Program) Parse(data []byte, dir string, getenv func(string) string) (*Config, error) {
	cfg, err := decode(data)
	if err != nil {
		return nil, err
	}
	cfg.dir = dir
	if err := p.complete(cfg, getenv); err != nil {
		return nil, err
	}
	return cfg, nil
}

// read parses a config file without applying environment overrides or validating the values.
func (p Program) read(path string) (*Config, error) {
	data, err := readFileLimited(path, maxConfigBytes)
	if err != nil {
		if errors.Is(err, os.ErrNotExist) {
			return nil, fmt.Errorf("config %s: %w; create a config with `%s init`", path, os.ErrNotExist, p)
		}
		return nil, fmt.Errorf("config: %w", err)
	}
	abs, err := filepath.Abs(path)
	if err != nil {
		return nil, fmt.Errorf("config %s: %w", path, err)
	}
	cfg, err := decode(data)
	if err != nil {
		return nil, fmt.Errorf("config %s: %w", path, err)
	}
	cfg.dir = filepath.Dir(abs)
	cfg.program = p.Name
	cfg.service = findService(abs)
	if info, err := os.Stat(path); err == nil {
		cfg.private = info.Mode()&0o004 == 0
	}
	return cfg, nil
}

func decode(data []byte) (*Config, error) {
	cfg := DefaultConfig()
	if err := strictjson.Check(data, reflect.TypeFor[Config]()); err != nil {
		return nil, err
	}
	v := viper.New()
	v.SetConfigType("json")
	if err := v.ReadConfig(bytes.NewReader(data)); err != nil {
		return nil, err
	}
	var section struct {
		App *Section `json:"app"`
	}
	if err := json.Unmarshal(data, &section); err != nil {
		return nil, fmt.Errorf("app: %w", err)
	}
	if section.App != nil {
		v.Set("app", string(*section.App)) // pass it as a string, because viper would lower-case its keys
	}
	v.Set("raftify.encrypt", "") // it is ignored, and may be an array
	return &cfg, v.Unmarshal(&cfg, decodeOptions)
}

// complete applies the environment and the defaults that depend on other keys, and validates the result.
func (p Program) complete(cfg *Config, getenv func(string) string) error {
	if getenv != nil {
		if err := p.applyEnv(cfg, getenv); err != nil {
			return err
		}
	}
	cfg.Raftify.ID = cmp.Or(cfg.Raftify.ID, cfg.ID)
	for i := range cfg.Bridges {
		cfg.Bridges[i] = cfg.Bridges[i].withDefaults()
	}
	return cfg.Validate()
}

func decodeOptions(dc *mapstructure.DecoderConfig) {
	dc.TagName = "json"
	dc.ZeroFields = true // a list in the file replaces the default list
	dc.WeaklyTypedInput = false
	dc.DecodeHook = mapstructure.TextUnmarshallerHookFunc()
}

// unsafeRetention names the environment variable, such as BATON_UNSAFE_RETENTION_PERIOD, with which tests give a real
// process a [settings.UnsafeRetention]. It is deliberately not a config key.
const unsafeRetention = "unsafe.retention.period"

// applyEnv applies environment variables to the matching keys of cfg.
func (p Program) applyEnv(cfg *Config, getenv func(string) string) error {
	var problems []error
	fields := cfg.fields()
	for _, key := range slices.Sorted(maps.Keys(fields)) {
		if text := getenv(EnvName(key)); text != "" && fields[key].Kind() != reflect.Struct {
			if err := setValue(fields[key], text); err != nil {
				problems = append(problems, fmt.Errorf("environment variable %s (%s): %w", EnvName(key), key, err))
			}
		}
	}
	if name := EnvName(unsafeRetention); getenv(name) != "" {
		period, err := time.ParseDuration(getenv(name))
		if err != nil {
			problems = append(problems, fmt.Errorf("environment variable %s: %w", name, err))
		}
		cfg.Retention = settings.UnsafeRetention(period)
	}
	return errors.Join(problems...)
}

// checkEnvVars returns an error for each environment variable in the api or keys section that matches no key,
// because a typo there could leave the API unprotected. Other unknown variables may belong to other programs, so they
// only cause a warning.
func (p Program) checkEnvVars(c *Config) error {
	var problems []error
	for _, v := range p.EnvVars(c) {
		guarded := strings.HasPrefix(v.Name, EnvName("api.")) || strings.HasPrefix(v.Name, EnvName("keys."))
		if guarded && v.Key == "" {
			problems = append(problems, fmt.Errorf("%s matches no config key: rename or unset the variable",
				v.origin()))
		}
	}
	return errors.Join(problems...)
}

// EnvVar is an environment variable that starts with BATON_.
type EnvVar struct {
	Name string `json:"name"`
	// Key is the config key that the variable overrides, or "" if it matches no key.
	Key string `json:"key"`
	// Unit is the systemd unit that sets the variable, or "" if it comes from the environment of this process.
	Unit string `json:"unit"`
}

// String describes the effect of the variable, without its value.
func (v EnvVar) String() string {
	if v.Key == "" {
		return v.origin() + " matches no config key and is ignored"
	}
	return v.origin() + " overrides " + v.Key
}

// origin describes the variable for use in messages, including the systemd unit that sets it, if any.
func (v EnvVar) origin() string {
	if v.Unit != "" {
		return "the environment variable " + v.Name + " of " + v.Unit
	}
	return "the environment variable " + v.Name
}

// EnvVars returns the environment variables with the prefix BATON_, sorted by name. It includes both the
// variables that [Program.Load] applied to c and the variables that it ignored because they match no key.
func (p Program) EnvVars(c *Config) []EnvVar {
	keys := map[string]string{EnvName(unsafeRetention): "retention.period"}
	for key := range c.Values() {
		keys[EnvName(key)] = key
	}
	units := map[string]string{}
	for name := range c.service.env {
		units[name] = c.service.Unit
	}
	for _, entry := range os.Environ() {
		if name, value, _ := strings.Cut(entry, "="); value != "" && value != c.service.env[name] {
			units[name] = ""
		}
	}
	delete(units, EnvName("token")) // not a config key: it is the default for --token
	delete(units, strings.TrimPrefix(string(c.Keys.Passphrase), envPrefixRef))
	found := []EnvVar{}
	for _, name := range slices.Sorted(maps.Keys(units)) {
		if strings.HasPrefix(name, EnvName("")) && c.service.getenv(name) != "" {
			found = append(found, EnvVar{Name: name, Key: keys[name], Unit: units[name]})
		}
	}
	return found
}

// setValue parses text into v, using the syntax described at [Config.Set].
func setValue(v reflect.Value, text string) (err error) {
	switch to := v.Addr().Interface().(type) {
	case encoding.TextUnmarshaler:
		return to.UnmarshalText([]byte(text))
	case *int:
		if *to, err = strconv.Atoi(text); err != nil {
			return fmt.Errorf("want %s, got %q", strictjson.TypeName(v.Type()), text)
		}
		return nil
	case *bool:
		if *to, err = strconv.ParseBool(text); err != nil {
			return fmt.Errorf("want true or false, got %q", text)
		}
		return nil
	case *[]string:
		if !strings.HasPrefix(text, "[") || !json.Valid([]byte(text)) { // an IPv6 address also starts with [
			*to = strings.FieldsFunc(text, func(r rune) bool { return r == ',' || unicode.IsSpace(r) })
			return nil
		}
	}
	if v.Kind() == reflect.String {
		v.SetString(text)
		return nil
	}
	if v.Kind() == reflect.Slice {
		v.SetZero() // otherwise new elements would inherit fields from old elements
	}
	if err := strictjson.Decode([]byte(text), v.Addr().Interface()); err != nil {
		return fmt.Errorf("want JSON: %w", err)
	}
	return nil
}

// ignoredValue is the type of a key that is accepted but has no effect. It is always empty, so a secret in such a key
// is never printed, copied to another node or backed up.
type ignoredValue string

// UnmarshalJSON discards any value.
func (*ignoredValue) UnmarshalJSON([]byte) error { return nil }

// UnmarshalText discards any value.
func (*ignoredValue) UnmarshalText([]byte) error { return nil }

// Section is the raw JSON of a config section whose keys are defined by the application. The zero value is an empty
// section.
type Section json.RawMessage

// MarshalJSON returns the JSON object.
func (s Section) MarshalJSON() ([]byte, error) {
	if len(s) == 0 {
		return []byte("{}"), nil
	}
	return s, nil
}

// UnmarshalJSON copies a JSON object.
func (s *Section) UnmarshalJSON(text []byte) error { return s.UnmarshalText(text) }

// UnmarshalText reads a JSON object, for example from an environment variable.
func (s *Section) UnmarshalText(text []byte) error {
	if err := strictjson.Check(text, nil); err != nil {
		return err
	}
	if text = bytes.TrimSpace(text); text[0] != '{' {
		return errors.New("want a JSON object")
	}
	*s = bytes.Clone(text)
	return nil
}

// JSONTypeName implements [strictjson.TypeNamer].
func (Section) JSONTypeName() string { return "an object" }
