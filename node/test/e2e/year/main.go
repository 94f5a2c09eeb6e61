// Command year provides the clients, the checks and the disk faults of node/test/lab/testdata/year.txt. It runs only on
// lab machines.
//
// On a node:
//
//	year age BLOCKS DIR...   append blocks with one payment each to the data directories of a new, stopped cluster
//	year flip block|state    flip a bit of an old payment or of its invoice, and print the API path that reads it
//
// On admin, in the inventory's directory:
//
//	year sample              record the receipts of the first block and of up to 2,000 other blocks
//	year pay                 send payments until SIGTERM, and record their receipts
//	year rush BLOCKS         send payments without a pause, until the chain has grown by this many blocks
//	year lost HEIGHT         record that baton has reported the loss of the blocks from this height on
//	year check STEP          check the receipts after a step, and add the step to the file "report"
//	year verify              compare the whole chain, the state and the index with all receipts
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
)

// The machines node1 to node5 are the members, node6 is the indexer, and node7 is the replica.
const (
	members  = 5
	indexer  = 6
	machines = 7
)

var errUsage = errors.New("invalid arguments: see `go doc ./node/test/e2e/year`")

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	err := run(ctx, os.Args[1:])
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "year:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) error {
	if len(args) == 0 {
		return errUsage
	}
	command, argument := args[0], ""
	if len(args) > 1 {
		argument = args[1]
	}
	number, _ := strconv.Atoi(argument) // 0 if the argument is not a number
	switch {
	case command == "age" && number > 0 && len(args) > 2:
		return age(ctx, number, args[2:])
	case command == "flip":
		return flip(argument)
	case command == "lost" && number > 0:
		return recordLoss(block.Height(number))
	}
	c, err := connect()
	if err != nil {
		return err
	}
	j, err := readJournal()
	if err != nil {
		return err
	}
	switch {
	case command == "sample":
		return c.sample(ctx)
	case command == "pay":
		return c.pay(ctx, j)
	case command == "rush" && number > 0:
		return c.rush(ctx, j, block.Height(number))
	case command == "check" && argument != "":
		return c.check(ctx, argument)
	case command == "verify":
		return c.verify(ctx, j)
	}
	return errUsage
}

// cluster holds the clients of the lab's machines.
type cluster struct {
	members *client.Client   // fails over between all members
	nodes   []*client.Client // one for each machine; a node that is backfilling asks its peers for old receipts
}

// connect creates the clients from the files that the playbooks have written.
func connect() (*cluster, error) {
	token, errToken := os.ReadFile(".secrets/client.token")
	data, errGenesis := os.ReadFile(".baton/genesis.json")
	if err := errors.Join(errToken, errGenesis, os.Setenv("SSL_CERT_FILE", ".baton/ca.pem")); err != nil {
		return nil, err
	}
	genesis, err := chain.ParseGenesis(data)
	if err != nil {
		return nil, err
	}
	opts := client.Options{Token: strings.TrimSpace(string(token)), Signers: genesis.Signers()}
	c := &cluster{nodes: make([]*client.Client, machines)}
	var urls []string
	for i := range c.nodes {
		urls = append(urls, fmt.Sprintf("https://10.0.0.%d:7002", i+1))
		if c.nodes[i], err = client.New(urls[i:], opts); err != nil {
			return nil, err
		}
	}
	c.members, err = client.New(urls[:members], opts)
	return c, err
}
