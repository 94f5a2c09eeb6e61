package statemachine

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"github.com/spf13/cobra" //nolint:depguard // the test needs the real signature of cli.Commander

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
)

type sendFunc = func(context.Context, ...any) (api.Receipt, error)

type (
	goodWork        struct{}
	goodCommands    struct{}
	pointerWork     struct{}
	pointerCommands struct{}
	wrongWork       struct{}
	wrongCommands   struct{}
)

func (goodWork) Work(context.Context, json.RawMessage, sendFunc) error     { return nil }
func (*pointerWork) Work(context.Context, json.RawMessage, sendFunc) error { return nil }
func (wrongWork) Work(context.Context, sendFunc) error                     { return nil }
func (goodCommands) Commands() []*cobra.Command                            { return nil }
func (*pointerCommands) Commands() []*cobra.Command                        { return nil }
func (wrongCommands) Commands() []cobra.Command                            { return nil }

// Each of these types has one valid method, which must not hide a mistake in the other.
type (
	withWrongWork struct {
		goodCommands
		wrongWork
	}
	withWrongCommands struct {
		goodWork
		wrongCommands
	}
	withPointerWork struct {
		goodCommands
		pointerWork
	}
	withPointerCommands struct {
		goodWork
		pointerCommands
	}
)

func TestCheck(t *testing.T) {
	for _, test := range []struct {
		offChain any
		want     string // empty if offChain is valid
	}{
		{nil, ""},
		{goodWork{}, ""},
		{goodCommands{}, ""},
		{&withPointerWork{}, ""},
		{&withPointerCommands{}, ""},
		{struct{}{}, "implements neither"},
		{goodWork{}.Work, "implements neither"},
		{new(&goodWork{}), "implements neither"},
		{(*pointerWork)(nil), "is nil"},
		{withWrongWork{}, "Work has the wrong signature"},
		{&withWrongWork{}, "Work has the wrong signature"},
		{withWrongCommands{}, "Commands has the wrong signature"},
		{withPointerWork{}, "Work has a pointer receiver"},
		{withPointerCommands{}, "Commands has a pointer receiver"},
	} {
		err := CheckOffChain(chain.Ledger(), chain.App{Name: "shop", Version: "shop-1", OffChain: test.offChain})
		refused := errors.Is(err, ErrBadApp) && strings.Contains(err.Error(), test.want)
		if test.want == "" && err != nil || test.want != "" && !refused {
			t.Errorf("%T: got %v, want %q", test.offChain, err, test.want)
		}
	}
}
