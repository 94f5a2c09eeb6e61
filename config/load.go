package config

import (
	"bytes"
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
	"unicode"

	"github.com/go-viper/mapstructure/v2"
	"github.com/spf13/viper"

	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/raftify/pkg/duration"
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
	// Checkers are the modules that have their own rules for a node's settings.
	Checkers []Checker
	// SectionOwners are the modules that have their own section in config.json.
	SectionOwners []SectionOwner

	loaded *Node // see [Program.ReusingGenesis]
}

// Checker is implemented by a module with settings that only it can check, such as a URL that its driver parses.
type Checker interface {
	// CheckConfig returns an error if the module could not start with n. It must not contact any server, and the error
	// must not contain secrets.
	CheckConfig(n *Node) error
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
	file, data, err := p.ReadFile(path)
	if err != nil {
		return nil, err
	}
	cfg, err := file.effective(data)
	if err := errors.Join(err, p.checkEnvVars(cfg)); err != nil {
		return nil, fmt.Errorf("config %s: %w", path, err)
	}
	return cfg, nil
}

// Parse is like [Program.Load], but takes the content of a config.json and the absolute path of its directory, and
// ignores the environment.
func (p Program) Parse(data []byte, dir string) (*Config, error) {
	cfg, err := decode(data)
	if err != nil {
		return nil, err
	}
	cfg.dir, cfg.owners = dir, p.SectionOwners
	if err := cfg.complete(); err != nil {
		return nil, err
	}
	return cfg, nil
}

// ReadFile parses a config file without applying environment overrides or validating the values. It also returns the
// content of the file.
func (p Program) ReadFile(path string) (*Config, []byte, error) {
	data, err := ReadFileLimited(path, maxConfigBytes)
	if err != nil {
		if errors.Is(err, os.ErrNotExist) {
			return nil, nil, fmt.Errorf("config %s: %w; create a config with `%s init`", path, os.ErrNotExist, p)
		}
		return nil, nil, fmt.Errorf("config: %w", err)
	}
	abs, err := filepath.Abs(path)
	if err != nil {
		return nil, nil, fmt.Errorf("config %s: %w", path, err)
	}
	cfg, err := decode(data)
	if err != nil {
		return nil, nil, fmt.Errorf("config %s: %w", path, err)
	}
	cfg.dir = filepath.Dir(abs)
	cfg.program, cfg.owners = p.Name, p.SectionOwners
	cfg.service = findService(abs)
	if info, err := os.Stat(path); err == nil {
		cfg.private = info.Mode()&0o004 == 0
	}
	return cfg, data, nil
}

// jsonLogSetting matches the log section of a config file that asks for JSON.
var jsonLogSetting = regexp.MustCompile(`(?i)"log"\s*:\s*\{[^}]*"format"\s*:\s*"json"`)

// LogsJSON reports whether log.format is json for the config file at path. It does not parse the file, so that a node
// can log in that format why its config is invalid.
func LogsJSON(path string) bool {
	if format := os.Getenv(EnvName("log.format")); format != "" {
		return keyword(format) == "json"
	}
	data, _ := ReadFileLimited(path, maxConfigBytes) // a missing file asks for nothing
	return jsonLogSetting.Match(data)
}

// decode returns the defaults, overridden by the content of a config file.
func decode(data []byte) (*Config, error) {
	v, err := newViper(data)
	if err != nil {
		return nil, err
	}
	cfg := DefaultConfig()
	return &cfg, v.Unmarshal(&cfg, decodeOptions)
}

// newViper checks the keys and types in the content of a config file, and layers that content over the defaults.
func newViper(data []byte) (*viper.Viper, error) {
	if err := strictjson.Check(data, reflect.TypeFor[Config]()); err != nil {
		return nil, err
	}
	var file map[string]any
	var section struct {
		App *Section `json:"app"`
	}
	if err := json.Unmarshal(data, &file); err != nil {
		return nil, err
	}
	if err := json.Unmarshal(data, &section); err != nil {
		return nil, fmt.Errorf("app: %w", err)
	}
	if section.App != nil {
		file["app"] = string(*section.App) // pass it as a string, because viper would lower-case its keys
	}
	v := viper.New()
	defaults := DefaultConfig()
	for key, field := range defaults.fields() {
		if field.Kind() != reflect.Struct {
			v.SetDefault(key, field.Interface())
		}
	}
	return v, v.MergeConfigMap(file)
}

// effective returns the validated config that a node would use if the file from which c was read contained data. Each
// layer overrides the previous one: the defaults, the file, the variables of the file's [Service], and the environment
// of this process. The result is not nil even on failure, so that the caller can look for further problems.
func (c Config) effective(data []byte) (*Config, error) {
	v, err := newViper(data)
	if err != nil {
		return &c, err
	}
	var problems []error
	fields := c.fields()
	for _, key := range slices.Sorted(maps.Keys(c.Values())) {
		name := EnvName(key)
		v.MustBindEnv(key, name)
		if text := c.service.getenv(name); text != os.Getenv(name) {
			v.Set(key, text) // viper cannot see the unit's variables
		}
		if err := checkLineEnding(fields[key], c.service.getenv(name)); err != nil {
			problems = append(problems, fmt.Errorf("environment variable %s (%s): %w", name, key, err))
		}
		// Decode each key separately, so that an error names its variable. The file has already been checked.
		if err := v.UnmarshalKey(key, fields[key].Addr().Interface(), decodeOptions); err != nil {
			if wrapped, ok := errors.AsType[*mapstructure.DecodeError](err); ok {
				err = wrapped.Unwrap()
			}
			problems = append(problems, fmt.Errorf("environment variable %s (%s): %w", name, key, err))
		}
	}
	if err := errors.Join(append(problems, c.applyUnsafeRetention())...); err != nil {
		return &c, err
	}
	return &c, c.complete()
}

