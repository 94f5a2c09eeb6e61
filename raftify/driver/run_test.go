package driver

import (
	"context"
	"errors"
	"testing"

	"github.com/baton-ha/baton/raftify/core"
)

func aloneOptions() Options {
	cfg := DefaultConfig()
	cfg.ID = "a"
	return Options{Config: cfg}
}

func TestRunEndsWithItsContext(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var terms []core.Term
	err := Run(ctx, t.TempDir(), aloneOptions(), func(lead *Leadership) error {
		if err := lead.Err(); err != nil {
			t.Errorf("work begins without a lease: %v", err)
		}
		if terms = append(terms, lead.Term); len(terms) == 2 {
			cancel()
			<-lead.Done()
		}
		return nil
	})
	if err != nil || len(terms) != 2 || terms[0] != terms[1] {
		t.Errorf("Run returned %v after work in terms %v", err, terms)
	}
}

func TestRunReturnsErrors(t *testing.T) {
	dir, failed := t.TempDir(), errors.New("work failed")
	err := Run(t.Context(), dir, aloneOptions(), func(*Leadership) error {
		if err := Run(t.Context(), dir, aloneOptions(), nil); !errors.Is(err, ErrLocked) {
			t.Errorf("a second node on the same folder: %v", err)
		}
		return failed
	})
	if !errors.Is(err, failed) {
		t.Errorf("error of work: %v", err)
	}
	if err := Run(t.Context(), dir, Options{}, nil); err == nil {
		t.Error("an empty configuration was accepted")
	}
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	if err := Run(canceled, dir, aloneOptions(), nil); err != nil {
		t.Errorf("with a context that has ended: %v", err)
	}
}
