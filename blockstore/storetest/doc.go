// Package storetest provides helpers that open in-memory block stores and fill them with test chains, for tests of
// packages that read or transfer stored data.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package storetest
