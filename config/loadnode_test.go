package config

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestOpenChecksTheFiles(t *testing.T) {
	tests := []struct {
		name    string
		corrupt func(dir string) error // dir contains the node directories
		want    []string
	}{
		{"node key open to others", func(dir string) error {
			return os.Chmod(filepath.Join(dir, "node1/keys/node.json"), 0o644)
		}, []string{"keys/node.json", "is readable by other users", "chmod 600"}},
		{"processor key open to the group", func(dir string) error {
			return os.Chmod(filepath.Join(dir, "node1/keys/processor.json"), 0o640)
		}, []string{"keys/processor.json", "is readable by other users"}},
		{"no genesis", func(dir string) error {
			return os.Remove(filepath.Join(dir, "genesis.json"))
		}, []string{"genesis.json", "no such file"}},
		{"node key of another", func(dir string) error {
			return os.Rename(filepath.Join(dir, "node2/keys/node.json"), filepath.Join(dir, "node1/keys/node.json"))
		}, []string{"keys/node.json", "peers", "node1"}},
		{"data_dir a file", func(dir string) error {
			data := filepath.Join(dir, "node1/data")
			return errors.Join(os.RemoveAll(data), os.WriteFile(data, nil, 0o600))
		}, []string{"data_dir is", "want a directory"}},
		{"two at once", func(dir string) error {
			if err := os.Remove(filepath.Join(dir, "genesis.json")); err != nil {
				return err
			}
			return os.Chmod(filepath.Join(dir, "node1/keys/node.json"), 0o644)
		}, []string{"genesis.json", "keys/node.json"}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			dir := writeCluster(t, 3)
			if err := tt.corrupt(dir); err != nil {
				t.Fatal(err)
			}
			_, err := baton.Open(filepath.Join(dir, "node1", "config.json"))
			for _, want := range tt.want {
				if err == nil || !strings.Contains(err.Error(), want) {
					t.Errorf("%v, want %q", err, want)
				}
			}
		})
	}
}

func TestCheckProcessorKey(t *testing.T) {
	dir := writeCluster(t, 1)
	path := filepath.Join(dir, "node1/keys/processor.json")
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	key := NewKey()
	if err := WriteKey(path, key); err != nil {
		t.Fatal(err)
	}
	n, err := baton.Open(filepath.Join(dir, "node1/config.json"))
	if err != nil {
		t.Fatal(err)
	}
	if err := n.CheckProcessorKey(); err == nil || !strings.Contains(err.Error(), path) ||
		!strings.Contains(err.Error(), "genesis.json") {
		t.Errorf("a processor key that is not genesis's: %v", err)
	}
}
