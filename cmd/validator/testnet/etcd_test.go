//go:build linux

package testnet

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	cmtproto "github.com/cometbft/cometbft/proto/tendermint/types"
	"github.com/cometbft/cometbft/types"
	"google.golang.org/protobuf/encoding/protowire"
)

// etcd builds the etcd server in the version that node/test/bench uses. Its go.mod contains replace directives, which
// rule out "go install", so it is built from an empty module.
var etcd program = sync.OnceValues(func() (string, error) {
	if path := os.Getenv("ETCD"); path != "" {
		return path, nil
	}
	const module = "go.etcd.io/etcd/server/v3"
	dir, path := filepath.Join(programs, "etcd-module"), filepath.Join(programs, "etcd")
	err := os.Mkdir(dir, 0o700)
	for _, args := range [][]string{
		{"go", "mod", "init", "etcd"}, {"go", "get", module + "@v3.7.4"}, {"go", "build", "-o", path, module},
	} {
		if err == nil {
			_, err = try(dir, []string{"GOFLAGS=", "GOWORK=off"}, args...)
		}
	}
	return path, err
})

// startEtcd starts a three-member etcd cluster that arbitrates between active validators: each validator tries to
// create a key for the vote, and the one that succeeds signs. By default, three validators each use the member on
// their own machine. If apart is set, two validators on separate machines talk directly to the etcd leader, which is
// their fastest path.
func (s *signerGroup) startEtcd(t *testing.T, apart bool) signVote {
	t.Helper()
	var members, endpoints []string
	public := ":2380"
	if s.network.delay > 0 {
		public = ":2381"
	}
	for _, ip := range s.ips {
		members = append(members, ip+"=http://"+ip+public)
		endpoints = append(endpoints, ip+":2379")
		s.network.forward(t, ip+":2381", ip+":2380")
		s.network.forward(t, ip+":2378", ip+":2379")
	}
	for _, ip := range s.ips {
		s.start(t, ip, build(t, etcd), "--name", ip, "--data-dir", filepath.Join(s.dir, ip), "--log-level", "warn",
			"--initial-cluster", strings.Join(members, ","),
			"--listen-peer-urls", "http://"+ip+":2380", "--initial-advertise-peer-urls", "http://"+ip+public,
			"--listen-client-urls", "http://"+ip+":2379", "--advertise-client-urls", "http://"+ip+":2379")
	}
	leader := -1
	until(t, "etcd has a leader", func() bool {
		leader = slices.IndexFunc(endpoints, func(e string) bool {
			return bytes.Contains(get("http://"+e+"/metrics"), []byte("\netcd_server_is_leader 1"))
		})
		return leader >= 0
	})
	if apart && s.network.delay > 0 {
		endpoints[leader] = s.ips[leader] + ":2378"
	}
	if apart {
		endpoints = []string{endpoints[leader], endpoints[leader]}
	}
	transport := &http.Transport{Protocols: new(http.Protocols)}
	transport.Protocols.SetUnencryptedHTTP2(true)
	t.Cleanup(transport.CloseIdleConnections)
	return func(v cmtproto.Vote) (took time.Duration, err error) {
		var wg sync.WaitGroup
		start, errs := time.Now(), make([]error, len(endpoints))
		for i, e := range endpoints {
			wg.Go(func() {
				var created bool
				if created, errs[i] = create(t.Context(), transport, e, fmt.Sprint(v.Height, v.Type)); created {
					_, errs[i] = s.key.Sign(types.VoteSignBytes(speedChain, &v))
					took = time.Since(start)
				}
			})
		}
		if wg.Wait(); took == 0 {
			return 0, errors.Join(append(errs, errNotSigned)...)
		}
		return took, errors.Join(errs...)
	}
}

// create creates an etcd key unless it already exists. It encodes the gRPC call by hand, because etcd's client library
// would add many dependencies to this module.
func create(ctx context.Context, transport *http.Transport, endpoint, key string) (created bool, err error) {
	field := func(n protowire.Number, value []byte) []byte {
		return protowire.AppendBytes(protowire.AppendTag(nil, n, protowire.BytesType), value)
	}
	number := func(n protowire.Number, value uint64) []byte {
		return protowire.AppendVarint(protowire.AppendTag(nil, n, protowire.VarintType), value)
	}
	// Compare: target = CREATE, key, create_revision = 0
	missing := slices.Concat(number(2, 1), field(3, []byte(key)), number(5, 0))
	put := field(2, slices.Concat(field(1, []byte(key)), field(2, make([]byte, 32))))
	txn := slices.Concat(field(1, missing), field(2, put)) // TxnRequest: compare, success
	frame := append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(txn))), txn...)
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+endpoint+"/etcdserverpb.KV/Txn",
		bytes.NewReader(frame))
	if err != nil {
		return false, err
	}
	r.Header.Set("Content-Type", "application/grpc")
	response, err := transport.RoundTrip(r)
	if err != nil {
		return false, err
	}
	defer response.Body.Close() //nolint:errcheck // only read from
	body, err := io.ReadAll(response.Body)
	if err != nil || response.Trailer.Get("Grpc-Status") != "0" {
		return false, errors.Join(err, fmt.Errorf("etcd: %v %v", response.Header, response.Trailer))
	}
	_, _, header := protowire.ConsumeField(body[5:])
	return bytes.HasPrefix(body[5+header:], number(2, 1)), nil // TxnResponse.succeeded
}
