package config

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/coreos/go-systemd/v22/unit"
)

// The paths of the packaged service.
const (
	// ServiceDir contains the node's config and keys.
	ServiceDir = "/etc/baton"
	// ServiceConfig is the node's config file.
	ServiceConfig = ServiceDir + "/config.json"
	// ServiceStateDir is the only directory that the service can write to.
	ServiceStateDir = "/var/lib/baton"
)

// Service describes the systemd unit, including its drop-ins, that runs a node with a given config file. CLI commands
// use the unit's environment and credentials so that they see the same config and keys as the running node. The zero
// value means that there is no unit.
type Service struct {
	// Unit is the name of the unit, such as "baton.service".
	Unit string

	settings map[string][]string // values of each setting in [Service]; an empty assignment resets them
	env      map[string]string
}

// findService returns the packaged unit that runs the config file at the absolute path, or the zero Service if the file
// is not in [ServiceDir].
func findService(path string) Service {
	if filepath.Dir(path) != ServiceDir {
		return Service{}
	}
	dirs := []string{"/lib/systemd/system", "/usr/lib/systemd/system", "/run/systemd/system", "/etc/systemd/system"}
	return readService(dirs)
}

// readService reads the unit and its drop-ins from dirs. A file in a later directory overrides a file of the same name
// in an earlier directory, as in systemd.unit(5). We parse the files instead of asking systemd, because commands must
// also work from a rescue system.
func readService(dirs []string) Service {
	const name = "baton.service"
	texts := map[string]string{} // keyed by drop-in name, or "" for the unit file
	for _, dir := range dirs {
		if text, _ := os.ReadFile(filepath.Join(dir, name)); len(text) > 0 { // a masked unit is empty
			texts[""] = string(text)
		}
		dropIns, _ := filepath.Glob(filepath.Join(dir, name+".d", "*.conf"))
		for _, path := range dropIns {
			text, _ := os.ReadFile(path) // treat an unreadable file as empty
			texts[filepath.Base(path)] = string(text)
		}
	}
	if texts[""] == "" {
		return Service{}
	}
	s := Service{Unit: name, settings: map[string][]string{}, env: map[string]string{}}
	expand := strings.NewReplacer("\\\n", " ", "%%", "%", "%d", s.CredentialsDir(), "%S", "/var/lib", "%E", "/etc")
	for _, file := range slices.Sorted(maps.Keys(texts)) {
		// Ignore errors: systemd also stops at a malformed section header, and keeps the settings before it.
		options, _ := unit.DeserializeOptions(strings.NewReader(dropIgnoredLines(texts[file])))
		for _, o := range options {
			if o.Section != "Service" {
				continue
			}
			if value := strings.TrimSpace(expand.Replace(o.Value)); value == "" {
				delete(s.settings, o.Name)
			} else {
				s.settings[o.Name] = append(s.settings[o.Name], value)
			}
		}
	}
	s.readEnvironment()
	return s
}

// dropIgnoredLines removes the lines of a unit file that package unit treats differently from systemd. That package
// takes a comment between continuation lines for part of the value, and gives up on the rest of the file at a line that
// lacks "=" or is very long.
func dropIgnoredLines(text string) string {
	var kept strings.Builder
	continued := false
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		if strings.IndexAny(line, "#;") == 0 {
			continue
		}
		valid := continued || strings.HasPrefix(line, "[") || strings.Contains(line, "=")
		if !valid || len(line) >= unit.SYSTEMD_LINE_MAX {
			line = ""
		}
		kept.WriteString(line + "\n")
		continued = strings.HasSuffix(line, `\`)
	}
	return kept.String()
}

func (s Service) readEnvironment() {
	for _, word := range s.ListValue("Environment") {
		name, value, _ := strings.Cut(word, "=")
		s.env[name] = value
	}
	var files []string
	for _, pattern := range s.settings["EnvironmentFile"] {
		matches, _ := filepath.Glob(strings.TrimPrefix(pattern, "-")) // a malformed pattern matches nothing
		files = append(files, matches...)
	}
	for _, path := range files {
		text, _ := os.ReadFile(path) // ignore errors: often only root can read it
		for _, match := range envAssignment.FindAllStringSubmatch(string(text), -1) {
			name, value := match[1], strings.TrimSpace(strings.ReplaceAll(match[2], "\\\n", ""))
			if strings.IndexAny(value, `"'`) == 0 {
				value = unquote(value)
			}
			s.env[name] = value
		}
	}
}

