// Package server serves the HTTP API of a node. It also serves admin requests on a Unix socket in the data directory.
//
//	client ──> fairshare.Listener ──> router ──> handler ──> Backend (package node)
//	                                    │
//	                                    └─ bounds, JSON errors, metrics
//
// The package maps requests to calls of a [Backend] and results to JSON. The JSON types are in package api. It
// parses transactions itself, with a [Parser], because it decides how much of that work each client may cause.
//
// # Promise
//
//   - POST /v1/transactions answers 200 only for a final transaction. A list of transactions is answered 200 with a
//     list, in which each has its own receipt or error. It counts as many requests as it has elements.
//   - 429, 503 and 507 mean that the transaction was never proposed.
//   - 504 unknown_outcome means that the transaction may or may not become final. The client sends the same bytes
//     again, to any node, and gets the final result.
//   - Every error answer has the body {"error":{"code","message"}}, also for unknown paths and after panics.
//   - Only final blocks are served.
//
// # Bounds
//
// [Config] bounds connections, requests of each kind, the memory for bodies and answers, and the time for headers,
// bodies and reading an answer. When a bound is reached, the client that holds the most gives way to one that holds
// less (package fairshare):
//
//   - An idle connection is closed first.
//   - A running request is answered 429, a waiting transaction 504. An answer that has started is cut off.
//   - If the client that holds the most makes the new request, that request is answered 429 with Retry-After.
//
// [Config.RateLimit] also bounds the rate of requests of each client. Health checks are not bounded, so they
// work on an overloaded node. An address that sends bad signatures does not delay those of others (parse.go).
//
// # Tokens
//
// With [Config.ValidTokens] each route needs a bearer token with its scope, unless the table of routes marks it as
// open. The router answers 401 or 403 before it counts or reads anything of the request. The token is then the client
// for all bounds. [Server.Protect] does the same for another listener. A request whose token is revoked while it runs
// loses its connection.
//
// # Host names
//
// A request to a loopback address must name that address, localhost, the machine or one of [Config.Hosts] in its Host
// header, or is answered 421. This prevents web pages from reading a node through DNS rebinding.
//
// # Web pages
//
// A browser shows an answer to a page of another origin only if [Config.Origins] has that origin. The check of the host
// name applies to such pages too.
//
// # Routes
//
// routes.go has one table of all routes, with their parameters and the types of their bodies. The router refuses other
// parameters and empty values. GET /v1/openapi.json is made from the table and from the types of the application.
//
// # State and proofs
//
// GET /v1/state/{key} reads one entry of the state. {key} is the key in hex; node/chain/FORMAT.md lists the keys. An
// account's key is 612f ("a/") followed by its public key. GET /v1/accounts/{pubkey} decodes the same entry. With
// ?proof=1 both answers have a proof that can be verified offline: the nodes from the root to the key, and the signed
// header of the block.
//
// GET /v1/height answers a height that includes everything that was final on any node before the request. A node that
// follows from outside of the cluster uses it for linearizable reads (package replica).
//
// # Missing blocks and receipts
//
// A node serves the blocks and receipts that it has without contacting the leader, because they never change. Before it
// reports one as missing, it catches up as for a linearizable read, and without a leader it responds with 503.
//
// # Events
//
// GET /v1/events is a stream of server-sent events. Block events come without gaps, and their id is the block's height
// and hash ([api.StreamPosition]). A reader that reconnects to any node with that id in Last-Event-ID or ?after gets
// the missed blocks first. If those blocks are pruned, the response is 404. If the node does not have the reader's
// block even after catching up, it is 410 chain_replaced. Other events are sent once. The node disconnects a reader
// that falls behind. A reader of ?cluster=1 also gets the state of all members several times a second.
//
// Readers of ?app=1, ?type=T (repeatable) or ?account=KEY get the events of the application instead, and no others. An
// event of the stream has all that the reader wants of one block, and the same id. An event of the application
// concerns the account that signed its transaction, and each account whose key is a string in its fields. The receipt
// of a transaction has its events, too.
//
// The hash of the newest events is in the state under "e/" (652f), so a proof of that entry covers them and all earlier
// ones: see api.BlockEvents.Hash.
//
// # The application's own paths
//
// GET /v1/app/PATH answers what the application returns for PATH and the other parameters (chain.Querier).
// ?consistency=local works as for accounts. ?at_height=H reads one of the newest states, so that a client can compare
// the answers of several nodes.
//
// # Admin socket
//
// data_dir/admin.sock has mode 0600, so the file system decides who may administer the node. No admin request is served
// over the network. The socket also serves the API, without tokens and rate limit. A halted node responds to every
// request on the socket with the reason for the halt. The path of the data directory may exceed the 107-byte limit on
// socket paths.
//
// # Concurrency
//
// Handlers run concurrently and call the backend concurrently.
package server
