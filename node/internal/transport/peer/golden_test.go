package peer

import (
	"flag"
	"testing"

	"github.com/baton-ha/baton/raftify/raftifytest/golden"
)

var update = flag.Bool("update", false, "rewrite the recorded messages in testdata")

// TestGoldenFrames verifies that the frames between members are unchanged from the previous release
// (internals/execution.md U11). The list is complete, and no class can be added, because a frame of an unknown class
// closes the connection.
func TestGoldenFrames(t *testing.T) {
	entry := func(name string, f frame) golden.Entry { return golden.Entry{Name: name, Bytes: frameBytes(f)} }
	golden.Check(t, "testdata/frames.golden", *update, []golden.Entry{
		{Name: "hello-stream", Bytes: helloBytes(roleStream, "node1", "node2")},
		{Name: "hello-rpc", Bytes: helloBytes(roleRPC, "node1", "node2")},
		entry("welcome", newFrame(classWelcome, nil)),
		entry("refused", newFrame(classRefused, []byte("why"))),
		entry("ping", newFrame(classPing, nil)),
		entry("message", messageFrame(3, []byte("payload"))),
		entry("request", requestFrame(1<<40, 3, []byte("payload"))),
		entry("response", responseFrame(classResponse, 7, []byte("payload"))),
		entry("failure", responseFrame(classFailure, 7, []byte("why"))),
		entry("cancel", responseFrame(classCancel, 7, nil)),
	})
	if Proto != "baton/1" {
		t.Errorf("the protocol is called %q", Proto)
	}
}
