package main

import (
	"testing"

	"github.com/baton-ha/baton/node/apptest"
)

func TestAdd(t *testing.T) {
	c := apptest.New(t, newApp(), apptest.Options{})
	c.Send("ann", addMessage{5})
	c.Send("bob", addMessage{7})
	var sum int
	if err := c.Query("sum", &sum); err != nil || sum != 12 {
		t.Errorf("sum %d, %v", sum, err)
	}
}
