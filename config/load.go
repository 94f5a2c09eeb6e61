package config

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strconv"
	"strings"

	"github.com/go-viper/mapstructure/v2"
	"github.com/spf13/viper"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/settings"
	"github.com/baton-ha/baton/raftify/strictjson"
)

// Program is a program that runs nodes.
type Program struct {
	// Name is a name such as "baton". The environment variables and the directories of a node are named after it.
	Name string
	// Modules read their sections of a genesis file. A file with the section of another module is refused.
	Modules []chain.Module
}

// String returns the name.
func (p Program) String() string { return p.Name }

// programName matches the names that are valid for a user, a systemd unit and, in capitals, an environment variable.
var programName = regexp.MustCompile(`^[a-z][a-z0-9-]{0,30}$`)

// Validate returns an error if p has no valid name.
func (p Program) Validate() error {
	if !programName.MatchString(p.Name) {
		return fmt.Errorf(
			"program name %q: want 1 to 31 lower-case letters, digits and hyphens, starting with a letter", p.Name)
	}
	return nil
}

// EnvName returns the environment variable that overrides a key. key is a full key such as "api.listen".
func (p Program) EnvName(key string) string {
	return strings.ToUpper(strings.NewReplacer(".", "_", "-", "_").Replace(p.Name + "." + key))
}

// ConfigDir returns the directory in which the packaged service has its config: /etc/NAME.
func (p Program) ConfigDir() string { return filepath.Join("/etc", p.Name) }

// StateDir returns the StateDirectory of the packaged service: /var/lib/NAME.
func (p Program) StateDir() string { return filepath.Join("/var/lib", p.Name) }

// maxConfigBytes bounds the size of config.json.
const maxConfigBytes = 1 << 20

// Load reads the config.json at path, applies the environment variables and validates the result. The error names the
// file and joins all problems.
func (p Program) Load(path string) (*Config, error) {
	data, err := readBounded(path, maxConfigBytes)
	if err != nil {
		if errors.Is(err, os.ErrNotExist) {
			return nil, fmt.Errorf("config %s: %w; write one with %s init", path, os.ErrNotExist, p)
		}
		return nil, fmt.Errorf("config: %w", err)
	}
	abs, err := filepath.Abs(path)
	if err != nil {
		return nil, fmt.Errorf("config %s: %w", path, err)
	}
	cfg, err := p.Parse(data, filepath.Dir(abs), os.Getenv)
	if err != nil {
		return nil, fmt.Errorf("config %s: %w", path, err)
	}
	return cfg, nil
}

// Parse is like [Program.Load] for the content of a config.json in the directory dir, an absolute path. getenv returns
// environment variables; nil means an empty environment.
func (p Program) Parse(data []byte, dir string, getenv func(string) string) (*Config, error) {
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
		v.Set("app", string(*section.App)) // viper changes the case of keys
	}
	if getenv != nil {
		if err := p.override(v, reflect.TypeFor[Config](), "", getenv); err != nil {
			return nil, err
		}
	}
	if err := v.Unmarshal(&cfg, decodeOptions); err != nil {
		return nil, err
	}
	cfg.dir = dir
	if cfg.API.Tokens == "" {
		cfg.API.Tokens, cfg.API.Auth = cfg.API.Auth, ""
	}
	cfg.Raftify.ID = cmp.Or(cfg.Raftify.ID, cfg.ID)
	for i := range cfg.Bridges {
		cfg.Bridges[i] = cfg.Bridges[i].withDefaults()
	}
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	return &cfg, nil
}

func decodeOptions(dc *mapstructure.DecoderConfig) {
	dc.TagName = "json"
	dc.ZeroFields = true // a list in the file replaces the default list
	dc.WeaklyTypedInput = false
	dc.DecodeHook = mapstructure.TextUnmarshallerHookFunc()
}

// override sets the keys of typ for which there is an environment variable.
func (p Program) override(v *viper.Viper, typ reflect.Type, path string, getenv func(string) string) error {
	var problems []error
	for f := range typ.Fields() {
		if !strictjson.HasKey(f) {
			continue
		}
		key := strictjson.KeyOf(f)
		if path != "" {
			key = path + "." + key
		}
		if f.Type.Kind() == reflect.Struct {
			problems = append(problems, p.override(v, f.Type, key, getenv))
			continue
		}
		text := getenv(p.EnvName(key))
		if text == "" {
			continue
		}
		value, err := parseEnv(f.Type, text)
		if err != nil {
			problems = append(problems, fmt.Errorf("environment variable %s (%s): %w", p.EnvName(key), key, err))
			continue
		}
		v.Set(key, value)
	}
	return errors.Join(problems...)
}

// parseEnv parses an environment variable as a value of type typ.
func parseEnv(typ reflect.Type, text string) (any, error) {
	if typ == reflect.TypeFor[Section]() {
		return text, new(Section).UnmarshalText([]byte(text))
	}
	switch typ.Kind() {
	case reflect.Int:
		n, err := strconv.ParseInt(text, 10, strconv.IntSize)
		if err != nil {
			return nil, fmt.Errorf("want %s, got %q", strictjson.TypeName(typ), text)
		}
		return int(n), nil
	case reflect.Bool:
		b, err := strconv.ParseBool(text)
		if err != nil {
			return nil, fmt.Errorf("want true or false, got %q", text)
		}
		return b, nil
	case reflect.Slice:
		if typ.Elem().Kind() == reflect.String {
			list := strings.Split(text, ",")
			for i := range list {
				list[i] = strings.TrimSpace(list[i])
			}
			return list, nil
		}
		if err := strictjson.Check([]byte(text), typ); err != nil {
			return nil, fmt.Errorf("want JSON: %w", err)
		}
		var list []any
		err := json.Unmarshal([]byte(text), &list)
		return list, err
	default:
		if typ == reflect.TypeFor[settings.Duration]() {
			if err := new(settings.Duration).UnmarshalText([]byte(text)); err != nil {
				return nil, err
			}
		}
		return text, nil
	}
}

// Section is a section whose keys the application defines, as JSON. The zero value is the empty section.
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
