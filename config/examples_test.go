package config

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"testing"
)

// The examples load, and they are what `init --systemd` writes, except for the keys and the time. With -update, the
// test writes them again, and throws the private keys away.
func TestExamples(t *testing.T) {
	varying := regexp.MustCompile(`[0-9a-f]{64}|"created": ".*"`)
	for name, size := range map[string]int{"three-nodes": 3, "five-nodes": 5} {
		opts := InitOptions{
			Out: filepath.Join(t.TempDir(), name), ChainID: "mychain", Systemd: true,
			Fund: map[string]map[string]string{keyA: {"native": "1000000"}},
		}
		files := []string{"genesis.json"}
		for i := range size {
			opts.Hosts = append(opts.Hosts, fmt.Sprint("10.0.0.", i+1))
			files = append(files, fmt.Sprintf("node%d/config.json", i+1))
		}
		if _, err := baton.Init(opts); err != nil {
			t.Fatal(err)
		}
		for i, file := range files {
			example := filepath.Join("examples", name, file)
			fresh, err := os.ReadFile(filepath.Join(opts.Out, file))
			if err != nil {
				t.Fatal(err)
			}
			if *update {
				golden(t, example, string(fresh))
			}
			if i == 0 {
				_, err = baton.LoadGenesis(example)
			} else {
				_, err = baton.Load(example)
			}
			if err != nil {
				t.Error(err)
			}
			text, _ := os.ReadFile(example) // an error is reported above
			if varying.ReplaceAllString(string(text), "") != varying.ReplaceAllString(string(fresh), "") {
				t.Errorf("%s differs from what init writes: run `go test ./config -run TestExamples -update`", example)
			}
		}
	}
}
