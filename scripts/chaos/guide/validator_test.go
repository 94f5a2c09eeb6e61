package guide

import (
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// furnishValidator installs what the guide for validators expects at its start: on the three machines
// baton-validator with its files, on the fourth one the state of the validator, and on all a program that stands in for
// a CometBFT node.
func furnishValidator(guide string, machines []*machine) error {
	config := regexp.MustCompile(`(?s)\n    \{\n      "raftify".*?\n    \}\n`).FindString(guide)
	if config == "" {
		return errors.New("the guide has no config of a validator")
	}
	program, err := os.ReadFile(os.Getenv(validatorEnv))
	if err != nil {
		return err
	}
	unit, err := os.ReadFile("../../../cmd/validator/baton-validator.service")
	if err != nil {
		return err
	}
	public, private, err := ed25519.GenerateKey(nil)
	if err != nil {
		return err
	}
	key, err := json.Marshal(map[string]any{
		"pub_key":  map[string]any{"type": "tendermint/PubKeyEd25519", "value": []byte(public)},
		"priv_key": map[string]any{"type": "tendermint/PrivKeyEd25519", "value": []byte(private)},
	})
	if err != nil {
		return err
	}
	const units = "usr/lib/systemd/system/"
	for i, m := range machines {
		files := map[string]string{units + "gaiad.service": "ExecStart=/bin/sleep infinity\nUser=root\n"}
		if i == len(machines)-1 {
			files["root/.gaia/data/priv_validator_state.json"] = `{"height": "25000000", "round": 0, "step": 3}`
		} else {
			own := strings.Replace(config, `"id": "a"`, `"id": "`+string(rune('a'+i))+`"`, 1)
			files["etc/baton-validator/config.json"] = strings.Replace(own, `"bind_addr": "10.0.0.1"`,
				`"bind_addr": "`+m.host.Addr.String()+`"`, 1)
			files["etc/baton-validator/gossip.key"] = strings.Repeat("5c", 32)
			files["etc/baton-validator/priv_validator_key.json"] = string(key)
			files["usr/bin/baton-validator"] = string(program)
			files[units+"baton-validator.service"] = string(unit)
		}
		for path, text := range files {
			path = filepath.Join(m.root, path)
			if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
				return err
			}
			if err := os.WriteFile(path, []byte(text), 0o755); err != nil {
				return err
			}
		}
		// The guide calls the fourth machine old.
		if err := os.Symlink(machines[len(machines)-1].host.Addr.String(),
			filepath.Join(m.root, "machines/old")); err != nil {
			return err
		}
	}
	return nil
}
