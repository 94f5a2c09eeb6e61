// Package keyring holds the private processor keys of a node: the one of its config file, and those of rotations. The
// rules are K1 to K6 of PROTOCOL.md, and node/docs/KEYS.md is the guide.
//
// # Promise
//
//   - A key is on disk when [Ring.Add] returns nil. The file is encrypted for the node's own key.
//   - [Ring.Fetch] asks the other members for a key that the ring lacks, and accepts only that key.
//
// # One rotation
//
// A grant permits the next processor key. It is signed by the present key or by the root keys, which the genesis file
// names and no node has. A grant of the root keys has a higher serial than all earlier ones (K2).
//
//	operator's node            each member            leader
//	make the key, Add
//	GiveKey -----------------> Add
//	all voters have it
//	Rotate(grant) ----------------------------------> builds block h with the rotation
//	                           verifies <------------ signs h with the new key
//
// The voters store the key before the chain names it, because any of them may lead next and must then sign with it
// (K4). Package cluster distributes the key, and package execution builds the block.
//
// # Durable data
//
// The file ID.KEY.keys in meta_dir exists from the first rotation on. KEY is the beginning of the node's public key.
// The first line is for people. The second one has hex digits: a nonce, and JSON under AES-256-GCM with a key that HKDF
// derives from the node's private key.
//
// # Limits
//
// Every member gets every key. A machine with a stolen node key must be removed or replaced before a rotation.
package keyring
