//go:build !unix

package netutil

import (
	"errors"
	"net/netip"
)

// bind is not supported: on Windows, package net binds each socket itself before it connects.
func bind(uintptr, netip.Addr) error { return errors.ErrUnsupported }
