package statemachine

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
)

// worker is identical to node.Worker, which this package cannot import.
type worker interface {
	Work(ctx context.Context, section json.RawMessage,
		send func(ctx context.Context, messages ...any) (api.Receipt, error)) error
}

func isWorker(t reflect.Type) bool { return t.Implements(reflect.TypeFor[worker]()) }

// isCommander reports whether t implements cli.Commander. It compares the signature as a string, so that a program
// without commands does not depend on cobra.
func isCommander(t reflect.Type) bool {
	m := reflect.Zero(t).MethodByName("Commands")
	return m.IsValid() && m.Type().String() == "func() []*cobra.Command"
}

// CheckOffChain returns an error that matches [ErrBadApp] if an application's OffChain is set but implements neither
// node.Worker nor cli.Commander, or if it has a method Work or Commands that would never be called. The compiler
// cannot check this, because the field has the type any.
func CheckOffChain(apps ...chain.App) error {
	for _, app := range apps {
		if err := checkOffChain(app.OffChain); err != nil {
			return fmt.Errorf("%w: %s %s: OffChain (%T) %w",
				ErrBadApp, app.Name, app.Version, app.OffChain, err)
		}
	}
	return nil
}

func checkOffChain(value any) error {
	if value == nil {
		return nil
	}
	v, t := reflect.ValueOf(value), reflect.TypeOf(value)
	pointer := t // a pointer type has the methods of both receivers
	if t.Kind() != reflect.Pointer {
		pointer = reflect.PointerTo(t)
	}
	// The names are constants, because MethodByName with a variable makes the linker keep every exported method.
	_, hasWork := pointer.MethodByName("Work")
	_, hasCommands := pointer.MethodByName("Commands")
	switch {
	case (t.Kind() == reflect.Pointer || t.Kind() == reflect.Func) && v.IsNil():
		return errors.New("is nil")
	case !hasWork && !hasCommands:
		return errors.New("implements neither node.Worker nor cli.Commander")
	case hasWork && !isWorker(pointer):
		return errors.New("does not implement node.Worker, because Work has the wrong signature")
	case hasCommands && !isCommander(pointer):
		return errors.New("does not implement cli.Commander, because Commands has the wrong signature")
	case hasWork && !isWorker(t):
		return errors.New("does not implement node.Worker, because Work has a pointer receiver: pass a pointer")
	case hasCommands && !isCommander(t):
		return errors.New("does not implement cli.Commander, because Commands has a pointer receiver: pass a pointer")
	}
	return nil
}