// complete applies the defaults that depend on other keys, and validates the result.
func (c *Config) complete() error {
	c.Log.Level, c.Log.Format, c.Lead = keyword(c.Log.Level), keyword(c.Log.Format), keyword(c.Lead)
	for i, origin := range c.API.Origins {
		c.API.Origins[i] = strings.TrimSuffix(keyword(origin), "/")
	}
	c.applyModuleDefaults()
	err := c.Validate() // before listen is filled in, so that an invalid address in peers is reported only once
	if !c.IsReplica() {
		c.Listen = c.ListenAddr()
		c.Election = c.Election.WithDefaults(len(c.Peers))
	}
	return err
}

// keyword returns the canonical form of a value in which neither case nor surrounding white space matters.
func keyword(text string) string { return strings.ToLower(strings.TrimSpace(text)) }

func decodeOptions(dc *mapstructure.DecoderConfig) {
	dc.TagName = "json"
	dc.ZeroFields = true // a list in the file replaces the default list
	dc.WeaklyTypedInput = false
	dc.DecodeHook = parseString
}

// parseString is a decode hook that converts a string, such as a duration or the value of an environment variable, to
// the type of its field.
func parseString(_, to reflect.Type, data any) (any, error) {
	text, isString := data.(string)
	if !isString {
		return data, nil
	}
	value := reflect.New(to).Elem()
	err := setValue(value, text)
	return value.Interface(), err
}

// unsafeRetention names the environment variable, such as BATON_UNSAFE_RETENTION_PERIOD, with which tests give a real
// process a [settings.UnsafeRetention]. It is deliberately not a config key.
const unsafeRetention = "unsafe.retention.period"

func (c *Config) applyUnsafeRetention() error {
	name := EnvName(unsafeRetention)
	text := c.service.getenv(name)
	if text == "" {
		return nil
	}
	period, err := duration.Parse(text)
	if err != nil {
		return fmt.Errorf("environment variable %s: %w", name, err)
	}
	c.Retention = settings.UnsafeRetention(period)
	return nil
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
				v.Origin()))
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
		return v.Origin() + " matches no config key and is ignored"
	}
	return v.Origin() + " overrides " + v.Key
}

// Origin describes the variable for use in messages, including the systemd unit that sets it, if any.
func (v EnvVar) Origin() string {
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
	if v.Kind() != reflect.String { // a path may end with a space
		text = strings.TrimSpace(text)
	}
	switch to := v.Addr().Interface().(type) {
	case encoding.TextUnmarshaler:
		return to.UnmarshalText([]byte(text))
	case *int:
		*to, err = parseInt(text)
		return err
	case *bool:
		*to, err = parseBool(text)
		return err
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

// checkLineEnding returns an error if text, the value for the string v, comes from a file with Windows line endings. As
// a path it would name another file, and trimming it could abandon a directory that is already in use.
func checkLineEnding(v reflect.Value, text string) error {
	if v.Kind() == reflect.String && strings.HasSuffix(text, "\r") {
		return errors.New("the value ends with a carriage return: save its file with Unix line endings")
	}
	return nil
}

// parseInt parses a decimal integer, which may have a binary unit, as in 10MiB. It refuses MB, which means 10^6 to some
// people and 2^20 to others.
func parseInt(text string) (int, error) {
	digits, shift := text, 0
	for i, unit := range []string{"KiB", "MiB", "GiB", "TiB"} {
		if number, ok := strings.CutSuffix(text, unit); ok {
			digits, shift = strings.TrimSpace(number), 10*(i+1)
		}
	}
	n, err := strconv.Atoi(digits)
	if err != nil || n<<shift>>shift != n {
		return 0, fmt.Errorf("want a whole number, or a size such as 10MiB, got %q", text)
	}
	return n << shift, nil
}

// parseBool is like [strconv.ParseBool], but also accepts YAML's words for true and false.
func parseBool(text string) (bool, error) {
	switch strings.ToLower(text) {
	case "on", "yes":
		return true, nil
	case "off", "no":
		return false, nil
	}
	value, err := strconv.ParseBool(text)
	if err != nil {
		return false, fmt.Errorf("want true or false, got %q", text)
	}
	return value, nil
}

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

// UnmarshalJSON copies a JSON object, and ignores null.
func (s *Section) UnmarshalJSON(text []byte) error {
	if string(text) == "null" {
		return nil
	}
	return s.UnmarshalText(text)
}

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
