package driver_test

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/baton-ha/baton/raftify/driver"
)

// Run calls the job each time this node becomes the leader. This node is alone, so it leads at once.
func ExampleRun() {
	dir, err := os.MkdirTemp("", "vote")
	if err != nil {
		fmt.Println(err)
		return
	}
	defer os.RemoveAll(dir) //nolint:errcheck // temporary files of an example
	cfg := driver.DefaultConfig()
	cfg.ID = "a"

	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	err = driver.Run(ctx, dir, driver.Options{Config: cfg}, func(lead *driver.Leadership) error {
		fmt.Println("leads term", lead.Term, lead.Err())
		stop() // the program ends; otherwise the job goes on while lead.Err() is nil
		return nil
	})
	fmt.Println(err)
	// Output:
	// leads term 1 <nil>
	// <nil>
}

// The error names all mistakes in a raftify.json.
func ExampleParseConfig() {
	_, err := driver.ParseConfig([]byte(`{"id": "a", "max_node": 3, "bind_port": "7000"}`), ".")
	fmt.Println(err)
	// Output: max_node: unknown key; the keys here are id, max_nodes, expect, encrypt, performance, log_level, bind_addr, bind_port, advertise_addr, peer_list, kick_after
	// bind_port: want a whole number, got the text "7000"
}

// Open returns a node for programs that need more than Run.
func ExampleOpen() {
	dir, err := os.MkdirTemp("", "vote")
	if err != nil {
		fmt.Println(err)
		return
	}
	defer os.RemoveAll(dir) //nolint:errcheck // temporary files of an example
	store, err := driver.OpenFileStore(dir)
	if err != nil {
		fmt.Println(err)
		return
	}
	defer store.Close() //nolint:errcheck // after the node

	cfg := driver.DefaultConfig()
	cfg.ID = "a"
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	node, err := driver.Open(ctx, driver.Options{Config: cfg, Store: store})
	if err != nil {
		fmt.Println(err)
		return
	}
	fmt.Println(node.Leader(), "leads,", node.ID(), "is the", node.State())
	fmt.Println(node.Round(ctx)) // a majority confirms that this node still leads
	fmt.Println(node.Shutdown(ctx))
	// Output:
	// a leads, a is the leader
	// <nil>
	// <nil>
}
