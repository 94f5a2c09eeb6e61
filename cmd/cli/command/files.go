package command

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/raftify/strictjson"
)

// keyFileBytes is more than the size of any key file.
const keyFileBytes = 8 << 10

// readJSONFile decodes a file strictly.
func readJSONFile(path string, v any) error {
	data, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if err := strictjson.Decode(data, v); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}

// writeJSONFile writes a file without secrets.
func writeJSONFile(path string, v any) error {
	data, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return err
	}
	return writePublicFile(path, append(data, '\n'))
}

// writePublicFile writes a file that everyone may read. It refuses to overwrite a private key.
func writePublicFile(path string, data []byte) error {
	if err := spareKeyFile(path); err != nil {
		return err
	}
	return os.WriteFile(path, data, 0o644)
}

// spareKeyFile returns an error if the output of a command would overwrite a private key.
func spareKeyFile(path string) error {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() || info.Size() > keyFileBytes {
		return nil //nolint:nilerr // there is no key, and the write reports other errors
	}
	data, err := os.ReadFile(path)
	if config.Encrypted(data) || bytes.Contains(data, []byte(`"private_key"`)) ||
		bytes.Contains(data, []byte("PRIVATE KEY-----")) {
		return fmt.Errorf("%s has a private key, and is not overwritten: name another file", path)
	}
	return err
}

// createSecret writes a new file.
func createSecret(path string, data []byte) error {
	err := config.WriteSecretFile(path, data)
	if errors.Is(err, os.ErrExist) {
		return fmt.Errorf("%s exists and is not overwritten: choose another file", path)
	}
	if err != nil {
		return fmt.Errorf("write key: %w", err)
	}
	return nil
}
