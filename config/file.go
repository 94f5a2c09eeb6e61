package config

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"syscall"

	"github.com/baton-ha/baton/raftify/strictjson"
)

// Encode returns the content of a config.json. All commands write this form: the keys that a new operator needs, and
// those whose value is not the default.
func (c *Config) Encode() []byte {
	always := []string{"id", "roles", "data_dir", "genesis_file", "api.listen", "log"}
	if !c.Replica() {
		always = append(always, "meta_dir", "keys.node", "keys.processor", "raftify", "peer")
	}
	short := *c
	if short.Raftify.ID == c.ID {
		short.Raftify.ID = ""
	}
	var out bytes.Buffer
	text := encodeSection(reflect.ValueOf(short), reflect.ValueOf(DefaultConfig()), "", always)
	err := json.Indent(&out, []byte(text+"\n"), "", "  ")
	invariant(err == nil, "encode a config: %v", err)
	return out.Bytes()
}

// secret reports whether a copy of c must be hidden from other users. Only the operator can recognize a secret in the
// section app, so the mode of the original counts, too.
func (c *Config) secret() bool {
	return c.private || c.Raftify.Encrypt != "" && !isFile(c.Raftify.Encrypt) ||
		strings.HasPrefix(c.Index.Database, "postgres") ||
		slices.ContainsFunc(c.Bridges, func(b Bridge) bool { return slices.ContainsFunc(b.RPC, mayHaveKey) })
}

// mayHaveKey reports whether a URL has more than a host. Providers put their API keys into all other parts.
func mayHaveKey(url string) bool {
	_, rest, _ := strings.Cut(strings.TrimSuffix(url, "/"), "://")
	return strings.ContainsAny(rest, "@/?")
}

// fileMode returns the mode for a copy of c.
func (c *Config) fileMode() os.FileMode {
	if c.secret() {
		return 0o600
	}
	return 0o644
}

// accessHint describes how the service of a program gets access to a secret config.
func accessHint(program string) string {
	return "access for the service to config.json, which may have a secret: chgrp " + program + " and chmod 640 it"
}

// encodeSection returns a JSON object with the keys that are in always or differ from the defaults.
func encodeSection(section, defaults reflect.Value, prefix string, always []string) string {
	var members []string
	for f := range section.Type().Fields() {
		if !strictjson.HasKey(f) {
			continue
		}
		name := strictjson.KeyOf(f)
		value := section.FieldByIndex(f.Index)
		text := encodeValue(value)
		switch usual := defaults.FieldByIndex(f.Index); {
		case slices.Contains(always, prefix+name):
		case f.Type.Kind() == reflect.Struct:
			if text = encodeSection(value, usual, prefix+name+".", always); text == "{}" {
				continue
			}
		case text == encodeValue(usual):
			continue
		}
		members = append(members, fmt.Sprintf("%q:%s", name, text))
	}
	return "{" + strings.Join(members, ",") + "}"
}

func encodeValue(v reflect.Value) string {
	var text strings.Builder
	e := json.NewEncoder(&text)
	e.SetEscapeHTML(false) // people read the URLs
	err := e.Encode(v.Interface())
	invariant(err == nil, "encode a %v: %v", v.Type(), err)
	if text.String() == "null\n" {
		return "[]"
	}
	return strings.TrimSpace(text.String())
}

// fields returns the sections and the values of c by their full keys, such as "api.listen". A list is one value.
func (c *Config) fields() map[string]reflect.Value {
	all := map[string]reflect.Value{}
	var add func(prefix string, section reflect.Value)
	add = func(prefix string, section reflect.Value) {
		for f := range section.Type().Fields() {
			if !strictjson.HasKey(f) {
				continue
			}
			key := prefix + strictjson.KeyOf(f)
			all[key] = section.FieldByIndex(f.Index)
			if f.Type.Kind() == reflect.Struct {
				add(key+".", all[key])
			}
		}
	}
	add("", reflect.ValueOf(c).Elem())
	return all
}

// Values returns all values of c as JSON, by their full keys. A list is one value, and so is the section app.
func (c *Config) Values() map[string]string {
	values := map[string]string{}
	for key, v := range c.fields() {
		if v.Kind() != reflect.Struct {
			values[key] = encodeValue(v)
		}
	}
	return values
}

// Reloadable returns the sorted keys of [Config.Values] whose changes a reload applies: those whose field or section
// has the tag `reload:"yes"`. A change of another key needs a restart.
func Reloadable() []string {
	var keys []string
	var add func(prefix string, section reflect.Type, whole bool)
	add = func(prefix string, section reflect.Type, whole bool) {
		for f := range section.Fields() {
			if !strictjson.HasKey(f) {
				continue
			}
			key := prefix + strictjson.KeyOf(f)
			reloads := whole || f.Tag.Get("reload") == "yes"
			if f.Type.Kind() == reflect.Struct {
				add(key+".", f.Type, reloads)
			} else if reloads {
				keys = append(keys, key)
			}
		}
	}
	add("", reflect.TypeFor[Config](), false)
	slices.Sort(keys)
	return keys
}

// ErrUnknownKey is returned when a config has no key of that name.
var ErrUnknownKey = errors.New("unknown key")

// Get returns the value of a full key such as "api.listen", or a whole section, as JSON. It returns [ErrUnknownKey].
func (c *Config) Get(key string) (json.RawMessage, error) {
	v, ok := c.fields()[key]
	if !ok {
		return nil, fmt.Errorf("%s: %w", key, ErrUnknownKey)
	}
	return json.RawMessage(encodeValue(v)), nil
}

// Set changes the value of a full key. Texts and durations have no quotes, a list of texts may be separated by commas,
// and all other values are JSON. Set returns [ErrUnknownKey], or an error for a value of the wrong type. It does not
// call [Config.Validate].
func (c *Config) Set(key, text string) error {
	v, ok := c.fields()[key]
	if !ok {
		return fmt.Errorf("%s: %w", key, ErrUnknownKey)
	}
	if err := setValue(v, text); err != nil {
		return fmt.Errorf("%s: %w", key, err)
	}
	return nil
}

// Edit changes the config file at path in one step. change gets the file's own values, which need not be valid. check,
// if not nil, gets the result as [Program.Load] would return it. The file stays as it is if the result is not valid, or
// if a function returns an error. Concurrent calls wait for each other.
func (p Program) Edit(path string, change, check func(*Config) error) error {
	dir, err := os.Open(filepath.Dir(path))
	if err != nil {
		return fmt.Errorf("config: %w", err)
	}
	defer dir.Close()                                 //nolint:errcheck // only a lock
	_ = syscall.Flock(int(dir.Fd()), syscall.LOCK_EX) // not all file systems lock directories
	data, next, err := p.edited(path, change)
	if err == nil && check != nil {
		err = check(next)
	}
	if err != nil {
		return err
	}
	return rewriteFile(path, data)
}

// edited returns the content that [Program.Edit] would write, and the config that a node would load from it.
func (p Program) edited(path string, change func(*Config) error) ([]byte, *Config, error) {
	c, err := p.read(path)
	if err != nil {
		return nil, nil, err
	}
	if err := change(c); err != nil {
		return nil, nil, err
	}
	data := c.Encode()
	if _, err := decode(data); err != nil {
		return nil, nil, err
	}
	return data, c, p.complete(c, c.service.getenv)
}
