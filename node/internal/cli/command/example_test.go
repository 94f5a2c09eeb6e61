package command_test

import (
	"context"
	"fmt"
	"io"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/cli/command"
	"github.com/baton-ha/baton/node/modules/demo"
)

// shop is a minimal application, whose users can pay each other.
type shop struct{ chain.Handlers }

func newShop() shop { return shop{chain.Handlers{chain.Transfers()}} }

func (shop) Name() string                                 { return "shop" }
func (shop) CodeVersion() string                          { return "shop-1" }
func (shop) Genesis(*chain.Context, *chain.Genesis) error { return nil }

// This example chooses the modules of a binary. The demo command exists only if its module is listed.
func Example() {
	for _, modules := range [][]command.Module{nil, {demo.Module{}}} {
		// The main function of a real binary needs only this line:
		//
		//	custom.Main("shop", modules, newShop())
		//
		// Main reads os.Args and exits the process, so the example calls the code behind it instead.
		binary := command.New("shop", modules, newShop())
		args := []string{"demo", "--kills", "1", "--help"}
		status := binary.Execute(context.Background(), args, io.Discard, io.Discard)
		fmt.Printf("modules: %d, demo available: %t\n", len(modules), status == 0)
	}
	// Output:
	// modules: 0, demo available: false
	// modules: 1, demo available: true
}
