package guide

import (
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"sync/atomic"
	"time"
)

const (
	// nodeEnv is set in the environment of this program when it stands in for a CometBFT node.
	nodeEnv = "BATON_GUIDE_NODE"
	// oldHeight is the height of the validator's last signature on the old machine.
	oldHeight = 25_000_000
)

// serveChain answers what an import asks a node. The chain makes a block at each request for its status, without the
// validator.
func serveChain() error {
	var blocks atomic.Int64
	answer := func(path, format string, args func(*http.Request) []any) {
		http.HandleFunc(path, func(w http.ResponseWriter, r *http.Request) {
			_, _ = fmt.Fprintf(w, `{"result": `+format+`}`, args(r)...)
		})
	}
	answer("/status", `{"node_info": {"network": "cosmoshub-4"},
		"sync_info": {"latest_block_height": "%d", "latest_block_time": %q}}`, func(*http.Request) []any {
		return []any{oldHeight + blocks.Add(1), time.Now().Format(time.RFC3339Nano)}
	})
	answer("/consensus_state", `{"round_state": {"height/round/step": "%d/0/1"}}`, func(*http.Request) []any {
		return []any{oldHeight + blocks.Load() + 1}
	})
	answer("/commit", `{"signed_header": {"commit": {"height": %q}}}`, func(r *http.Request) []any {
		return []any{r.FormValue("height")}
	})
	return http.ListenAndServe("127.0.0.1:26657", nil)
}

// furnishValidator installs what the guide for validators expects at its start: on the three machines
// baton-validator with its files, on the fourth one key and state of the validator, and on all a program that stands in
// for a CometBFT node.
func furnishValidator(guide string, machines []*machine) error {
	program, err := os.ReadFile(os.Getenv(validatorEnv))
	if err != nil {
		return err
	}
	self, err := os.ReadFile("/proc/self/exe")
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
			files["root/.gaia/data/priv_validator_state.json"] = fmt.Sprintf(
				`{"height": "%d", "round": 0, "step": 3}`, oldHeight)
			files["root/.gaia/config/priv_validator_key.json"] = string(key)
		} else {
			own := os.DirFS(filepath.Join(made, string(rune('a'+i))))
			if err := os.CopyFS(filepath.Join(m.root, "etc/baton-validator"), own); err != nil {
				return err
			}
			files[units+"gaiad.service"] = "ExecStart=/usr/bin/gaiad\nUser=root\nEnvironment=" + nodeEnv + "=1\n" +
				"ExecStartPost=curl -so /dev/null --retry 6 --retry-connrefused http://127.0.0.1:26657/\n"
			files["usr/bin/gaiad"] = string(self)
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

// initValidator runs the guide's init command in dir, and returns the directory with the files of the machines.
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
