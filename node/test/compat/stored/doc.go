// Package stored tests the promise that what users have stored opens, whole, in every later release.
//
// Each archive in testdata was written by the binary of one release, built from the application in ./notes:
//
//	cluster/         the config, keys, data_dir and meta_dir of three processors and an indexer, with its SQLite index
//	store/           their backups, and backup.key
//	*.export         exports of all blocks, of the first blocks, from a state, and of the history
//	*.key.json       a plain, an encrypted and a wallet key
//	want.json        what that release served over HTTP and had in its index
//
// The chain contains a key rotation, and every unusual value that the release accepted. One processor was killed.
//
// Never replace an archive. After a release has changed what it stores, add one with `make fixture`.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package stored
