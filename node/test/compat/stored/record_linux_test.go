package stored

import (
	"archive/zip"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

var recordCommit = flag.String("record", "", "add an archive to testdata that the release at this commit has written")

// unusualNotes are the arguments of the message post for values that not every release accepts or encodes alike.
var unusualNotes = map[string]string{
	"invalid-utf8":   fmt.Sprintf("--hex %x", "\"a\xffb\""),
	"surrogate":      fmt.Sprintf("--hex %x", `"\ud800"`),
	"duplicate-name": fmt.Sprintf("--hex %x", `{"a":1,"a":2}`),
	"line-separator": fmt.Sprintf("--hex %x", "\"a\u2028b\""),
	"65-levels":      "--hex 31 --depth 65",
	"5000-levels":    "--hex 31 --depth 5000",
}

// TestRecord writes a new fixture. The go command on the PATH must have the version that the release requires.
func TestRecord(t *testing.T) {
	if *recordCommit == "" {
		t.Skip("only with -record")
	}
	source := t.TempDir()
	checkout := exec.CommandContext(t.Context(), "sh", "-ec", `git -C "$1" archive "$2" | tar -x -C "$3"
		mkdir "$3/cmd/notes"; cp notes/main.go "$3/cmd/notes"; git rev-parse --short=8 "$2"`,
		"sh", repository, *recordCommit, source)
	checkout.Stderr = os.Stderr
	commit, err := checkout.Output()
	must(t, err)
	s := newSite(t, buildNotes(t, source, "./cmd/notes"))
	m := &manifest{Commit: strings.TrimSpace(string(commit))}
	for i := range processors {
		m.Hosts = append(m.Hosts, fmt.Sprintf("127.%d.%d.%d", 128+commit[0], commit[1], 1+i))
	}
	reserve(t, m.Hosts)

	s.createCluster(m)
	s.writeChain(m)
	s.recordReads(m)
	s.stop(indexer)
	s.running["node3"].Kill()
	delete(s.running, "node3")
	s.stop("node1", "node2")
	s.run("block export --config %s --history --out history.export", config("node1"))
	s.run("block export --config %s --out all.export", config("node1"))

	want, err := json.MarshalIndent(m, "", " ")
	must(t, errors.Join(err, os.WriteFile(s.path("want.json"), want, 0o600)))
	s.pack(fmt.Sprintf("testdata/format-%s-%s.zip", strings.TrimSpace(string(s.read("cluster/node1/data/format"))),
		m.Commit))
}

func (s *site) createCluster(m *manifest) {
	must(s.t, errors.Join(os.WriteFile(s.path("passphrase"), []byte("correct horse battery\n"), 0o600),
		os.Mkdir(s.path("store"), 0o700)))
	m.Keys = map[string]string{}
	for file, flags := range map[string]string{
		"plain.key.json": "", "encrypted.key.json": "--encrypt", "wallet.key.json": "--type secp256k1",
	} {
		m.Keys[file] = s.run("key new --out %s %s", file, flags)
	}
	s.run("init --out cluster --chain-id %s --hosts %s --indexers 1 --fund %s=1000 --fund %s=1000", chainID,
		strings.Join(m.Hosts, ","), m.Keys["plain.key.json"], m.Keys["encrypted.key.json"])
	recipient := s.run("key backup --genesis cluster/genesis.json --out backup.key")
	for _, node := range processors {
		s.run("config set --config %s backup.to ../../store backup.recipient %s state.checkpoint_blocks 8",
			config(node), recipient)
	}
	s.run("config set --config %s api.listen %s:7032", config(indexer), m.Hosts[0])
	s.start(allNodes...)
	s.awaitReady(allNodes...)
}

// send sends a transaction from the plain key, and returns the height of its block.
func (s *site) send(api, command string) (int, error) {
	out, err := s.try("tx %s --api %s --key plain.key.json --json", command, api)
	var receipt struct{ Height int }
	if err == nil {
		err = json.Unmarshal([]byte(out), &receipt)
	}
	return receipt.Height, err
}

// payment returns the command that pays the encrypted key's account under an idempotency key.
func (m *manifest) payment(key string) string {
	return fmt.Sprintf("transfer --to %s --amount 3 --idempotency-key %s", m.Keys["encrypted.key.json"], key)
}

func (s *site) writeChain(m *manifest) {
	api := s.api("node1")
	send := func(format string, args ...any) {
		var err error
		m.Height, err = s.send(api, fmt.Sprintf(format, args...))
		must(s.t, err)
	}
	for i := range 6 {
		send("%s", m.payment(fmt.Sprint("order-", i)))
	}
	s.run("key rotate-processor --config %s", config("node1"))
	send("post --name small --hex %x", `{"a":1}`)
	send("post --name large --hex %x", fmt.Sprintf("%q", strings.Repeat(m.Keys["plain.key.json"], 40)))
	s.run("backup --config %s", config("node1"))
	m.Replayable = m.Height
	s.run("block export --config %s --to %d --out first.export", config("node1"), m.Replayable)

	unusual := func(command string) {
		_, err := s.send(api, command)
		s.t.Logf("%s: rejected = %t", command, err != nil && strings.Contains(err.Error(), `"outcome": "rejected"`))
	}
	for name, flags := range unusualNotes {
		unusual(fmt.Sprintf("post --name %s %s", name, flags))
	}
	unusual(fmt.Sprintf("say --hex %x", "a\xffb"))
	for i := range 10 { // reaches a checkpoint after the unusual values
		send("%s", m.payment(fmt.Sprint("later-", i)))
	}
	s.run("backup --config %s", config("node1"))
	s.run("block export --config %s --state --out state.export", config("node1"))
	// No state includes these values, so a starting node has to apply their stored results.
	unusual("post --name last " + unusualNotes["invalid-utf8"])
	// No JSON decoder of Go reads this event, so the client times out, and 6d8a5e8f could make no further backup.
	unusual("say --hex 61 --depth 10001 --timeout 3s")
	send("%s", m.payment("last"))
}

func (s *site) recordReads(m *manifest) {
	api, indexAPI := s.api("node1"), s.api(indexer)
	for _, node := range allNodes {
		url := fmt.Sprintf("%s/v1/blocks/%d", s.api(node), m.Height)
		s.await(func() error {
			_, err := s.get(url)
			return err
		})
	}
	m.Responses, m.IndexResponses, m.Rows = map[string][]byte{}, map[string][]byte{}, map[string][]string{}
	record := func(into map[string][]byte, api, format string, args ...any) []byte {
		path := fmt.Sprintf(format, args...)
		body, err := s.get(api + path)
		must(s.t, err)
		into[path] = body
		return body
	}
	for h := 1; h <= m.Height; h++ {
		var b struct {
			Transactions []struct{ Hash, Payload string }
		}
		must(s.t, json.Unmarshal(record(m.Responses, api, "/v1/blocks/%d", h), &b))
		for _, tx := range b.Transactions {
			if !strings.Contains(tx.Payload, `"depth":10001`) { // no release can encode this receipt
				record(m.Responses, api, "/v1/transactions/%s", tx.Hash)
			}
		}
	}
	record(m.Responses, api, "/v1/keys")
	record(m.Responses, api, "/v1/maps/notes")
	for name := range unusualNotes {
		record(m.Responses, api, "/v1/app/digest?name=%s", name)
	}
	for _, account := range m.Keys {
		record(m.Responses, api, "/v1/accounts/%s", account)
		record(m.IndexResponses, indexAPI, "/v1/accounts/%s/transactions", account)
	}
	for _, view := range []string{"transfers", "statements", "holdings", "message_log", "event_log"} {
		query := "SELECT * FROM " + view
		rows, err := s.query(query)
		must(s.t, err)
		m.Rows[query] = rows
	}
}

// pack writes the site's directory to a new archive, without its logs and sockets.
func (s *site) pack(name string) {
	must(s.t, filepath.WalkDir(s.dir, func(path string, entry os.DirEntry, err error) error {
		if err == nil && (entry.Type() == os.ModeSocket || filepath.Dir(path) == s.dir && filepath.Ext(path) == ".log") {
			err = os.Remove(path)
		}
		return err
	}))
	file, err := os.OpenFile(name, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o644)
	must(s.t, err)
	archive := zip.NewWriter(file)
	must(s.t, errors.Join(archive.AddFS(os.DirFS(s.dir)), archive.Close(), file.Close()))
	s.t.Log("wrote", name)
}