// unitQuote matches a quoted string, and unitWord a whole word, in the value of a unit setting. See systemd.syntax(7).
var (
	unitQuote = regexp.MustCompile(`"(?:\\.|[^"\\])*"|'[^']*'`)
	unitWord  = regexp.MustCompile(`(?:` + unitQuote.String() + `|\S)+`)
)

// envAssignment matches the name and the value of a variable in an EnvironmentFile. The value continues on the next
// line inside quotes, or after a backslash. See systemd.exec(5).
var envAssignment = regexp.MustCompile(`(?ms)^[ \t]*(\w+)[ \t]*=[ \t]*((?:` + unitQuote.String() + `)?(?:\\.|[^\n])*)`)

func unquote(word string) string {
	return unitQuote.ReplaceAllStringFunc(word, func(part string) string {
		if part[0] == '"' {
			part = strings.NewReplacer(`\"`, `"`, `\\`, `\`).Replace(part)
		}
		return part[1 : len(part)-1]
	})
}

// ListValue returns the entries of a list-valued setting, such as ReadWritePaths.
func (s Service) ListValue(key string) []string {
	words := unitWord.FindAllString(strings.Join(s.settings[key], " "), -1)
	for i := range words {
		words[i] = strings.ReplaceAll(unquote(words[i]), "%%", "%")
	}
	return words
}

// Value returns the value of a single-valued setting, such as User, or "" if the unit does not set it.
func (s Service) Value(key string) string {
	if values := s.settings[key]; len(values) > 0 {
		return values[len(values)-1]
	}
	return ""
}

// CredentialsDir returns the directory into which systemd copies the credentials when the unit starts.
func (s Service) CredentialsDir() string { return filepath.Join("/run/credentials", s.Unit) }

// getenv looks up an environment variable in this process, falling back to the unit's environment.
func (s Service) getenv(name string) string { return cmp.Or(os.Getenv(name), s.env[name]) }

// hasGroup reports whether this process or the unit is a member of the group gid.
func (s Service) hasGroup(gid int) bool {
	groups, _ := os.Getgroups() // on error, check only the primary group
	if gid == os.Getegid() || slices.Contains(groups, gid) {
		return true
	}
	g, err := user.LookupGroupId(fmt.Sprint(gid))
	return err == nil && (g.Name == s.Value("Group") || slices.Contains(s.ListValue("SupplementaryGroups"), g.Name))
}

// credential returns the named systemd credential of this process. If the process has no such credential, it reads the
// credential that the unit would receive at its next start.
func (s Service) credential(name string) ([]byte, error) {
	missing := errors.New("credential not found in this process or in the node's systemd unit")
	if dir := os.Getenv(credentialsDir); dir != "" {
		data, err := s.readPrivateFile(filepath.Join(dir, name), maxKeyBytes)
		if !errors.Is(err, os.ErrNotExist) {
			return data, err
		}
		missing = err
	}
	if path, ok := s.credentialSource("LoadCredential", name); ok {
		return readBytes(resolvePath("/etc/credstore", path), maxKeyBytes)
	}
	path, ok := s.credentialSource("LoadCredentialEncrypted", name)
	if !ok {
		return nil, missing
	}
	path = resolvePath("/etc/credstore.encrypted", path)
	data, err := exec.CommandContext(context.Background(), "systemd-creds", "decrypt", "--name", name, path).Output()
	if failed, ok := errors.AsType[*exec.ExitError](err); ok {
		return nil, fmt.Errorf("systemd-creds decrypt %s: %s", path, bytes.TrimSpace(failed.Stderr))
	}
	return data, err
}

// Supplies reports whether the unit may pass the passphrase p to the node from a file that only root can read: a
// credential of that name, or an EnvironmentFile. It does not read that file.
func (s Service) Supplies(p Passphrase) bool {
	if name, ok := strings.CutPrefix(string(p), credentialPrefixRef); ok {
		_, plain := s.credentialSource("LoadCredential", name)
		_, encrypted := s.credentialSource("LoadCredentialEncrypted", name)
		return plain || encrypted
	}
	return strings.HasPrefix(string(p), envPrefixRef) && len(s.settings["EnvironmentFile"]) > 0
}

func (s Service) credentialSource(setting, name string) (path string, ok bool) {
	for _, value := range slices.Backward(s.settings[setting]) {
		if id, from, _ := strings.Cut(value, ":"); id == name {
			return cmp.Or(from, name), true
		}
	}
	return "", false
}
