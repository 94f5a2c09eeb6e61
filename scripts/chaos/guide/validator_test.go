package guide

import (
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
)

// furnishValidator installs what the guide for validators expects at its start: on the three machines
// baton-validator with its files, on the fourth one key and state of the validator, and on all a program that stands in
// for a CometBFT node.
func furnishValidator(guide string, machines []*machine) error {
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
	made, err := initValidator(guide, filepath.Join(machines[0].root, "root"), key)
	if err != nil {
		return err
	}
	const units = "usr/lib/systemd/system/"
	for i, m := range machines {
		files := map[string]string{units + "gaiad.service": "ExecStart=/bin/sleep infinity\nUser=root\n"}
		if i == len(machines)-1 {
			files["root/.gaia/data/priv_validator_state.json"] = `{"height": "25000000", "round": 0, "step": 3}`
			files["root/.gaia/config/priv_validator_key.json"] = string(key)
		} else {
			own := os.DirFS(filepath.Join(made, string(rune('a'+i))))
			if err := os.CopyFS(filepath.Join(m.root, "etc/baton-validator"), own); err != nil {
				return err
			}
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

// initValidator runs the guide's init command in dir, and returns the folder with the files of the machines.
func initValidator(guide, dir string, key []byte) (string, error) {
	line := regexp.MustCompile(`\n    baton-validator (init .*\n.*)`).FindStringSubmatch(guide)
	if line == nil {
		return "", errors.New("the guide has no init command")
	}
	if err := os.WriteFile(filepath.Join(dir, "priv_validator_key.json"), key, 0o600); err != nil {
		return "", err
	}
	cmd := exec.CommandContext(context.Background(), "sh", "-c", `"$0" `+line[1], os.Getenv(validatorEnv))
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("init: %w: %s", err, out)
	}
	return filepath.Join(dir, "machines"), nil
}
