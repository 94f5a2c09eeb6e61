package cmdutil

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/raftify/pkg/strictjson"
	"github.com/baton-ha/baton/raftify/pkg/textfile"
)

// maxKeyFileBytes is an upper bound on the size of a key file. Larger files are assumed not to be keys.
const maxKeyFileBytes = 8 << 10

// ReadJSONFile decodes a JSON file into v, rejecting unknown and duplicate fields.
func ReadJSONFile(path string, v any) error {
	data, err := textfile.Read(path)
	if err != nil {
		return err
	}
	if err := strictjson.Decode(data, v); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}

// WriteJSONFile writes v as indented JSON. The file is world-readable, so v must not contain secrets.
func WriteJSONFile(path string, v any) error {
	data, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return err
	}
	return WritePublicFile(path, append(data, '\n'))
}

// WritePublicFile writes a world-readable file. It refuses to overwrite a private key.
func WritePublicFile(path string, data []byte) error {
	if err := checkNotKeyFile(path); err != nil {
		return err
	}
	return os.WriteFile(path, data, 0o644)
}

// checkNotKeyFile returns an error if path contains a private key, so that a mistyped output path cannot destroy it.
func checkNotKeyFile(path string) error {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() || info.Size() > maxKeyFileBytes {
		return nil //nolint:nilerr // there is no key, and the write reports other errors
	}
	data, err := textfile.Read(path)
	if config.IsEncrypted(data) || bytes.Contains(data, []byte(`"private_key"`)) ||
		bytes.Contains(data, []byte("PRIVATE KEY-----")) {
		return fmt.Errorf("refusing to overwrite %s, which contains a private key: choose another file", path)
	}
	return err
}

// CreateSecretFile writes data to a new file that only its owner can read. It fails if the file exists.
func CreateSecretFile(path string, data []byte) error {
	err := config.WriteSecretFile(path, data)
	if errors.Is(err, os.ErrExist) {
		return fmt.Errorf("%s exists and will not be overwritten: choose another file", path)
	}
	if err != nil {
		return fmt.Errorf("write key: %w", err)
	}
	return nil
}
