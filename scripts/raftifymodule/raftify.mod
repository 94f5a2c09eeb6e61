// The go.mod of raftify as a module of its own. The versions are low, so that an import raises none of a program's.
//
// memberlist 0.5.1 does not use hashicorp/go-metrics. Later versions do, and conflict with either hashicorp/raft 1.7
// or 1.8, because go-metrics 0.7 has dropped a package. A program may select a later one.
module github.com/baton-ha/baton/raftify

go 1.25.0

require (
	filippo.io/edwards25519 v1.1.1
	github.com/hashicorp/go-sockaddr v1.0.0
	github.com/hashicorp/memberlist v0.5.1
	github.com/vmihailenco/msgpack/v5 v5.4.1
	golang.org/x/sys v0.33.0
)

require (
	github.com/armon/go-metrics v0.0.0-20180917152333-f0300d1749da // indirect
	github.com/google/btree v0.0.0-20180813153112-4030bb1f1f0c // indirect
	github.com/hashicorp/errwrap v1.0.0 // indirect
	github.com/hashicorp/go-immutable-radix v1.0.0 // indirect
	github.com/hashicorp/go-msgpack/v2 v2.1.1 // indirect
	github.com/hashicorp/go-multierror v1.0.0 // indirect
	github.com/hashicorp/golang-lru v0.5.0 // indirect
	github.com/miekg/dns v1.1.68 // indirect
	github.com/sean-/seed v0.0.0-20170313163322-e2103e2c3529 // indirect
	github.com/vmihailenco/tagparser/v2 v2.0.0 // indirect
	golang.org/x/mod v0.24.0 // indirect
	golang.org/x/net v0.40.0 // indirect
	golang.org/x/sync v0.14.0 // indirect
	golang.org/x/tools v0.33.0 // indirect
)
