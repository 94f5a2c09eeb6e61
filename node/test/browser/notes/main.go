// Command notes is an application whose events have any fields that a client asks for. `notes subscribe URL,... FILTER`
// prints the events that the Go client delivers, one block per line, until it is killed.
package main

import (
	"context"
	"encoding/json"
	"log"
	"os"
	"strings"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli"
	"github.com/baton-ha/baton/node/client"
	_ "github.com/baton-ha/baton/node/modules/index"
)

// note is a message that emits its text as the fields of an event.
type note struct {
	Text string `json:"text"`
}

func main() {
	if len(os.Args) == 4 && os.Args[1] == "subscribe" {
		log.Fatal(subscribe(strings.Split(os.Args[2], ","), os.Args[3]))
	}
	cli.Main("notes", chain.App{Name: "notes", Version: "1", Handlers: chain.Handlers{
		chain.Transfers(),
		chain.On("note", func(ctx *chain.Context, m note) error { return ctx.Emit("noted", json.RawMessage(m.Text)) }),
	}})
}

// subscribe prints the events from block 1 on. filterJSON has the optional fields "types" and "account".
func subscribe(urls []string, filterJSON string) error {
	var given struct {
		Types   []string
		Account *chain.PublicKey
	}
	if err := json.Unmarshal([]byte(filterJSON), &given); err != nil {
		return err
	}
	filter := client.AppFilter{Types: given.Types}
	if given.Account != nil {
		filter.Account = given.Account[:]
	}
	c, err := client.New(urls, client.Options{})
	if err != nil {
		return err
	}
	for events, err := range c.AppEvents(context.Background(), 1, filter) {
		if err == nil {
			err = json.NewEncoder(os.Stdout).Encode(events)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
