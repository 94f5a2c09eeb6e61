// Package e2e contains end-to-end tests, which build the baton binary and run clusters of real processes.
package e2e
