// Package storetest provides helpers that open in-memory block stores and fill them with test chains, for tests of
// packages that read or transfer stored data.
package storetest
