package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func requireAnsible(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("too long for -short")
	}
	if _, err := exec.LookPath("ansible-playbook"); err != nil {
		t.Skip("needs ansible-core")
	}
}

// Every playbook refuses a misplaced file or a malformed variable before it connects to a machine, without printing a
// secret.
func TestAnsibleChecksTheInventory(t *testing.T) {
	requireAnsible(t)
	const secret = "baton_AAAAAAAAAAAAAAAAAAAAAAAAAA"
	for _, tt := range []struct{ name, playbook, file, vars, wantError string }{
		{"hidden secrets", "inventory", ".secrets/client.token", "", ""},
		{"secrets outside", "inventory", "../keys/client.token", "baton_secrets_dir: DIR/../keys", ""},
		{"visible secrets", "site", "secrets/offline/backup.key", "", "Move DIR/secrets to DIR/.secrets."},
		{"visible genesis file", "add", "genesis.json", "", "Move DIR/genesis.json to DIR/.baton/genesis.json."},
		{"visible CA", "replace", "ca.pem", "", "Move DIR/ca.pem to DIR/.baton/ca.pem."},
		{"chosen directory", "upgrade", "keys/client.token", "baton_secrets_dir: DIR/keys", "parses DIR/keys as"},
		{"key file", "restart", "aws", "baton_key_files: {DIR/aws: " + secret + "}", "parses DIR/aws as"},
		{"settings as a string", "chaos", ".secrets/s3", "baton_host_settings: " + secret, "must be dictionaries"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "production")
			expand := strings.NewReplacer("DIR", dir).Replace
			for name, content := range map[string]string{
				"hosts":               "[baton]\nnode1 ansible_ssh_executable=/bin/false",
				"host_vars/node1.yml": expand(tt.vars),
				tt.file:               secret,
			} {
				path := filepath.Join(dir, name)
				if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
					t.Fatal(err)
				}
				if err := os.WriteFile(path, []byte(content+"\n"), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			cmd := exec.CommandContext(t.Context(), "ansible-playbook", "-vvv", "--diff", "-i", dir,
				"../../../scripts/ansible/"+tt.playbook+".yml", "-e", "new_chain=true")
			cmd.Env = append(cmd.Environ(), "LC_ALL=C.UTF-8", "ANSIBLE_HOME="+t.TempDir())
			out, err := cmd.CombinedOutput()
			if (err == nil) != (tt.wantError == "") || !strings.Contains(string(out), expand(tt.wantError)) {
				t.Errorf("error %v, want %q in:\n%s", err, tt.wantError, out)
			}
			if strings.Contains(string(out), secret) || strings.Contains(string(out), "SSH: EXEC") {
				t.Errorf("the playbook printed the secret or connected to a machine:\n%s", out)
			}
		})
	}
}

// A setting without a value must not send the backups to a directory named null.
func TestAnsibleRefusesASettingWithoutAValue(t *testing.T) {
	requireAnsible(t)
	const role = "../../../scripts/ansible/roles/baton"
	cmd := exec.CommandContext(t.Context(), "ansible", "localhost", "--check", "-m", "baton_config", "-a",
		`settings='[{"backup.to": "/mnt", "log": {"level": "warn"}}, {"backup.to": null}]' reserved=id`)
	cmd.Env = append(cmd.Environ(), "LC_ALL=C.UTF-8", "ANSIBLE_HOME="+t.TempDir(),
		"ANSIBLE_LIBRARY="+role+"/library", "ANSIBLE_MODULE_UTILS="+role+"/module_utils")
	const want = "has no value for backup.to."
	if out, err := cmd.CombinedOutput(); err == nil || !strings.Contains(string(out), want) {
		t.Errorf("error %v, want %q in:\n%s", err, want, out)
	}
}
