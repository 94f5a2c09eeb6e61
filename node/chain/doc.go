// Package chain executes transactions. It parses and checks what clients send, builds blocks on top of a state, and
// executes the blocks of other nodes to reach the same state.
//
// # Promise
//
// The package is pure: it has no clock and no memory of the chain, and its only I/O is reading state nodes. Equal
// arguments give equal results on every node. So nodes can compare the state roots in the headers of blocks.
//
//	e, err := chain.New(genesis, chain.Ledger{})       // one App for each code version
//	block0, state, err := e.Genesis(store)             // or chain.LoadState(store, root, node, height, hash, time)
//	tx, err := e.Parse(raw)                            // without the state: format, chain, signature
//	b, next, results, err := e.Build(state, spec, []*chain.Tx{tx})   // the leader
//	next, err := e.Apply(state, b)                     // all other nodes
//
// A [State] is an immutable snapshot. A node holds one for each uncommitted block.
//
// # An application of your own
//
// An [App] is a list of functions, one for each type of message. Everything else is optional:
//
//	type App struct{ chain.Handlers }
//
//	func New() App { return App{chain.Handlers{chain.On("buy", buy)}} }
//
//	func (App) Name() string                                     { return "shop" }
//	func (App) CodeVersion() string                              { return "shop-1" }
//	func (App) Genesis(ctx *chain.Context, g *chain.Genesis) error { return nil }
//
//	type Buy struct {
//		Item  string       `json:"item"`
//		Price chain.Amount `json:"price"`
//	}
//
//	func buy(ctx *chain.Context, m Buy) error {
//		if err := ctx.Transfer(ctx.Sender(), chain.Purse("shop", "till"), "native", m.Price); err != nil {
//			return err
//		}
//		if err := ctx.Emit("sold", m); err != nil {
//			return err
//		}
//		return ctx.Set([]byte("owner/"+m.Item), []byte(ctx.Sender().String()))
//	}
//
//	wanted                                     use
//	typed state, indexes, pages                [Map], [Index], [Value], [Counter]
//	state as bytes, in byte order              [Context] Get, Set, Delete, Range, RangeBack
//	assets                                     [Context] Balance, Supply, Transfer, Mint, Burn; [Purse] for an escrow
//	                                           or a treasury
//	work at a time                             [Context.At] and [Every], with [OnTime]
//	another form of the state in a new version [Migrator]; for many entries [ConvertedMap], [MovedMap], [Migration]
//	what happened, for clients                 [Context] Emit: receipts, and GET /v1/events?type=…&account=…
//	settings in the genesis file               [Genesis.AppFields] with [ReadFields]
//	GET /v1/app/… on every node                [Queries], or any [Querier]
//	types for clients in other languages       [Handlers], [Queries] and [Emitter]
//	data from outside, such as a price         [Context.Load] with [Loader]
//	work beside the chain, on the leader       node.Worker
//	tests, alone and on a cluster              package node/apptest
//
// An App must be deterministic, see [App]. If it is not, the nodes log the transaction and the key that differ.
//
// # Payload
//
// A payload is one JSON text, read strictly: RFC 8259 without extensions, UTF-8, nothing after the object, at most 16
// levels deep. Unknown, missing and repeated fields make it malformed, at any depth. Names are compared after their
// escapes are resolved.
//
//	{"chain_id":"…","genesis":"<64 hex>","public_key":"<64 hex>","nonce":0,"messages":[{"type":"transfer",
//	 "to":"<64 hex>","asset":"native","amount":"5"}],"max_height":0}
//
// nonce and max_height are numbers of digits only. max_height is optional, and 0 means no limit. genesis is the hash of
// block 0. It is optional, and without it every chain with this chain_id can execute the transaction. Hex digits may
// have either case. There are 1 to [MaxMessages] messages. Amounts are strings of digits without leading zeros, above 0
// and below 2^256. The App defines the other fields of a message.
//
// At most half of a payload, rounded down, may be padding: white space outside strings, and 5 bytes for each escape
// \uXXXX of an ASCII letter or digit. This allows indented JSON, but white space cannot fill the disks.
//
// # Keys
//
// Anybody can sign for the few keys of small order, such as 32 zero bytes, and some keys have a second encoding. Both
// kinds are refused as senders, as receivers and in a genesis file, see [block.SafeKey]. A key that is not a point of
// the curve can receive assets, which nobody can spend then.
//
// # Accounts
//
// An account has the id of its first key. It can get other keys, up to [MaxAccountKeys], and a threshold: the number of
// them that must sign. The id, the nonce and the balances stay, and [Context.Sender] returns the id.
//
//	{"type":"add_key","public_key":"<64 hex>","threshold":2}      threshold is optional
//	{"type":"remove_key","public_key":"<64 hex>","threshold":1}   likewise
//	{"type":"set_threshold","threshold":2}
//
// A payload names its account in "account". The default is "public_key". The transaction's signature is that of
// "public_key", and may be missing if the transaction has a list of signatures. All signers must be keys of the
// account. A message after which the account has fewer keys than its threshold is rejected, and so is a key for which
// nobody can sign. The accounts of the processor, the listeners and the approvers keep their keys.
//
// # Messages of the chain itself
//
// An App has no message of these types. The section "Versions" has those that change the code. [RotateProcessor] has
// the fields of [block.Rotation]. The leader records the answers of [Context.Load], in base64, after their transaction:
//
//	{"type":"load_answers","tx":"<64 hex>","answers":[{"request":"price/gold","answer":"MjA="}]}
//
// A chain whose genesis file has bridges (node/modules/bridge/PROTOCOL.md) also has:
//
//	Pay from the sender's account to an external address:
//	{"type":"withdraw","bridge":"eth","to":"0x<40 hex>","asset":"ETH","amount":"5"}
//	With "min_received":"4" it is rejected if the fee leaves less.
//
//	A listener has seen these events of the contract. The ids have no gap, and "at" is the external block:
//	{"type":"attest","bridge":"eth","events":[
//	    {"id":1,"at":900,"kind":"configured","version":1,"sets":"<64 hex>"},
//	    {"id":2,"at":901,"kind":"deposit","account":"<64 hex>","token":"0x…","amount":"5"},
//	    {"id":3,"at":905,"kind":"done","withdrawal":7,"paid":true,"payer":"0x…"}]}
//
//	An approver has signed [State.WithdrawalDigest]:
//	{"type":"approve","bridge":"eth","withdrawals":[{"id":7,"signature":"<128 hex>"}]}
//
//	A vote for new keys, with [RotateMessage.Digest]:
//	{"type":"rotate","version":2,"processor":"<64 hex>","listeners":{…},"approvers":{…},
//	 "signatures":[{"bridge":"eth","signature":"<128 hex>"}]}
//	It may have a [BridgeChange], such as "change":{"bridge":"eth","contract":"0x…"}.
//
//	A listener or an approver sees another history in the contract, or the same one again:
//	{"type":"dispute","bridge":"eth","resolutions":0,"diverged":true}
//
//	A vote to undo the events after "keep", see [ResolveMessage]:
//	{"type":"resolve","bridge":"eth","resolutions":0,"history":"<64 hex>","keep":2,"loss_account":"<64 hex>"}
//
//	Keys that have waited for the delay take effect:
//	{"type":"activate_keys"}
//
//	A vote to pause, resume or stop, with [BridgeConfig.GuardDigest]:
//	{"type":"guard","bridge":"eth","action":"pause","round":0,"signature":"<128 hex>"}
//
//	A vote for another fee:
//	{"type":"set_fee","bridge":"eth","asset":"ETH","min_withdraw":"50","fee":"7"}
//
// Attest and approve have 1 to 256 elements. All but withdraw are alone in their transaction. A message that
// changes nothing is rejected.
//
// The chain emits these events: bridge.deposit, bridge.withdrawal, bridge.paid, bridge.returned (the receiver has
// refused), bridge.surplus (nobody can receive the deposit) and bridge.rotated (with version). Their fields are bridge,
// id, account, asset, amount and to, as far as they apply. Decisions of the groups emit [EventBridgeAnnounced],
// [EventBridgeGuarded] and [EventBridgeFeeSet]. A divergence emits [EventBridgeStopped], [EventBridgeContinued],
// [EventBridgeReopened] and [EventBridgeResolved].
//
// # External wallets
//
// On a chain with bridges, an account whose id is 12 zero bytes and an Ethereum address belongs to the key of that
// address ([EVMAccount]). Its signature is the one of personal_sign over the same bytes, see package ethsig. Listeners,
// approvers and the processor's bridge key are such accounts. On other chains these ids are Ed25519 keys like all
// others.
//
// # Execution
//
// A transaction enters a block if and only if its height limit has not passed, its nonce is exactly the account's next
// one, enough keys of the account have signed, and every message succeeds. Then all its messages take effect and the
// nonce grows by one. Otherwise nothing happens, and the nonce is not used. A block has at least one transaction. Its
// time is the proposer's clock or the parent's time, whichever is later, and execution uses only this time.
//
// A panic in an App's Execute counts as an error of the message, and so does more than [Genesis.TxAccesses] accesses to
// the state, which ends most endless loops. [App] lists the faults that end the process anyway. An error of the node
// store never decides about a transaction or a block, because other nodes may be able to read their state.
//
// # Due work
//
// A block begins with one transaction of the account [Timekeeper] for each piece of work that is due (PROTOCOL W1 to
// W5). Its message has one of three forms:
//
//	{"type":"run_due","timer":17}                    the work is executed
//	{"type":"run_due","timer":17,"failed":"…"}       it fails: [EventDueFailed], or see W3
//	{"type":"run_due","timer":17,"postponed":"…"}    it is not executed now: [EventDuePostponed]
//
// # Events
//
// The chain emits "transfer", "fee", "mint" or "burn" for every change of a balance, see [Movement]. An App adds its
// own events with [Context.Emit].
//
// The state has the hash of the newest events, which covers all earlier ones. So a client that has the events since
// some block, from any node, can verify them with one proof of the entry [EventsKey] and with [block.Events.Hash].
//
// # Versions
//
// An [Executor] may have several Apps, one for each code version. The chain version of the parent's state selects the
// App (PROTOCOL U1), and without that App there is [ErrNoCode]. These messages, each alone in its transaction, change
// the version:
//
//	{"type":"propose_upgrade","version":"2"}                    the processor proposes a version; "force":true is
//	                                                            optional
//	{"type":"cancel_upgrade"}                                   the processor withdraws it
//	{"type":"confirm_upgrade","version":"2","proposed_at":812}  a listener or approver agrees to the proposal
//	{"type":"initiate_upgrade","version":"2"}                   the last transaction of the last old block
//	{"type":"activate_upgrade","version":"2"}                   the first transaction of the first new block:
//	                                                            [Migrator]
//
// If the chain has listeners or approvers, the quorum of one of the two sets has to confirm. The name of a version is
// used once. A program needs the code of the chain's version, and before the switch also the code of the next version.
// All nodes store the states around a switch, so they never execute older blocks again. A program without the first
// version cannot make block 0: its node takes that block from others.
//
// # State
//
// The state is a [github.com/baton-ha/baton/blockstore/merkle.Map]. Integers are big-endian, || joins bytes, and
// "short" is a u8 length and that many bytes.
//
//	"c/chain_id"        the chain id
//	"c/chain_version"   the code version that executes the next block
//	"c/created"         "created" of the genesis file, RFC 3339 in UTC with its fraction
//	"c/processor"       32 bytes, the first key that signs blocks
//	"c/key/" || u16 n   rotation n of that key, from 0 on, see package block
//	"c/root"            only if the genesis file has root keys: as "c/listeners"
//	"c/listeners"       u8 1 (layout version) || u32 quorum || the public keys, sorted, 32 bytes each
//	"c/approvers"       the same
//	"a/" || public key  an account:
//	                    u8 1 (layout version) || u64 nonce || u16 number of holdings ||
//	                    for each, sorted by asset: short asset || short amount without leading zeros, above zero
//	                    With other keys than its id: layout version 2, and the keys follow as in "c/listeners".
//	"s/" || asset       short amount: the issued total of the asset. An asset without an entry is unknown.
//	"e/"                only if there were events: u8 1 (layout version) || u64 height of the newest block with
//	                    events || their hash, 32 bytes
//	"c/tx_accesses"     only if the genesis file has it: u64
//	"c/upgrade"         only while a version is proposed: u8 1, or 2 if it is forced || short version || u64 height ||
//	                    u16 number of confirmations || their public keys, 32 bytes each
//	"c/switch"          only in the state after the last block of a version: that version
//	"c/was/" || version u64 height of the last block of an earlier version
//	"c/app"             only if the genesis file has the section "app": its JSON without white space, with sorted
//	                    fields
//	"c/migrated/" || name       empty: this migration has begun, or is not needed
//	"c/migration"       only until the migrations have ended: u8 1 || u64 timer of the next step || u64 entries ||
//	                    the next key, the problem and each name, all as u16 length || bytes
//	"t/n"               u64: the newest timer
//	"t/w/" || u64 timer work: u8 1 || u64 due || u64 time in the queue || u8 postponements || sender, 32 bytes ||
//	                    short schedule of Every || the JSON of the message, empty for a step of a migration
//	"t/q/" || u64 time || u64 timer    empty: the queue. Times are Unix milliseconds.
//	"t/e/" || SHA-256(schedule || 0 || message)    u64: the timer of recurring work
//	"x/" || name || 0 || key    the value that the App of this name stored under key
//
// A chain with bridges also has these. All begin with u8 1 (layout version), except for the first. An address has 20
// bytes.
//
//	"c/bridges"             the section "bridges" of the genesis file: its JSON without white space
//	"c/bridge_processor"    the account of the processor's bridge key, 32 bytes || u64 version of the keys of all
//	                        bridges
//	"c/rotate/" || account || u8 n    vote n of this account for new keys: u32 length || keys || a signature for each
//	                                  bridge, 64 bytes each
//	                        keys: processor, 32 bytes || u32 length || listeners || u32 length || approvers, both as
//	                        in "c/listeners" || the JSON of a change, if there is one
//	"b/" || name            u64 newest executed event || u64 its external block || the contract's hash of all events,
//	                        32 bytes || u64 next withdrawal || u64 version of the contract's keys || their hash
//	"b/" || name || "/j/" || u64 event        an executed event: u8 1 if it moved a fee || the credited account ||
//	                                          u16 length || "b/" || name before it || u16 length ||
//	                                          its entry of "/e/" || what it removed
//	"b//asset/" || asset                      present once two groups have agreed to add this asset
//	"b/" || name || "/t"                      [BridgeTrouble] as JSON, without the layout version
//	"b/" || name || "/s"                      present while the bridge is stopped
//	"b/" || name || "/d/" || account || asset a debt: the amount, 32 bytes || the account that has covered it
//	"b/" || name || "/e/" || u64 event        a pending event: each content that has votes, with the addresses of its
//	                                          listeners:
//	                        u64 external block || u8 kind || the fields || u16 number of votes || addresses
//	                        kind 1: account, 32 bytes || token, address || amount, 32 bytes; 2: u64 withdrawal || u8
//	                        paid || payer, address; 3: u64 version || hash of the sets, 32 bytes
//	"b/" || name || "/w/" || u64 withdrawal   an open withdrawal: account, 32 bytes || receiver, address ||
//	                        transaction, 32 bytes || u64 height || short asset || short amount || fee, 32 bytes ||
//	                        for each approval, sorted: address || signature, 64 bytes
//	"b/" || name || "/pause"                  u64 end || u64 next pause of each of the three groups, in milliseconds
//	"b/" || name || "/guard/" || u8 action || account    a vote: u64 round || u64 time || signature, 64 bytes
//	"b/" || name || "/fee/" || account || asset          a vote: smallest amount, 32 bytes || fee, 32 bytes
//	"b//keys"               keys that wait for the delay: u64 due, in milliseconds || u64 version || keys
//	"b/" || name || "/end/" || u64 withdrawal a closed withdrawal: u8 paid || u64 external block
//	"b/" || name || "/outvoted/" || address   u64: the newest event that was executed against this listener's vote
//	"b/" || name || "/c/" || u64 version      a [ConfigureOrder] that the contract has not executed yet, as JSON,
//	                                          without the layout version
//
// These entries contain the whole genesis file, so the state root of block 0, and with it the genesis hash, covers the
// file's content (but not the order of its keys or the case of its hex digits). Mint and Burn change the total under
// "s/" together with an account, so the accounts always hold this total.
//
// # Limits
//
// Payloads and blocks have the limits of package block. The memory for a payload is bounded by its size. Names of
// chains, versions, Apps and assets have 1 to 64 characters of A-Z a-z 0-9 . _ : / -.
package chain
